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
/** A write that takes longer may never end: its process may have been killed. */
const WRITE_MS_MAX = 1000;
/** In a pod the lists are in memory, and their volume has room for so many. */
const LISTS_MAX = 32;
/** After this time without a change, a file may lose its list to another file. */
const IDLE_MS = 60_000;
const LIST_NAME = /^\d+-\d+(\.new)?$/;

/**
 * The directory in which the master's library lists its writes to extra files. The library finds
 * the lists beside its socket.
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

export interface ListedFile {
  readonly handle: FileHandle;
  readonly chunkBytes: number;
  /** At the cut or in the image, whichever is larger. Later bytes are read when the file grows. */
  readonly size: number;
}

export interface WriteListDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
}

/**
 * The writes to one extra file, as the library in the master lists them (native/sync-barrier.c).
 * The list counts only while it explains every modification time of the file. See
 * docs/decisions/0064.
 */
export class WriteList {
  /** Up to the last read of the list, the file differs from the image only in the listed ranges. */
  isComplete = false;
  /** No write is running, so one that has begun never ends. */
  hasMasterEnded = false;
  readonly path: string;
  readonly #deps: WriteListDeps;
  /** By chunk. A range stays until a plan that has compared it is shipped. */
  readonly #ranges = new Map<number, ChunkRange & { isPlanned: boolean }>();
  /** The records that were read. */
  #count: number;
  /** The file's time after them; undefined if the ranges don't reach back to the image. */
  #timeNs: bigint | undefined;
  #isRefuted = false;
  #isKeepingUp = false;

  private constructor(deps: WriteListDeps, path: string, count: number, timeNs?: bigint) {
    this.#deps = deps;
    this.path = path;
    this.#count = count;
    this.#timeNs = timeNs;
  }

  /** `equalsImage`: the file does so with this time, and no process has it mapped. */
  static async create(
    deps: WriteListDeps,
    path: string,
    { stat, equalsImage }: { readonly stat: FileStat; readonly equalsImage: boolean },
  ): Promise<WriteList> {
    // Only those who may write the file may open its list.
    const writers = stat.permissions & 0o022;
    const permissions = 0o600 | writers | (writers << 1);
    // The library gives up on a file whose list it once could not open.
    const prepared = (await deps.fs.stat(path)) === undefined ? `${path}.new` : path;
    const list = await deps.fs.open(prepared, "readWrite", permissions);
    try {
      await deps.fs.setAccess(prepared, permissions, stat.owner);
      if (prepared !== path) await deps.fs.rename(prepared, path);
      const count = await countOf(list);
      return new WriteList(deps, path, count, equalsImage ? stat.modifiedNs : undefined);
    } finally {
      await list.close();
    }
  }

  get isRefuted(): boolean {
    return this.#isRefuted;
  }

  /**
   * The master also writes in a way that the library doesn't see. The list never counts again, not
   * even after a pause: a listed write may hide the next such write.
   */
  refute(): void {
    this.#isRefuted = true;
    this.#forget();
  }

  /** Call it after the cut. What a plan must compare; undefined if the list is not complete. */
  async plan(file: ListedFile): Promise<ReadonlyMap<number, ChunkRange> | undefined> {
    await this.#follow(file);
    for (const range of this.#ranges.values()) range.isPlanned = true;
    return this.isComplete ? new Map(this.#ranges) : undefined;
  }

  /** Call it during a long plan, so that the ring doesn't overflow. */
  async keepUp(file: ListedFile): Promise<void> {
    if (!this.isComplete || this.#isKeepingUp) return;
    this.#isKeepingUp = true;
    const list = await this.#deps.fs.open(this.path, "read").catch(withoutList);
    try {
      if (list !== undefined) await this.#readUpTo(await countOf(list), list, file);
    } finally {
      this.#isKeepingUp = false;
      await list?.close();
    }
  }

  /** These chunks equal the image, so the plan of a later cut need not compare them again. */
  foundEqual(chunks: Iterable<number>): void {
    for (const index of chunks) if (this.#ranges.get(index)?.isPlanned) this.#ranges.delete(index);
  }

  /** These chunks differ from the image. False unless the list has a write to each. */
  async explains(chunks: readonly number[], file: ListedFile): Promise<boolean> {
    const isListed = (index: number): boolean => this.#ranges.has(index);
    if (!chunks.every(isListed)) await this.#follow(file);
    if (this.isComplete && !chunks.every(isListed)) this.refute();
    return this.isComplete;
  }

  /** The last plan is in the image. */
  shipped(): void {
    this.foundEqual(this.#ranges.keys());
  }

  /** Does the list explain this time, which the file had while the library wrote nothing? */
  endsWith(modifiedNs: bigint): boolean {
    return modifiedNs === this.#timeNs;
  }

  /** Reads the list up to a moment during this call at which the file had the list's last time. */
  async #follow(file: ListedFile): Promise<void> {
    if (this.#isRefuted) return;
    const { fs, clock } = this.#deps;
    const list = await fs.open(this.path, "read").catch(withoutList);
    if (list === undefined) return this.#forget();
    try {
      const first = await stepsOf(list);
      const untilMs = clock.monotonicMs() + WRITE_MS_MAX;
      for (let before = first; ;) {
        const { modifiedNs } = await file.handle.stat();
        const steps = await stepsOf(list);
        await this.#readUpTo(Math.floor(steps / 2), list, file);
        // A write that began during this call has found the time of the one before it.
        if (!this.isComplete || this.#count > Math.ceil(first / 2)) return;
        if (steps === before && steps % 2 === 0)
          return this.endsWith(modifiedNs) ? undefined : this.refute();
        if (this.hasMasterEnded || clock.monotonicMs() > untilMs) return this.#forget();
        if (steps % 2 === 1) await clock.sleep(1);
        before = steps;
      }
    } finally {
      await list.close();
    }
  }

  async #readUpTo(count: number, list: FileHandle, file: ListedFile): Promise<void> {
    if (count === this.#count) return;
    if (count < this.#count) {
      this.#count = count;
      return this.#forget();
    }
    const from = count - this.#count < LIST_FORMAT.records ? this.#count : count - 1;
    const writes = await writesOf(list, from, count);
    // The library keeps writing while the ring is read.
    const hasOverflowed = (await countOf(list)) - this.#count >= LIST_FORMAT.records;
    const hasGap =
      hasOverflowed ||
      writes.some(({ beforeNs }, at) => beforeNs !== (writes[at - 1]?.afterNs ?? this.#timeNs));
    if (hasGap && !hasOverflowed && this.isComplete) return this.refute();
    // A mapped page that is dirty takes writes without a new time. After a sync none is.
    if (hasGap) await file.handle.sync("Data");
    for (const write of hasGap ? [{ start: 0, end: file.size }] : writes) this.#add(write, file);
    this.#count = count;
    this.#timeNs = writes.at(-1)?.afterNs;
    this.isComplete = !this.#isRefuted;
  }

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

  /** `directory`: undefined if the master runs without the library. */
  constructor(deps: WriteListDeps, directory: string | undefined) {
    this.#deps = deps;
    this.#directory = directory;
  }

  get({ path, stat }: ExtraFile): WriteList | undefined {
    const { list, bornNs } = this.#lists.get(path) ?? {};
    const isNewFile = bornNs !== undefined && stat.bornNs !== undefined && bornNs !== stat.bornNs;
    return list?.path === this.#pathOf(stat) && !isNewFile ? list : undefined;
  }

  /** Undefined if there is no room for another list. See `WriteList.create` for `equalsImage`. */
  async getOrCreate(file: ExtraFile, equalsImage = false): Promise<WriteList | undefined> {
    if (this.#directory === undefined) return undefined;
    const usedMs = this.#deps.clock.monotonicMs();
    let list = this.get(file);
    if (list === undefined && this.#makeRoom(file.path, usedMs)) {
      const { stat } = file;
      list = await this.#tidy()
        .then(() => WriteList.create(this.#deps, this.#pathOf(stat), { stat, equalsImage }))
        .catch(withoutList);
      this.#isTidy &&= list !== undefined;
    }
    const bornNs = file.stat.bornNs ?? this.#lists.get(file.path)?.bornNs;
    if (list !== undefined) this.#lists.set(file.path, { list, bornNs, usedMs });
    return list;
  }

  /** Removes the lists of all other files. */
  async keepOnly(listing: ExtraFileListing): Promise<void> {
    if (this.#lists.size === 0) return;
    const kept = new Set(listing.map((file) => this.get(file)));
    for (const [path, { list }] of this.#lists) {
      if (!kept.has(list)) this.#drop(path);
      if (!list.isRefuted || this.#removed.has(list)) continue;
      this.#removed.add(list);
      this.#isTidy = false;
    }
    await this.#tidy().catch(withoutList);
  }

  /** `truncate` and `O_TRUNC` move the time without a record. The file may get a new list. */
  shrank(file: ExtraFile): void {
    if (this.get(file)?.isRefuted === true) this.#drop(file.path);
  }

  masterEnded(hasEnded: boolean): void {
    for (const { list } of this.#lists.values()) list.hasMasterEnded = hasEnded;
  }

  /** The last plan is in the image, except for the files in `missed`. */
  shipped(missed: ReadonlySet<string>): void {
    for (const [path, { list }] of this.#lists) if (!missed.has(path)) list.shipped();
  }

  #makeRoom(path: string, nowMs: number): boolean {
    this.#drop(path);
    const used = this.#used();
    const idle = used.find(([, { usedMs }]) => nowMs - usedMs >= IDLE_MS);
    if (used.length >= LISTS_MAX && idle !== undefined) this.#drop(idle[0]);
    return used.length < LISTS_MAX || idle !== undefined;
  }

  #used(): [string, KnownList][] {
    return [...this.#lists].filter(([, { list }]) => !list.isRefuted);
  }

  #drop(path: string): void {
    if (this.#lists.delete(path)) this.#isTidy = false;
  }

  /** Also removes the lists of earlier epochs. */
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

  #pathOf({ device, inode }: FileStat): string {
    return `${this.#directory}/${device}-${inode}`;
  }
}

/** No barrier fails for a list. Without one the file is compared whole, or the status names it. */
function withoutList(error: unknown): undefined {
  if (error instanceof MetaMasterError) return undefined;
  throw error;
}

async function stepsOf(list: FileHandle): Promise<number> {
  const bytes = Buffer.alloc(LIST_FORMAT.headerBytes);
  await list.read(bytes, 0);
  return Number(BigInt.asUintN(52, bytes.readBigUInt64LE()));
}

/** The writes that have ended. */
async function countOf(list: FileHandle): Promise<number> {
  return Math.floor((await stepsOf(list)) / 2);
}

async function writesOf(list: FileHandle, from: number, to: number): Promise<Write[]> {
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
