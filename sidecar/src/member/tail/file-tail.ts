import { dirname } from "node:path";
import { Mutex } from "../../base/concurrency/mutex.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { FileHandle, FileSystem } from "../../base/file-system.ts";
import type { Logger } from "../../base/logger.ts";
import type { Random } from "../../base/random.ts";
import { MIB } from "../../log/format/entry.ts";
import {
  lostPieces,
  moveToQuarantine,
  type ClaimAfter,
  type TailPaths,
} from "./tail-quarantine.ts";
import { TailRing, type RingEnd } from "./tail-ring.ts";
import { costOf, type Piece, type Tail, type TailContent } from "./tail.ts";

/**
 * The limit for pieces that wait in memory for the disk. They could pile up, because the primary
 * continues through the bucket while its disk hangs.
 */
const UNWRITTEN_BYTES_MAX = 16 * MIB;

export interface FileTailDeps {
  readonly fs: FileSystem;
  readonly random: Random;
  readonly logger: Logger;
}

/** The pieces of one connection that this process has accepted. */
interface Stream {
  readonly connection: string;
  readonly epoch: number;
  /** The number of the newest piece. */
  last: number;
  /**
   * The sizes of the pieces that the log lacks, with overhead, oldest first. `cost` is their sum.
   */
  readonly costs: number[];
  cost: number;
  /** The first failure, with which all later pieces are refused. */
  error?: unknown;
}

/** Pieces that share a sync. */
interface Batch {
  readonly stream: Stream;
  readonly pieces: Piece[];
  readonly synced: Promise<void>;
}

/** The file while pieces are appended to it. */
interface Writer {
  readonly ring: TailRing;
  readonly inode: bigint;
  end: RingEnd;
}

/**
 * Stores the tail in one file, whose format is in tail-ring.ts. Every operation except an append
 * reads the file again instead of trusting what is in memory.
 */
export class FileTail implements Tail {
  readonly #paths: TailPaths;
  readonly #path: string;
  readonly #bytesMax: number;
  readonly #deps: FileTailDeps;
  readonly #mutex = new Mutex();
  #stream: Stream | undefined;
  /** The last call in the mutex's queue, if it is an append that hasn't started. */
  #waiting: Batch | undefined;
  #unwrittenBytes = 0;
  #writer: Writer | undefined;
  #isRepaired = false;
  #epoch = 0;
  /** The last `quarantine` has failed, so new pieces might replace writes that were given up. */
  #isUnchecked = false;

  constructor(paths: TailPaths, bytesMax: number, deps: FileTailDeps) {
    this.#paths = paths;
    this.#path = paths.tail;
    this.#bytesMax = bytesMax;
    this.#deps = deps;
  }

  /**
   * Reads the tail's ID. Returns undefined if there is no file, and throws `TailDamaged` if the ID
   * is unreadable.
   */
  id(): Promise<string | undefined> {
    return this.#inOrder(() =>
      this.#withRing("read", async (ring) => {
        const [head] = await ring.heads();
        if (head === undefined) throw this.#error("TailDamaged", "has no readable ID");
        return head.id;
      }),
    );
  }

  /**
   * Makes the file ready for the pieces of `epoch`, and returns its ID. It repairs an existing
   * file, or creates a new one if the file is missing or has no readable ID. Throws `TailRefused`
   * if the last `quarantine` has failed.
   */
  prepare(epoch: number): Promise<string> {
    this.#epoch = epoch;
    return this.#inOrder(async () => {
      const { fs } = this.#deps;
      if (this.#isUnchecked) {
        throw this.#error("TailRefused", "could not be checked for writes that were given up");
      }

      const id =
        (await this.#withRing("readWrite", (ring) => this.#reuse(ring))) ?? (await this.#create());
      if (!this.#isRepaired) {
        // The process that created the file may have crashed before this.
        await fs.syncDirectory(dirname(this.#path));
        await fs.syncDirectory(dirname(dirname(this.#path)));
      }
      this.#isRepaired = true;
      return id;
    });
  }

  /**
   * Appends a piece, and resolves when it is synced. Pieces that wait together share one sync. The
   * first piece of a new connection replaces all earlier pieces, and those up to number `logged`
   * may be overwritten. After an error, all further pieces of the connection are rejected.
   */
  append(connection: string, piece: Piece, logged: number): Promise<void> {
    if (this.#stream?.connection !== connection) {
      // A late piece of an earlier connection must not end the present one.
      if (piece.number !== 1) return Promise.reject(this.#gapError(piece));
      this.#stream = { connection, epoch: this.#epoch, last: 0, costs: [], cost: 0 };
    }

    const stream = this.#stream;
    stream.error ??= this.#admit(stream, piece, logged);
    if (stream.error !== undefined) return Promise.reject(stream.error);

    if (this.#waiting?.stream !== stream) {
      const pieces: Piece[] = [];
      const synced = this.#inOrder(() => this.#write(stream, pieces, logged));
      this.#waiting = { stream, pieces, synced };
    }
    this.#waiting.pieces.push(piece);
    this.#unwrittenBytes += costOf(piece);
    return this.#waiting.synced;
  }

  /**
   * Reads the connection's pieces with numbers above `after`. Throws `TailDamaged` if the file is
   * missing, or a piece that may have been synced can't be read.
   */
  read(connection: string, after: number, bytesMax = Infinity): Promise<TailContent> {
    return this.#inOrder(async () => {
      const content = await this.#withRing("read", (ring) => ring.read(connection, after));
      if (content === undefined) throw this.#error("TailDamaged", "is missing");
      let bytes = 0;
      const fitting = content.pieces.filter((piece, index) => {
        bytes += costOf(piece);
        return index === 0 || bytes <= bytesMax;
      });
      return { last: content.last, pieces: fitting };
    });
  }

  get capacityBytes(): number {
    return this.#bytesMax;
  }

  /** Does nothing, because the file has a fixed size. */
  trim(): void {
    // The next append overwrites the pieces that the log has.
  }

  /**
   * Moves the tail to quarantine if it has writes that `accept-loss` gave up, and returns the
   * directory. Otherwise returns undefined. Call it before a connection of a later epoch overwrites
   * those writes. If it throws, `prepare` fails until a later call succeeds.
   */
  async quarantine(claimAfter: ClaimAfter): Promise<string | undefined> {
    try {
      const [head] =
        (await this.#inOrder(() => this.#withRing("read", (ring) => ring.heads()))) ?? [];
      const lost = head && (await lostPieces(this, head, claimAfter));
      this.#isUnchecked = false;
      if (lost === undefined) return undefined;
      return await this.#inOrder(async () => {
        await this.#closeWriter();
        return await moveToQuarantine(lost, this.#paths, this.#deps);
      });
    } catch (error) {
      this.#isUnchecked = true;
      throw error;
    }
  }

  /** Closes the file once all earlier calls have finished. Never rejects. */
  close(): Promise<void> {
    return this.#inOrder(() => this.#closeWriter());
  }

  /**
   * Runs `work` after all earlier operations. It also closes the waiting batch of appends, so that
   * no later piece overtakes `work`.
   */
  #inOrder<T>(work: () => Promise<T>): Promise<T> {
    this.#waiting = undefined;
    return this.#mutex.runExclusive(work);
  }

  /**
   * Returns undefined if the piece may be written, or an error if it is out of order, the tail is
   * full or the disk is too slow. A piece that is in order is added to the stream's size
   * accounting, from which the pieces up to `logged` are removed.
   */
  #admit(stream: Stream, piece: Piece, logged: number): MetaMasterError | undefined {
    if (piece.number !== stream.last + 1) return this.#gapError(piece);

    const loggedBefore = stream.last - stream.costs.length;
    const dropped = stream.costs.splice(0, logged - loggedBefore);
    stream.cost += costOf(piece) - dropped.reduce((sum, cost) => sum + cost, 0);
    stream.costs.push(costOf(piece));
    stream.last = piece.number;

    if (stream.cost > this.#bytesMax) {
      return this.#error("TailRefused", `is too full to store piece ${piece.number}`);
    }
    if (this.#unwrittenBytes > UNWRITTEN_BYTES_MAX) {
      return this.#error("TailRefused", "is on a disk that doesn't keep up with the writes");
    }
    return undefined;
  }

  /**
   * Writes and syncs a batch of pieces, and checks that the file is still in place. After an error
   * it closes the file, marks the stream as failed, and throws.
   */
  async #write(stream: Stream, pieces: readonly Piece[], logged: number): Promise<void> {
    if (this.#waiting?.pieces === pieces) this.#waiting = undefined;
    try {
      if (pieces[0]?.number === 1) await this.#openWriter(stream.connection);
      const writer = this.#writer;
      // The file is not reopened after an error, because a sync after a failed one may succeed
      // although the kernel has discarded the pages.
      if (writer === undefined) throw stream.error ?? this.#error("TailRefused", "is closed");
      writer.end = await writer.ring.append(writer.end, { ...stream, logged }, pieces);
      await writer.ring.sectors.handle.sync("Data");

      const file = await this.#deps.fs.stat(this.#path);
      if (file?.inode !== writer.inode || file.size !== writer.ring.sectors.bytes) {
        throw this.#error("TailRefused", "was removed, replaced or truncated");
      }
    } catch (error) {
      stream.error ??= error;
      this.#isRepaired = false;
      await this.#closeWriter();
      throw error;
    } finally {
      for (const piece of pieces) this.#unwrittenBytes -= costOf(piece);
    }
  }

  /**
   * Opens the file for the pieces of a new connection, in place of the previous writer. Throws
   * `TailRefused` if the file is missing or unreadable, or already has pieces of this connection.
   */
  async #openWriter(connection: string): Promise<void> {
    await this.#closeWriter();
    const ring = await this.#open("readWrite");
    try {
      const [head] = (await ring?.heads()) ?? [];
      if (ring === undefined || head === undefined) {
        throw this.#error("TailRefused", "is missing or has no readable ID");
      }
      if (head.connection === connection) {
        throw this.#error("TailRefused", "already has pieces of this connection");
      }
      const { inode } = await ring.sectors.handle.stat();
      this.#writer = { ring, inode, end: { head, rest: new Uint8Array() } };
    } catch (error) {
      await ring?.sectors.handle.close();
      throw error;
    }
  }

  /** Closes the file if it is open for appends. Never rejects. */
  async #closeWriter(): Promise<void> {
    const writer = this.#writer;
    this.#writer = undefined;
    // An error can be ignored, because everything that was confirmed is synced.
    await writer?.ring.sectors.handle.close().catch(() => undefined);
  }

  /**
   * Repairs an existing file unless that was done already, and returns its ID. Logs an error and
   * returns undefined if the ID is unreadable. The repair comes before new writes, so that the
   * remains of two power failures never add up to look like damage.
   */
  async #reuse(ring: TailRing): Promise<string | undefined> {
    const { logger } = this.#deps;
    const [head] = await ring.heads();
    if (head === undefined) {
      logger.error(
        {},
        `The tail ${this.#path} has no readable ID, so it is replaced. Check the disk`,
      );
      return undefined;
    }

    if (this.#isRepaired) return head.id;
    const sectors = await ring.sectors.repair();
    await ring.sectors.handle.sync();
    if (sectors > 0) {
      const message = `Repaired ${sectors} sectors of ${this.#path} from their copies. Check the disk, unless the power has failed`;
      logger.warn({ sectors }, message);
    }
    return head.id;
  }

  /**
   * Atomically creates an empty tail file in place of any existing one, and returns its new random
   * ID. The caller must sync the directory.
   */
  async #create(): Promise<string> {
    const { fs, random } = this.#deps;
    const id = Buffer.from(random.bytes(16)).toString("hex");
    const temporary = `${this.#path}.tmp`;
    this.#isRepaired = false;
    await fs.makeDirectory(dirname(this.#path));
    await fs.unlink(temporary);
    try {
      const handle = await fs.open(temporary, "createExclusive", 0o600);
      try {
        const ring = this.#ringOf(handle);
        await this.#checkSpace(ring.sectors.bytes);
        await ring.format(id);
        await handle.sync();
      } finally {
        await handle.close();
      }
      await fs.rename(temporary, this.#path);
    } finally {
      await fs.unlink(temporary);
    }
    return id;
  }

  /**
   * Throws `DiskFull` unless a file of this size fits. Otherwise each attempt to create it would
   * take the disk's last free space from the master for a moment.
   */
  async #checkSpace(bytes: number): Promise<void> {
    const { freeBytes } = await this.#deps.fs.space(dirname(this.#path));
    if (freeBytes >= bytes) return;
    throw this.#error(
      "DiskFull",
      `needs ${Math.ceil(bytes / MIB)} MiB, but its disk has less free space`,
    );
  }

  /**
   * Opens the file, returns the result of `use`, and closes it. Returns undefined if there is no
   * file.
   */
  async #withRing<T>(
    mode: "read" | "readWrite",
    use: (ring: TailRing) => Promise<T>,
  ): Promise<T | undefined> {
    const ring = await this.#open(mode);
    try {
      return ring && (await use(ring));
    } finally {
      await ring?.sectors.handle.close();
    }
  }

  /** Opens the file, which the caller must close. Returns undefined if there is no file. */
  async #open(mode: "read" | "readWrite"): Promise<TailRing | undefined> {
    const { fs } = this.#deps;
    if ((await fs.stat(this.#path)) === undefined) return undefined;
    return this.#ringOf(await fs.open(this.#path, mode, 0o600));
  }

  /** Wraps an open tail file in the class that reads and writes its format. */
  #ringOf(handle: FileHandle): TailRing {
    return new TailRing(handle, this.#path, this.#bytesMax);
  }

  /** Builds the `TailRefused` error for a piece whose predecessor is missing. */
  #gapError({ number }: Piece): MetaMasterError {
    return this.#error("TailRefused", `lacks the piece before piece ${number}`);
  }

  /** Builds an error with the message "The tail <path> <what>." */
  #error(code: "TailDamaged" | "TailRefused" | "DiskFull", what: string): MetaMasterError {
    const path = this.#path;
    return new MetaMasterError(code, `The tail ${path} ${what}.`, { details: { path } });
  }
}
