import { dirname } from "node:path";
import type { Clock } from "../../base/clock.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { hasCode, type MetaMasterError } from "../../base/errors.ts";
import type { FileSystem } from "../../base/file-system.ts";
import type { Logger } from "../../base/logger.ts";
import type { Random } from "../../base/random.ts";
import { MIB } from "../../log/format/entry.ts";
import type { LocalFolders } from "../../replica/disk/files/local-folders.ts";
import { identityFor, TailBase, type Identity } from "./tail-base.ts";
import { countOverflowFiles, measureOverflow } from "./tail-overflow.ts";
import {
  lostAfter,
  moveTail,
  saveLostWrites,
  type ClaimAfter,
  type StoredTail,
} from "./tail-quarantine.ts";
import { PAGE_PAYLOAD_BYTES, tailError } from "./tail-sectors.ts";
import { StreamReader } from "./tail-stream.ts";
import { TailWriter } from "./tail-writer.ts";
import { costOf, type Piece, type Tail, type TailContent } from "./tail.ts";
import { Version1Tail } from "./version-1-tail.ts";

/**
 * The limit for pieces that wait in memory for the disk. They could pile up, because the primary
 * continues through the bucket while its disk hangs.
 */
const UNWRITTEN_BYTES_MAX = 16 * MIB;
/** The time between two measurements of the disk's free space. */
const MEASURE_INTERVAL_MS = 500;

export type TailPaths = Pick<LocalFolders, "tail" | "version1Tail" | "quarantine">;

export interface FileTailDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

/** Consecutive pieces that share a sync. */
interface Batch {
  readonly connection: string;
  readonly epoch: number;
  readonly pieces: Piece[];
  logged: number;
}

/** A read that has left the queue of operations, and runs beside the appends. */
interface Read {
  readonly after: number;
  /** Never rejects. */
  readonly ended: Promise<unknown>;
}

/**
 * Stores the tail in a folder with a base file (tail-base.ts) and, during a long backlog, overflow
 * files (tail-overflow.ts). Reads go to the files instead of trusting what is in memory.
 *
 * A tail of version 1 is a file beside that folder. It remains the tail, with its ID and its
 * pieces, until the next piece is stored, and is then removed. So if the file exists and has
 * pieces, they are newer than the folder's, even after a downgrade and another upgrade.
 */
export class FileTail implements Tail {
  readonly #paths: TailPaths;
  readonly #baseBytes: number;
  readonly #deps: FileTailDeps;
  /** The newest operation, until it has ended. Never rejects. */
  #newest: Promise<void> | undefined;
  readonly #reads = new Set<Read>();
  /** The newest operation, if it is an append that hasn't started. */
  #waiting: { readonly batch: Batch; readonly synced: Promise<void> } | undefined;
  #unwrittenBytes = 0;
  #writer: TailWriter | undefined;
  /** The first error of the connection that failed last. Its later pieces are refused with it. */
  #refusal: { readonly connection: string; readonly error: unknown } | undefined;
  /**
   * A write has failed since the stored stream began, so this process must not continue it. A sync
   * after a failed one may succeed although the kernel has discarded the pages.
   */
  #hasFailed = false;
  #isRepaired = false;
  #epoch = 0;
  /** The last `quarantine` has failed, so new pieces might replace writes that were given up. */
  #isUnchecked = false;
  /** The pages in the ring, once the tail is prepared. */
  #ringPages: number | undefined;
  #capacityBytes = 0;
  /** Ends the regular measurements of the capacity. */
  #measuring: AbortController | undefined;

  /** A new base file holds pieces with a cost of `baseBytes`. An existing one keeps its size. */
  constructor(paths: TailPaths, baseBytes: number, deps: FileTailDeps) {
    this.#paths = paths;
    this.#baseBytes = baseBytes;
    this.#deps = deps;
  }

  /**
   * Returns the cost of the unlogged pieces that fit into the base file, or into overflow files if
   * that is more. It follows the disk's free space from `prepare` until `close`.
   */
  get capacityBytes(): number {
    return this.#capacityBytes;
  }

  /**
   * Reads the tail's ID. Returns undefined if there is no tail, and throws `TailDamaged` if the ID
   * is unreadable.
   */
  id(): Promise<string | undefined> {
    return this.#inOrder(async () => {
      const old = await this.#currentVersion1("Heads");
      if (old === undefined) return await this.#withBase("read", async (base) => base.identity.id);
      if (old.head === undefined) throw this.#error("TailDamaged", "has no readable ID");
      return old.head.id;
    });
  }

  /**
   * Makes the tail ready for the pieces of `epoch`, and returns its ID. It repairs an existing base
   * file, or creates a new one if the file is missing or has no readable ID. Throws `TailRefused`
   * if the last `quarantine` has failed. Call `close` at the end.
   */
  prepare(epoch: number): Promise<string> {
    this.#epoch = epoch;
    return this.#inOrder(async () => {
      if (this.#isUnchecked) {
        throw this.#error("TailRefused", "could not be checked for writes that were given up");
      }

      const oldId = (await this.#currentVersion1("Heads"))?.head?.id;
      const { id, ringPages } = (await this.#reuse(oldId)) ?? (await this.#create(oldId));
      this.#ringPages = ringPages;
      await this.#measure();
      if (this.#measuring === undefined) {
        this.#measuring = new AbortController();
        void this.#keepMeasuring(this.#measuring.signal);
      }
      return id;
    });
  }

  /**
   * Appends a piece, and resolves when it is synced. Pieces that wait together share one sync. It
   * continues the stored stream of the connection, also that of an earlier process, and a piece
   * that is stored already is not written again. The first piece of another connection replaces all
   * earlier pieces. After an error, all further pieces of the connection are rejected.
   */
  append(connection: string, piece: Piece, logged: number): Promise<void> {
    if (this.#unwrittenBytes > UNWRITTEN_BYTES_MAX) {
      const what = "is on a disk that doesn't keep up with the writes";
      this.#refuse(connection, this.#error("TailRefused", what));
    }
    if (this.#refusal?.connection === connection) return Promise.reject(this.#refusal.error);

    this.#unwrittenBytes += costOf(piece);
    const waiting = this.#waiting;
    const previous = waiting?.batch.pieces.at(-1)?.number;
    if (waiting?.batch.connection === connection && previous === piece.number - 1) {
      waiting.batch.pieces.push(piece);
      waiting.batch.logged = Math.max(waiting.batch.logged, logged);
      return waiting.synced;
    }

    const batch = { connection, epoch: this.#epoch, pieces: [piece], logged };
    const mustWait = this.#newest !== undefined;
    const synced = this.#inOrder(() => this.#write(batch));
    if (mustWait) this.#waiting = { batch, synced };
    return synced;
  }

  /** Removes the overflow files that are no longer needed, in the background. */
  trim(connection: string, logged: number): void {
    this.#inOrder(() => this.#trim(connection, logged)).catch((error: unknown) => {
      const message = `Can't give back the disk space of the tail ${this.#paths.tail}. Check the disk`;
      this.#deps.logger.warn({ err: error }, message);
    });
  }

  /**
   * Reads the connection's pieces with numbers above `after`. Throws `TailDamaged` if the tail is
   * missing, or a piece that may have been synced can't be read. Later appends wait only while it
   * reads the journal, unless they drop the pieces that it reads.
   */
  async read(connection: string, after: number, bytesMax = Infinity): Promise<TailContent> {
    const { content } = await this.#inOrder(async () => {
      const old = await this.#currentVersion1("All");
      if (old !== undefined) return { content: old.read(connection, after, bytesMax) };
      return await this.#startRead(connection, after, bytesMax);
    });
    return await content;
  }

  /**
   * Moves the tail to quarantine if it has writes that `accept-loss` gave up, and returns the
   * directory. Otherwise returns undefined, and removes the overflow files if a claim has followed
   * the pieces' epoch. Call it before a connection of a later epoch overwrites those writes. If it
   * throws, `prepare` fails until a later call succeeds.
   */
  async quarantine(claimAfter: ClaimAfter): Promise<string | undefined> {
    try {
      let directory: string | undefined;
      for (const tail of await this.#inOrder(() => this.#storedTails())) {
        directory = (await this.#quarantineIfLost(tail, claimAfter)) ?? directory;
      }
      this.#isUnchecked = false;
      return directory;
    } catch (error) {
      this.#isUnchecked = true;
      throw error;
    }
  }

  /** Closes the files once all earlier calls have finished. Never rejects. */
  close(): Promise<void> {
    return this.#inOrder(async () => {
      this.#measuring?.abort();
      this.#measuring = undefined;
      await this.#closeWriter();
    });
  }

  /**
   * Runs `work` after all earlier operations, and at once if there are none, which a `Mutex` would
   * not. It also closes the waiting batch of appends, so that no later piece overtakes `work`.
   */
  #inOrder<T>(work: () => Promise<T>): Promise<T> {
    this.#waiting = undefined;
    const result = this.#newest?.then(work) ?? work();
    const forget = (): void => {
      if (this.#newest === ended) this.#newest = undefined;
    };
    const ended = result.then(forget, forget);
    this.#newest = ended;
    return result;
  }

  /** Writes and syncs the pieces of a batch that are not stored yet. */
  async #write(batch: Batch): Promise<void> {
    if (this.#waiting?.batch === batch) this.#waiting = undefined;
    const { connection, pieces, logged } = batch;
    const first = pieces[0]?.number ?? 0;
    const gapError = (): Error =>
      this.#error("TailRefused", `lacks the piece before piece ${first}`);
    try {
      if (this.#refusal?.connection === connection) throw this.#refusal.error;
      let writer = this.#writer;
      if (writer?.head.connection !== connection) {
        // A late piece of an earlier connection must not end the present one.
        if (writer !== undefined && first !== 1) throw gapError();
        if (this.#ringPages === undefined) throw this.#error("TailRefused", "is not prepared");
        writer = await this.#change(connection, () => this.#openWriter(batch));
      }
      if (writer === undefined) throw gapError();

      const { last } = writer.head;
      if (first > last + 1) throw this.#refuse(connection, gapError());
      if (this.#reads.size > 0) await this.#readsEnded(logged);
      try {
        await writer.append(pieces.slice(last + 1 - first), logged);
      } catch (error) {
        await this.#recordFailure(connection, error);
        throw error;
      }
    } finally {
      for (const piece of pieces) this.#unwrittenBytes -= costOf(piece);
    }
  }

  /** Removes the overflow files that no piece above `logged` needs, if the connection is stored. */
  async #trim(connection: string, logged: number): Promise<void> {
    const { fs } = this.#deps;
    if (this.#writer === undefined) {
      const isStored = await this.#withBase("read", async ({ journal, folder }) => {
        if ((await countOverflowFiles(fs, folder)) === 0) return false;
        const end = await journal.read();
        return !("damage" in end) && end.head.connection === connection;
      });
      if (isStored !== true) return;
    } else if (this.#writer.head.connection !== connection) {
      return;
    }

    await this.#readsEnded(logged);
    await this.#change(connection, async () => {
      if (this.#writer !== undefined) return await this.#writer.trim(logged);
      // This writer must not stay open, because the stream may be one that can't be continued.
      await this.#withBase("readWrite", async (base) => {
        await this.#repair(base);
        const end = await base.journal.read();
        if ("damage" in end) return;
        const writer = await TailWriter.resume(this.#deps, base, end);
        await writer.trim(logged);
        await writer.idle();
      });
    });
  }

  /** Runs `work`, which writes to the files. If it fails, the connection can't continue. */
  async #change<T>(connection: string, work: () => Promise<T>): Promise<T> {
    try {
      return await work();
    } catch (error) {
      await this.#recordFailure(connection, error);
      throw error;
    }
  }

  /** Ends the connection and closes its files, because a write to them has failed. */
  async #recordFailure(connection: string, error: unknown): Promise<void> {
    this.#refuse(connection, error);
    this.#hasFailed = true;
    this.#isRepaired = false;
    await this.#closeWriter();
  }

  /** Refuses all further pieces of the connection, and returns the error that they get. */
  #refuse(connection: string, error: unknown): unknown {
    if (this.#refusal?.connection !== connection) this.#refusal = { connection, error };
    return this.#refusal.error;
  }

  /**
   * Opens the writer for the batch's connection, in place of the previous one. It continues the
   * stored stream if that belongs to the connection. Otherwise it begins a new stream, or returns
   * undefined if the batch doesn't have the first piece.
   */
  async #openWriter({ connection, epoch, pieces }: Batch): Promise<TailWriter | undefined> {
    const { fs, random } = this.#deps;
    await this.#closeWriter();
    const old = await this.#currentVersion1("Heads");
    const base = await TailBase.open(fs, this.#paths.tail, "readWrite").catch(ignoreDamage);
    if (base === undefined) throw this.#error("TailRefused", "is missing or has no readable ID");

    try {
      await this.#repair(base);
      const end = await base.journal.read();
      const isStored = (old ?? end).head?.connection === connection;
      if (isStored && (old !== undefined || "damage" in end || this.#hasFailed)) {
        throw this.#error("TailRefused", "can't continue the pieces of this connection");
      }

      if (isStored && !("damage" in end)) {
        this.#writer = await TailWriter.resume(this.#deps, base, end);
      } else if (pieces[0]?.number === 1) {
        const key = Buffer.from(random.bytes(6)).readUIntLE(0, 6);
        this.#writer = await TailWriter.begin(this.#deps, base, end, { connection, epoch, key });
        this.#hasFailed = false;
      } else {
        return undefined;
      }
    } finally {
      if (this.#writer === undefined) await base.close();
    }

    // This always syncs, because an earlier process may have crashed right after the removal.
    await fs.unlink(this.#paths.version1Tail);
    await fs.syncDirectory(dirname(this.#paths.version1Tail));
    return this.#writer;
  }

  /** Waits for all reads, and closes the files that are open for appends. Never rejects. */
  async #closeWriter(): Promise<void> {
    const writer = this.#writer;
    this.#writer = undefined;
    await this.#readsEnded(Infinity);
    await writer?.close();
  }

  /** Waits for the running reads that may return pieces up to `logged`. */
  async #readsEnded(logged: number): Promise<void> {
    for (const { after, ended } of this.#reads) if (after < logged) await ended;
  }

  /** Reads the journal, and starts to read the pieces. They arrive in `content`. */
  async #startRead(
    connection: string,
    after: number,
    bytesMax: number,
  ): Promise<{ content: Promise<TailContent> }> {
    const { fs } = this.#deps;
    const base = await TailBase.open(fs, this.#paths.tail, "read");
    if (base === undefined) throw this.#error("TailDamaged", "is missing");

    const journal = base.journal.read();
    const readPieces = async (): Promise<TailContent> => {
      try {
        const end = await journal;
        if ("damage" in end) throw this.#error("TailDamaged", `is damaged: ${end.damage}`);
        if (end.head.connection !== connection) return { last: 0, pieces: [] };
        const reader = new StreamReader(fs, base, end.head, Buffer.concat(end.rest));
        return { last: end.head.last, pieces: await reader.pieces(after, bytesMax) };
      } finally {
        await base.close();
      }
    };

    const content = readPieces();
    const forget = (): boolean => this.#reads.delete(read);
    const read: Read = { after, ended: content.then(forget, forget) };
    this.#reads.add(read);
    await journal.catch(() => undefined);
    return { content };
  }

  /**
   * Loads the file of version 1 if that is the current tail, and otherwise returns undefined.
   *
   * After a downgrade, the earlier version creates an empty file with a new ID. That file must not
   * hide the folder, whose pieces may be the only copy of acknowledged writes.
   */
  async #currentVersion1(part: "Heads" | "All"): Promise<Version1Tail | undefined> {
    const old = await Version1Tail.load(this.#deps.fs, this.#paths.version1Tail, part);
    if (old === undefined || (old.head !== undefined && !old.isUnused)) return old;
    const id = await this.#withBase("read", async (base) => base.identity.id).catch(ignoreDamage);
    return id === undefined || id === old.head?.id ? old : undefined;
  }

  /** Returns the tails in both versions of the format that have had pieces, the older one first. */
  async #storedTails(): Promise<StoredTail[]> {
    const { tail, version1Tail } = this.#paths;
    const tails: StoredTail[] = [];
    const end = await this.#withBase("read", ({ journal }) => journal.read()).catch(ignoreDamage);
    const head = end?.head;
    if (head !== undefined && head.connection !== "") {
      const read: StoredTail["read"] = async (...part) =>
        await (
          await this.#inOrder(() => this.#startRead(head.connection, ...part))
        ).content;
      tails.push({ path: tail, head, read });
    }

    const old = await Version1Tail.load(this.#deps.fs, version1Tail, "All");
    const oldHead = old?.head;
    if (old !== undefined && oldHead !== undefined && oldHead.last > 0) {
      const read: StoredTail["read"] = async (...part) => old.read(oldHead.connection, ...part);
      tails.push({ path: version1Tail, head: oldHead, read });
    }
    return tails;
  }

  /** Does the work of `quarantine` for one stored tail. */
  async #quarantineIfLost(tail: StoredTail, claimAfter: ClaimAfter): Promise<string | undefined> {
    const { connection, epoch, last } = tail.head;
    const claim = await claimAfter(epoch);
    if (claim === undefined) return undefined;

    const after = await lostAfter(tail, claim);
    if (after === undefined) {
      await this.#inOrder(() => this.#trim(connection, last));
      return undefined;
    }

    const { quarantine } = this.#paths;
    const directory = await saveLostWrites(tail, { claim, after, quarantine }, this.#deps);
    await this.#inOrder(async () => {
      await this.#closeWriter();
      await moveTail(this.#deps.fs, tail.path, directory);
    });
    return directory;
  }

  /**
   * Repairs an existing base file, and returns its identity. Returns undefined if the file is
   * missing, has another ID than `wantedId`, or has no readable ID, which it logs as an error.
   */
  async #reuse(wantedId: string | undefined): Promise<Identity | undefined> {
    try {
      return await this.#withBase("readWrite", async (base) => {
        if (wantedId !== undefined && wantedId !== base.identity.id) return undefined;
        await this.#repair(base);
        return base.identity;
      });
    } catch (error) {
      ignoreDamage(error);
      const message = `The tail ${this.#paths.tail} has no readable ID, so it is replaced. Check the disk`;
      this.#deps.logger.error({}, message);
      return undefined;
    }
  }

  /**
   * Repairs the base file and makes its name durable, unless that was done already. The repair
   * comes before new writes, so that the remains of two power failures never add up to look like
   * damage.
   */
  async #repair(base: TailBase): Promise<void> {
    if (this.#isRepaired) return;
    const sectors = await base.repair();
    // The process that created the file may have crashed before this.
    await this.#syncNames();
    this.#isRepaired = true;
    if (sectors > 0) {
      const message = `Repaired ${sectors} sectors of ${base.folder} from their copies. Check the disk, unless the power has failed`;
      this.#deps.logger.warn({ sectors }, message);
    }
  }

  /**
   * Durably creates a base file in place of any existing one. It gets a random ID, or that of the
   * tail in version 1. In that case it must not count as empty, in case the old file gets lost.
   */
  async #create(oldId: string | undefined): Promise<Identity> {
    const { fs, random } = this.#deps;
    const id = oldId ?? Buffer.from(random.bytes(16)).toString("hex");
    const identity = identityFor(id, this.#baseBytes);
    await this.#closeWriter();
    this.#isRepaired = false;
    await TailBase.create(fs, this.#paths.tail, identity, { isEmpty: oldId === undefined });
    await this.#syncNames();
    this.#isRepaired = true;
    return identity;
  }

  /** Syncs the tail's folder, and the two directories above it. */
  async #syncNames(): Promise<void> {
    const { tail } = this.#paths;
    for (const path of [tail, dirname(tail), dirname(dirname(tail))]) {
      await this.#deps.fs.syncDirectory(path);
    }
  }

  async #keepMeasuring(signal: AbortSignal): Promise<void> {
    while (await pause(this.#deps.clock, MEASURE_INTERVAL_MS, signal)) await this.#measure();
  }

  /** Updates the capacity. If the disk can't be measured, only the base file counts. */
  async #measure(): Promise<void> {
    const ringPages = this.#ringPages ?? 1;
    const overflow = await measureOverflow(this.#deps.fs, this.#paths.tail, ringPages).catch(
      () => 0,
    );
    // The oldest piece may begin anywhere in its page.
    this.#capacityBytes = Math.max((ringPages - 1) * PAGE_PAYLOAD_BYTES, overflow);
  }

  /**
   * Opens the base file, returns the result of `use`, and closes it. Returns undefined if there is
   * no file.
   */
  async #withBase<T>(
    mode: "read" | "readWrite",
    use: (base: TailBase) => Promise<T>,
  ): Promise<T | undefined> {
    const base = await TailBase.open(this.#deps.fs, this.#paths.tail, mode);
    try {
      return base && (await use(base));
    } finally {
      await base?.close();
    }
  }

  /** Builds an error with the message "The tail <path> <what>." */
  #error(code: "TailDamaged" | "TailRefused", what: string): MetaMasterError {
    return tailError(code, this.#paths.tail, what);
  }
}

/** Returns undefined for `TailDamaged`, and throws any other error. */
function ignoreDamage(error: unknown): undefined {
  if (!hasCode(error, "TailDamaged")) throw error;
  return undefined;
}
