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
import { PIECE_OVERHEAD_BYTES, type Piece, type Tail, type TailContent } from "./tail.ts";

/** The primary continues through the bucket while its disk hangs, so pieces could pile up. */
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
  last: number;
  /** Of the pieces that the log lacks, oldest first, and their sum. */
  readonly costs: number[];
  cost: number;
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

/** The tail in one file. Everything but an append reads the file again, and trusts no memory. */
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

  id(): Promise<string | undefined> {
    return this.#inOrder(() =>
      this.#withRing("read", async (ring) => {
        const [head] = await ring.heads();
        if (head === undefined) throw this.#error("TailDamaged", "has no readable ID");
        return head.id;
      }),
    );
  }

  prepare(epoch: number): Promise<string> {
    this.#epoch = epoch;
    return this.#inOrder(async () => {
      const { fs } = this.#deps;
      if (this.#isUnchecked)
        throw this.#error("TailRefused", "could not be checked for writes that were given up");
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

  append(connection: string, piece: Piece, logged: number): Promise<void> {
    if (this.#stream?.connection !== connection) {
      // A late piece of an earlier connection must not end the present one.
      if (piece.number !== 1) return Promise.reject(this.#gap(piece));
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

  read(connection: string, after: number): Promise<TailContent> {
    return this.#inOrder(async () => {
      const content = await this.#withRing("read", (ring) => ring.read(connection, after));
      if (content === undefined) throw this.#error("TailDamaged", "is missing");
      return content;
    });
  }

  /**
   * Moves the tail to quarantine if an accepted loss has left out some of its pieces, and returns
   * the directory. Call it before a connection of a later epoch replaces them.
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

  /** Closes the file after the calls so far. Never rejects. */
  close(): Promise<void> {
    return this.#inOrder(() => this.#closeWriter());
  }

  #inOrder<T>(work: () => Promise<T>): Promise<T> {
    this.#waiting = undefined;
    return this.#mutex.runExclusive(work);
  }

  /** Returns why the piece is refused. */
  #admit(stream: Stream, piece: Piece, logged: number): MetaMasterError | undefined {
    if (piece.number !== stream.last + 1) return this.#gap(piece);
    const dropped = stream.costs.splice(0, logged - (stream.last - stream.costs.length));
    stream.cost += costOf(piece) - dropped.reduce((sum, cost) => sum + cost, 0);
    stream.costs.push(costOf(piece));
    stream.last = piece.number;
    if (stream.cost > this.#bytesMax)
      return this.#error("TailRefused", `has no room for piece ${piece.number}`);
    if (this.#unwrittenBytes > UNWRITTEN_BYTES_MAX)
      return this.#error("TailRefused", "is on a disk that doesn't keep up with the writes");
    return undefined;
  }

  async #write(stream: Stream, pieces: readonly Piece[], logged: number): Promise<void> {
    if (this.#waiting?.pieces === pieces) this.#waiting = undefined;
    try {
      if (pieces[0]?.number === 1) await this.#openWriter(stream.connection);
      const writer = this.#writer;
      // A sync after a failed one may succeed although the kernel has discarded the pages.
      if (writer === undefined) throw stream.error ?? this.#error("TailRefused", "is closed");
      writer.end = await writer.ring.append(writer.end, { ...stream, logged }, pieces);
      await writer.ring.sectors.handle.sync("Data");
      const file = await this.#deps.fs.stat(this.#path);
      if (file?.inode !== writer.inode || file.size !== writer.ring.sectors.bytes)
        throw this.#error("TailRefused", "was removed, replaced or truncated");
    } catch (error) {
      stream.error ??= error;
      this.#isRepaired = false;
      await this.#closeWriter();
      throw error;
    } finally {
      for (const piece of pieces) this.#unwrittenBytes -= costOf(piece);
    }
  }

  async #openWriter(connection: string): Promise<void> {
    await this.#closeWriter();
    const ring = await this.#open("readWrite");
    try {
      const [head] = (await ring?.heads()) ?? [];
      if (ring === undefined || head === undefined)
        throw this.#error("TailRefused", "is missing or has no readable ID");
      if (head.connection === connection)
        throw this.#error("TailRefused", "already has pieces of this connection");
      const { inode } = await ring.sectors.handle.stat();
      this.#writer = { ring, inode, end: { head, rest: new Uint8Array() } };
    } catch (error) {
      await ring?.sectors.handle.close();
      throw error;
    }
  }

  async #closeWriter(): Promise<void> {
    const writer = this.#writer;
    this.#writer = undefined;
    // Everything that was confirmed is synced.
    await writer?.ring.sectors.handle.close().catch(() => undefined);
  }

  /** Repairs first, so that the remains of two power failures never look like damage. */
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
        await this.#ringOf(handle).format(id);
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

  /** Undefined: there is no file. */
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

  async #open(mode: "read" | "readWrite"): Promise<TailRing | undefined> {
    const { fs } = this.#deps;
    if ((await fs.stat(this.#path)) === undefined) return undefined;
    return this.#ringOf(await fs.open(this.#path, mode, 0o600));
  }

  #ringOf(handle: FileHandle): TailRing {
    return new TailRing(handle, this.#path, this.#bytesMax);
  }

  #gap({ number }: Piece): MetaMasterError {
    return this.#error("TailRefused", `lacks the piece before piece ${number}`);
  }

  #error(code: "TailDamaged" | "TailRefused", what: string): MetaMasterError {
    const path = this.#path;
    return new MetaMasterError(code, `The tail ${path} ${what}.`, { details: { path } });
  }
}

function costOf({ bytes }: Piece): number {
  return bytes.length + PIECE_OVERHEAD_BYTES;
}
