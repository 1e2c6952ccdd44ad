/**
 * With `durability: OnSync`, the library in the master (native/sync-barrier.c) records where it
 * writes to a large extra file. It does so in a second file, the "write list". A barrier then
 * compares only those ranges with the log. That comparison is called a "plan".
 *
 * The library doesn't see every write, for example none through a memory mapping. So each record
 * has the file's modification time before and after the write. If these times don't form an
 * unbroken chain, the list is "refuted", and never trusted again. A new list would not help,
 * because the master would still make unseen writes, and a listed write could hide one of them.
 */
import { dirname } from "node:path";
import type { Clock } from "../../../base/clock.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import type { FileHandle, FileStat, FileSystem } from "../../../base/file-system.ts";
import type { ExtraFile, ExtraFileListing } from "../../disk/files/extra-files.ts";

/**
 * The format of a list, in little-endian numbers of 8 bytes. The first number counts steps: one
 * when a write begins, and one when it has ended. A ring of records follows, one for each write. A
 * byte after the ring tells the library to list no more writes.
 */
export const LIST_FORMAT = { headerBytes: 8, recordBytes: 32, records: 8192 };
/** How long to wait for a write in progress. It may never end if its process was killed. */
const WRITE_MS_MAX = 1000;
/** The most lists at one time. In a pod they are on a memory volume with space for this many. */
const LISTS_MAX = 32;
/** After this time without a change, a file may lose its list to another file. */
const IDLE_MS = 60_000;
const LIST_NAME = /^\d+-\d+(\.new)?$/;

/**
 * Returns the directory in which the master's library lists its writes to extra files. The library
 * expects it beside its socket.
 */
export function writeListDirectoryOf(syncSocket: string): string {
  return `${dirname(syncSocket)}/writes`;
}

/**
 * One listed write, with its fields in the order of a record. The times are the file's modification
 * times.
 */
interface Write {
  readonly beforeNs: bigint;
  readonly start: number;
  readonly end: number;
  readonly afterNs: bigint;
}

/** Bytes of one chunk, counted from its start. */
export interface ChunkRange {
  readonly from: number;
  readonly to: number;
}

/** The open extra file that a write list belongs to. */
export interface ListedFile {
  readonly handle: FileHandle;
  readonly chunkBytes: number;
  /**
   * The file's size at the cut or in the log, whichever is larger. Writes beyond it are ignored,
   * because those bytes are read when the file is seen to grow.
   */
  readonly size: number;
}

export interface WriteListDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
}

/**
 * Reads the write list of one extra file, and collects the ranges that were written but are not
 * shipped yet. The list is trusted only while it explains every modification time of the file.
 */
export class WriteList {
  /**
   * As of the last read of the list, the file differs from the log only in the collected ranges.
   */
  isComplete = false;
  /** The master has exited, so there is no point in waiting for an unfinished write. */
  hasMasterEnded = false;
  readonly path: string;
  readonly #deps: WriteListDeps;
  /** The written range of each chunk. It stays until a plan that has compared it is shipped. */
  readonly #ranges = new Map<number, ChunkRange & { isPlanned: boolean }>();
  /** How many of the list's records were read or skipped. */
  #count: number;
  /**
   * The file's modification time after those records. Undefined if the ranges may lack writes that
   * were made since the file last equaled the log's copy.
   */
  #timeNs: bigint | undefined;
  #isRefuted = false;
  #isKeepingUp = false;

  private constructor(deps: WriteListDeps, path: string, count: number, timeNs?: bigint) {
    this.#deps = deps;
    this.path = path;
    this.#count = count;
    this.#timeNs = timeNs;
  }

  /**
   * Creates the list file at `path`, or reuses an existing one, and returns a reader that starts
   * after its last record. `stat` describes the extra file, whose owner the list gets. Set
   * `equalsFileSet` if the extra file equals the log's copy as of `stat`, and no process has it
   * mapped.
   */
  static async create(
    deps: WriteListDeps,
    path: string,
    { stat, equalsFileSet }: { readonly stat: FileStat; readonly equalsFileSet: boolean },
  ): Promise<WriteList> {
    // Only those who may write the file may open its list.
    const writers = stat.permissions & 0o022;
    const permissions = 0o600 | writers | (writers << 1);

    // A new list gets its name only once its access is set, because the library gives up on a file
    // whose list it once could not open.
    const prepared = (await deps.fs.stat(path)) === undefined ? `${path}.new` : path;
    const list = await deps.fs.open(prepared, "readWrite", permissions);
    try {
      await deps.fs.setAccess(prepared, permissions, stat.owner);
      if (prepared !== path) await deps.fs.rename(prepared, path);
      const count = await readWriteCount(list);
      return new WriteList(deps, path, count, equalsFileSet ? stat.modifiedNs : undefined);
    } finally {
      await list.close();
    }
  }

  /** Returns true if the list is known to miss writes, and so is never trusted again. */
  get isRefuted(): boolean {
    return this.#isRefuted;
  }

  /**
   * Marks the list as unreliable, and discards its ranges. Call it if the master writes in a way
   * that the library doesn't see. This is permanent, because a listed write could hide the next
   * such write.
   */
  refute(): void {
    this.#isRefuted = true;
    this.#forget();
  }

  /**
   * Reads the list's new records, and returns the ranges that must be compared with the log, by
   * chunk index. Marks them as planned, so that `recordShipped` clears them. Returns undefined if
   * the list may lack writes. Call it after the cut was taken.
   */
  async plan(file: ListedFile): Promise<ReadonlyMap<number, ChunkRange> | undefined> {
    await this.#follow(file);
    for (const range of this.#ranges.values()) range.isPlanned = true;
    return this.isComplete ? new Map(this.#ranges) : undefined;
  }

  /**
   * Reads the list's new records, so that its ring buffer doesn't overflow during a long
   * comparison. Does nothing if the list is incomplete, or if another call is running.
   */
  async keepUp(file: ListedFile): Promise<void> {
    if (!this.isComplete || this.#isKeepingUp) return;
    this.#isKeepingUp = true;
    const list = await this.#deps.fs.open(this.path, "read").catch(ignoreListError);
    try {
      if (list !== undefined) await this.#readUpTo(await readWriteCount(list), list, file);
    } finally {
      this.#isKeepingUp = false;
      await list?.close();
    }
  }

  /**
   * Clears the ranges of these chunks, which now equal the log's copy. Keeps a range if another
   * write to its chunk was read since `plan`.
   */
  clearPlannedRanges(chunks: Iterable<number>): void {
    for (const index of chunks) if (this.#ranges.get(index)?.isPlanned) this.#ranges.delete(index);
  }

  /**
   * Checks that the list has a write to each of these changed chunks, and reads new records if
   * necessary. Marks the list as unreliable (`refute`) if it has missed one. Returns true if the
   * list is still complete.
   */
  async verifyChanges(chunks: readonly number[], file: ListedFile): Promise<boolean> {
    const isListed = (index: number): boolean => this.#ranges.has(index);
    if (!chunks.every(isListed)) await this.#follow(file);
    if (this.isComplete && !chunks.every(isListed)) this.refute();
    return this.isComplete;
  }

  /**
   * Records that the last `plan` was shipped: clears its ranges, unless they were written again.
   */
  recordShipped(): void {
    this.clearPlannedRanges(this.#ranges.keys());
  }

  /**
   * Returns true if the last known write has left the file with this modification time. The time
   * must have been measured while the library was not writing.
   */
  endsWith(modifiedNs: bigint): boolean {
    return modifiedNs === this.#timeNs;
  }

  /**
   * Reads new records until they explain the modification time that the file had at some moment
   * during this call. Refutes the list if they can't. Waits up to `WRITE_MS_MAX` for a write in
   * progress. If that write doesn't end, or the list can't be opened, marks the list as
   * incomplete.
   */
  async #follow(file: ListedFile): Promise<void> {
    if (this.#isRefuted) return;
    const { fs, clock } = this.#deps;
    const list = await fs.open(this.path, "read").catch(ignoreListError);
    if (list === undefined) return this.#forget();

    try {
      const first = await readStepCount(list);
      const untilMs = clock.monotonicMs() + WRITE_MS_MAX;
      for (let before = first; ;) {
        const { modifiedNs } = await file.handle.stat();
        const steps = await readStepCount(list);
        await this.#readUpTo(Math.floor(steps / 2), list, file);
        // A write that began during this call has recorded the file's time, and `#readUpTo` has
        // checked that time against the previous write.
        if (!this.isComplete || this.#count > Math.ceil(first / 2)) return;
        const isQuiet = steps === before && steps % 2 === 0;
        if (isQuiet) {
          if (!this.endsWith(modifiedNs)) this.refute();
          return;
        }
        if (this.hasMasterEnded || clock.monotonicMs() > untilMs) return this.#forget();
        if (steps % 2 === 1) await clock.sleep(1);
        before = steps;
      }
    } finally {
      await list.close();
    }
  }

  /**
   * Reads the records up to number `count`, collects their ranges, and marks the list as complete.
   *
   * If the ring has overflowed, or the records' modification times don't form an unbroken chain, it
   * syncs the file and counts all of it as written. But a broken chain in a list that was complete
   * and has not overflowed marks the list as unreliable instead (`refute`).
   */
  async #readUpTo(count: number, list: FileHandle, file: ListedFile): Promise<void> {
    if (count === this.#count) return;
    if (count < this.#count) {
      this.#count = count;
      return this.#forget();
    }

    const from = count - this.#count < LIST_FORMAT.records ? this.#count : count - 1;
    const writes = await readWrites(list, from, count);
    // The library keeps writing while the ring is read.
    const hasOverflowed = (await readWriteCount(list)) - this.#count >= LIST_FORMAT.records;
    const hasGap =
      hasOverflowed ||
      writes.some(({ beforeNs }, at) => beforeNs !== (writes[at - 1]?.afterNs ?? this.#timeNs));
    if (hasGap && !hasOverflowed && this.isComplete) return this.refute();

    // Writes to a dirty mapped page don't update the modification time. A sync leaves no dirty
    // page.
    if (hasGap) await file.handle.sync("Data");
    const written = hasGap ? [{ start: 0, end: file.size }] : writes;
    for (const write of written) this.#add(write, file);
    this.#count = count;
    this.#timeNs = writes.at(-1)?.afterNs;
    this.isComplete = !this.#isRefuted;
  }

  /** Widens the range of each chunk that the write touches, and marks it as not yet planned. */
  #add(write: Pick<Write, "start" | "end">, { chunkBytes, size }: ListedFile): void {
    const end = Math.min(write.end, size);
    for (let at = write.start; at < end; at += chunkBytes - (at % chunkBytes)) {
      const index = Math.floor(at / chunkBytes);
      const known = this.#ranges.get(index);
      const from = Math.min(at % chunkBytes, known?.from ?? chunkBytes);
      const to = Math.max(Math.min(end - index * chunkBytes, chunkBytes), known?.to ?? 0);
      this.#ranges.set(index, { from, to, isPlanned: false });
    }
  }

  /** Discards the collected ranges, and marks the list as incomplete. */
  #forget(): void {
    this.isComplete = false;
    this.#timeNs = undefined;
    this.#ranges.clear();
  }
}

interface KnownList {
  readonly list: WriteList;
  /** The creation time of the file. A new file often gets the inode of a removed one. */
  readonly bornNs: bigint | undefined;
  readonly usedMs: number;
}

/**
 * Manages the `WriteList` of each extra file during one epoch. The library lists the writes to a
 * file once its list exists.
 */
export class WriteLists {
  readonly #deps: WriteListDeps;
  readonly #directory: string | undefined;
  /** By the path of the extra file. */
  readonly #lists = new Map<string, KnownList>();
  /** The refuted lists that are no longer on the disk, where each would slow down writes. */
  readonly #removed = new WeakSet<WriteList>();
  #isTidy = false;

  /** Keeps the lists in `directory`, which is undefined if the master runs without the library. */
  constructor(deps: WriteListDeps, directory: string | undefined) {
    this.#deps = deps;
    this.#directory = directory;
  }

  /** Returns the file's write list, or undefined if it has none or the file was replaced since. */
  get({ path, stat }: ExtraFile): WriteList | undefined {
    const { list, bornNs } = this.#lists.get(path) ?? {};
    const isNewFile = bornNs !== undefined && stat.bornNs !== undefined && bornNs !== stat.bornNs;
    return list?.path === this.#pathOf(stat) && !isNewFile ? list : undefined;
  }

  /**
   * Returns the file's write list, and marks it as used. Creates the list if necessary, which may
   * evict an idle one. Returns undefined if the master runs without the library, if too many lists
   * are in use, or if the creation fails. See `WriteList.create` for `equalsFileSet`.
   */
  async getOrCreate(file: ExtraFile, equalsFileSet = false): Promise<WriteList | undefined> {
    if (this.#directory === undefined) return undefined;

    const usedMs = this.#deps.clock.monotonicMs();
    let list = this.get(file);
    if (list === undefined && this.#makeRoom(file.path, usedMs)) {
      const { stat } = file;
      list = await this.#tidy()
        .then(() => WriteList.create(this.#deps, this.#pathOf(stat), { stat, equalsFileSet }))
        .catch(ignoreListError);
      this.#isTidy &&= list !== undefined;
    }

    const bornNs = file.stat.bornNs ?? this.#lists.get(file.path)?.bornNs;
    if (list !== undefined) this.#lists.set(file.path, { list, bornNs, usedMs });
    return list;
  }

  /**
   * Forgets the write lists of files that are not in `listing`. Deletes them from the disk, and
   * also the lists that are known to miss writes.
   */
  async keepOnly(listing: ExtraFileListing): Promise<void> {
    if (this.#lists.size === 0) return;
    const kept = new Set(listing.map((file) => this.get(file)));
    for (const [path, { list }] of this.#lists) {
      if (!kept.has(list)) this.#drop(path);
      if (!list.isRefuted || this.#removed.has(list)) continue;
      this.#removed.add(list);
      this.#isTidy = false;
    }
    await this.#tidy().catch(ignoreListError);
  }

  /**
   * Forgets the write list of a file that has shrunk, if the list was marked as unreliable, so that
   * the file can get a new one. `truncate` and `O_TRUNC` cause that mark, because they change the
   * modification time without a record.
   */
  recordTruncation(file: ExtraFile): void {
    if (this.get(file)?.isRefuted === true) this.#drop(file.path);
  }

  /**
   * Tells all lists whether the master has exited. If so, they don't wait for unfinished writes.
   */
  setMasterExited(hasEnded: boolean): void {
    for (const { list } of this.#lists.values()) list.hasMasterEnded = hasEnded;
  }

  /** Clears the ranges that were just shipped from all lists, except for the files in `missed`. */
  recordShipped(missed: ReadonlySet<string>): void {
    for (const [path, { list }] of this.#lists) if (!missed.has(path)) list.recordShipped();
  }

  /**
   * Frees a place for a new list: forgets the file's old list, and an idle list if `LISTS_MAX` is
   * reached. Returns false if no place could be freed.
   */
  #makeRoom(path: string, nowMs: number): boolean {
    this.#drop(path);
    const used = this.#used();
    const idle = used.find(([, { usedMs }]) => nowMs - usedMs >= IDLE_MS);
    if (used.length >= LISTS_MAX && idle !== undefined) this.#drop(idle[0]);
    return used.length < LISTS_MAX || idle !== undefined;
  }

  /** Returns the lists that are not refuted, each with the path of its extra file. */
  #used(): [string, KnownList][] {
    return [...this.#lists].filter(([, { list }]) => !list.isRefuted);
  }

  /** Forgets the list of this extra file. The next `#tidy` deletes it from the disk. */
  #drop(path: string): void {
    if (this.#lists.delete(path)) this.#isTidy = false;
  }

  /**
   * Creates the directory, and deletes the list files that are not in use, including those of
   * earlier epochs. Does nothing while `#isTidy` is set.
   */
  async #tidy(): Promise<void> {
    if (this.#isTidy || this.#directory === undefined) return;
    const { fs } = this.#deps;
    const used = new Set(this.#used().map(([, { list }]) => list.path));
    await fs.makeDirectory(this.#directory);
    for (const { name, kind } of await fs.list(this.#directory)) {
      const path = `${this.#directory}/${name}`;
      if (kind === "file" && LIST_NAME.test(name) && !used.has(path)) await fs.unlink(path);
    }
    this.#isTidy = true;
  }

  /** Returns the path of the write list for the file with this device and inode. */
  #pathOf({ device, inode }: FileStat): string {
    return `${this.#directory}/${device}-${inode}`;
  }
}

/**
 * Swallows a `MetaMasterError`, and rethrows any other error. A broken list must not fail a
 * barrier. Without a list, the file is compared whole, or the status reports it as unprotected.
 */
function ignoreListError(error: unknown): undefined {
  if (error instanceof MetaMasterError) return undefined;
  throw error;
}

/** Reads the list's step counter, which rises when a write begins and again when it ends. */
async function readStepCount(list: FileHandle): Promise<number> {
  const bytes = Buffer.alloc(LIST_FORMAT.headerBytes);
  await list.read(bytes, 0);
  return Number(BigInt.asUintN(52, bytes.readBigUInt64LE()));
}

/** Reads how many completed writes the list has recorded in total. */
async function readWriteCount(list: FileHandle): Promise<number> {
  return Math.floor((await readStepCount(list)) / 2);
}

/**
 * Reads the records with the numbers `from` up to, but not including, `to` from the list's ring.
 */
async function readWrites(list: FileHandle, from: number, to: number): Promise<Write[]> {
  const { headerBytes, recordBytes, records } = LIST_FORMAT;
  const bytes = Buffer.alloc((to - from) * recordBytes);
  const toRingEnd = (records - (from % records)) * recordBytes;
  await list.read(bytes.subarray(0, toRingEnd), headerBytes + (from % records) * recordBytes);
  if (bytes.length > toRingEnd) await list.read(bytes.subarray(toRingEnd), headerBytes);
  return Array.from({ length: to - from }, (_, index) => {
    const field = (at: number): bigint => bytes.readBigUInt64LE(index * recordBytes + 8 * at);
    return {
      beforeNs: field(0),
      start: Number(field(1)),
      end: Number(field(2)),
      afterNs: field(3),
    };
  });
}
