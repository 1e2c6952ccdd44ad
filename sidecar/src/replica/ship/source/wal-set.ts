import { unreadableEnd } from "../../../rocksdb/record-reader.ts";
import type { Damage } from "../../disk/known-damage.ts";
import { explained, type MetaMasterError, hasCode } from "../../../base/errors.ts";
import { BufferPool } from "../../../base/buffer-pool.ts";
import { Mutex } from "../../../base/concurrency/mutex.ts";
import type { DirectoryEntry, FileSystem } from "../../../base/file-system.ts";
import { walNumberOf } from "../../../log/format/database-name.ts";
import type { ManifestState } from "../../../rocksdb/manifest-state.ts";
import type { ImagePath } from "../../../log/format/entry.ts";
import { parseFileName, walFileName } from "../../../rocksdb/file-names.ts";
import type { DatabaseLocation } from "../../disk/files/layout.ts";
import type { Listings } from "../../disk/files/listing.ts";
import type { ChangingFile, WalSizes } from "./cut.ts";
import type { Links } from "./links.ts";
import type { ShippedImage } from "./shipped-image.ts";
import { probeRecycled, WalCopy } from "./wal-copy.ts";
import { WalFile, type WalFileDeps } from "./wal-file.ts";

const COPY_BYTES = 256 * 1024;

export interface WalSetDeps extends WalFileDeps {
  readonly fs: FileSystem;
  readonly links: Links;
  readonly listings: Listings;
  readonly shipped: ShippedImage;
  /** The first segment of the WALs' image paths. */
  readonly root: string;
  /** WAL went that is in no entry: a checkpoint comes before more WAL. */
  readonly onGap: (message: string) => void;
  readonly onSeen: (bytes: number) => void;
  /** Bytes that were seen and need no shipping any more. */
  readonly onObsolete: (bytes: number) => void;
}

interface NamedWal {
  readonly name: string;
  readonly number: number;
}

/**
 * The WALs that one database still needs: found, retained by links or copies until they are
 * shipped, measured for a cut.
 */
export class WalSet {
  readonly #database: DatabaseLocation;
  readonly #deps: WalSetDeps;
  readonly #files = new Map<number, WalFile>();
  /** `WalFile.families` of the WALs from `#floor` on that have left `#files`. */
  readonly #formerFamilies = new Map<number, ReadonlySet<number> | undefined>();
  readonly #copies = new Map<number, WalCopy>();
  readonly #linked = new Set<number>();
  /**
   * Neither linked nor copied, and still too short to tell whether the master recycles it: nothing
   * of it counts yet.
   */
  readonly #tooShort = new Set<number>();
  readonly #copyBuffers = new BufferPool(COPY_BYTES);
  /** The last listing of the directory. */
  #listed:
    | { readonly entries: readonly DirectoryEntry[]; readonly wals: readonly NamedWal[] }
    | undefined;
  /** WALs below it are obsolete by the MANIFEST of the image. */
  #floor = 0;
  /** The newest WAL that had data, or that was the only one. 0: none. */
  #newest = 0;
  #newestAtCut = 0;
  #presentAtCut: readonly number[] = [];
  /** The image has all of the WALs up to this number. */
  #settledThrough = 0;
  /** A WAL that was shipped and is another file now, or a shorter one. */
  replaced: ImagePath | undefined;
  /** What the image has of WALs is another database's. */
  #replacing = false;
  /** Rounds and the retention of WALs work on the same files. */
  readonly #mutex = new Mutex();

  constructor(database: DatabaseLocation, deps: WalSetDeps) {
    this.#database = database;
    this.#deps = deps;
  }

  get directory(): string {
    return this.#database.walPath ?? this.#database.path;
  }

  /** Ascending by number. */
  get files(): readonly WalFile[] {
    return [...this.#files.values()].toSorted((left, right) => left.number - right.number);
  }

  get(number: number): WalFile | undefined {
    return this.#files.get(number);
  }

  /** The column families of all rows that the image has or will get of a WAL, if they are known. */
  familiesOf(number: number): ReadonlySet<number> | undefined {
    const file = this.#files.get(number);
    if (file === undefined) return this.#formerFamilies.get(number);
    return file.isChecked ? file.families : undefined;
  }

  imagePath(number: number): ImagePath {
    return `${this.#deps.root}/${walFileName(number)}`;
  }

  /**
   * A link or copy that an earlier run left: the only place where a WAL may still be that the
   * master has deleted since.
   */
  async adoptLeftover(name: string): Promise<void> {
    const parsed = parseFileName(name);
    const { links, fs, shipped } = this.#deps;
    const { name: database } = this.#database;
    const original = await fs.stat(`${this.directory}/${name}`);
    const left = await fs.stat(links.pathOf(database, name));
    if (parsed?.type !== "wal" || original !== undefined || left === undefined) {
      await links.drop(database, name);
      return;
    }
    if ((shipped.sizeOf(this.imagePath(parsed.number)) ?? 0) >= left.size)
      await links.drop(database, name);
    else {
      const file = this.#create(parsed.number, links.pathOf(database, name), left.inode);
      file.access = { permissions: left.permissions, owner: left.owner };
      file.gone = true;
      file.final = true;
    }
  }

  /**
   * The image has everything in the directory, and the master has not started yet. It writes to new
   * WALs only, so those that exist need not be read or retained. Returns the newest one's number.
   */
  async diskEqualsImage(): Promise<number> {
    for (const { number } of await this.#list())
      this.#settledThrough = Math.max(this.#settledThrough, number);
    return this.#settledThrough;
  }

  /** Measures for a cut, newest first; a final WAL keeps its size. */
  sizes(): Promise<WalSizes> {
    return this.#mutex.runExclusive(async () => {
      await this.#discover();
      this.#presentAtCut = this.#listed?.wals.map(({ number }) => number) ?? [];
      const sizes: { number: number; size: number }[] = [];
      for (const file of this.files.toReversed()) {
        if (!file.final) await this.#measure(file);
        sizes.unshift({ number: file.number, size: file.seen });
      }
      this.#newestAtCut = this.#newest;
      return sizes;
    });
  }

  /**
   * Are these still all WALs, with these sizes? Retains and reads nothing. False if that isn't
   * certain: the size of a recycled WAL says nothing.
   */
  async areUnchanged(sizes: WalSizes): Promise<boolean> {
    if (this.#copies.size > 0) return false;
    const present = (await this.#list()).filter(({ number }) => number >= this.#floor);
    if (present.length !== sizes.length) return false;
    // The master writes to the newest one.
    for (const { number, size } of sizes.toReversed()) {
      const stat = await this.#deps.fs.stat(`${this.directory}/${walFileName(number)}`);
      if (stat?.size !== size || stat.inode !== this.#files.get(number)?.inode) return false;
    }
    return true;
  }

  /** See `MasterFiles`. Undefined with a recycled WAL, because its size says nothing. */
  changingFiles(sizes: WalSizes): readonly ChangingFile[] | undefined {
    if (this.#copies.size > 0) return undefined;
    const { directory } = this;
    const wals = sizes.map(({ number }) => `${directory}/${walFileName(number)}`);
    return [
      { path: directory, onlyGrows: false },
      ...wals.map((path) => ({ path, onlyGrows: true })),
    ];
  }

  /** Another database is in the place of this one: nothing that was seen counts. */
  restart(): Promise<void> {
    return this.#mutex.runExclusive(async () => {
      for (const file of this.files) await this.#drop(file);
      this.#formerFamilies.clear();
      this.#floor = 0;
      this.#settledThrough = 0;
      this.#replacing = true;
      this.replaced = undefined;
      this.#newest = 0;
    });
  }

  /** The checkpoint that replaced the image's files is in the log. */
  restarted(): void {
    this.#replacing = false;
  }

  /** Finds and measures, reads nothing. Returns the bytes on the disk that were not read yet. */
  peek(): Promise<number> {
    return this.#mutex.runExclusive(async () => {
      await this.#discover();
      let unread = 0;
      for (const file of this.files) {
        if (!file.final) await this.#measure(file);
        unread += file.unread;
      }
      return unread;
    });
  }

  /** The master could delete such a WAL before it is shipped. */
  get linkError(): Error | undefined {
    return [...this.files].find(({ linkError, done }) => linkError && !done)?.linkError;
  }

  /** Damage that WAL can't be shipped past; the master's next flush makes the WAL obsolete. */
  problem(): MetaMasterError | undefined {
    for (const file of this.files) {
      if (file.problem !== undefined) return file.problem;
    }
    return undefined;
  }

  /** No barrier can cover a record that can't be read yet. */
  unreadableEnd(): Damage | undefined {
    for (const { file, cursor, final } of this.files) {
      const end = final ? undefined : unreadableEnd(cursor.state);
      if (end !== undefined) return { path: file, fault: `is damaged at ${end}` };
    }
    return undefined;
  }

  /**
   * A WAL that another program had removed at the last cut. RocksDB deletes none that is `needed`,
   * and none before it has begun a later one. The master may still write to it.
   */
  findRemoved(needed: number | undefined): number | undefined {
    const present = this.#presentAtCut;
    const newest = this.#newestAtCut;
    if (newest > 0 && present.every((number) => number < newest)) return newest;
    return needed === undefined || present.includes(needed) ? undefined : needed;
  }

  /** The MANIFEST of the image needs no WAL below `floor`. */
  dropBelow(floor: number): Promise<void> {
    return this.#mutex.runExclusive(async () => {
      this.#floor = Math.max(this.#floor, floor);
      for (const file of this.files) {
        if (file.number < this.#floor) await this.#drop(file);
      }
      for (const number of this.#formerFamilies.keys())
        if (number < this.#floor) this.#formerFamilies.delete(number);
    });
  }

  /** Removes links and copies of WALs that are shipped whole and final. */
  releaseShipped(): Promise<void> {
    return this.#mutex.runExclusive(async () => {
      for (const file of this.files) {
        if (!file.done) continue;
        await this.#release(file);
        if (file.gone) this.#forget(file);
      }
    });
  }

  /** Gives up the WALs that only our links retain, unless a group has begun that needs them. */
  dropUnshipped(isGroupOpen: () => boolean): Promise<void> {
    return this.#mutex.runExclusive(async () => {
      if (isGroupOpen()) return;
      const retained = this.files.filter((file) => file.gone && !file.done);
      if (retained.length === 0) return;
      // First, so that nothing is shipped across the gap while files go.
      this.#deps.onGap(
        `the limit wal.maxRetained is reached, ${retained.length} WALs were removed before they were shipped`,
      );
      for (const file of retained) await this.#drop(file);
    });
  }

  async close(): Promise<void> {
    for (const file of this.#files.values()) await file.close();
    for (const copy of this.#copies.values()) await copy.close();
  }

  async #discover(): Promise<void> {
    const present = new Set<number>();
    for (const { name, number } of await this.#list()) {
      if (number < this.#floor) continue;
      present.add(number);
      const known = this.#files.get(number);
      if (known === undefined) await this.#add(number, name);
      else if (this.#isRetained(known) || known.done) continue;
      else if (!(await this.#isEmptyAndLinked(known))) await this.#retain(known);
    }
    // RocksDB may create the next WAL in advance, and delete it unused.
    if (present.size === 1) this.#newest = Math.max(this.#newest, ...present);
    for (const file of this.files) {
      if (present.has(file.number) || file.gone) continue;
      const isLinked = this.#deps.links.has(this.#database.name, walFileName(file.number));
      const isLast = isLinked && Math.max(...present) < file.number;
      // The master may still write to it, and the link shows that.
      if (isLast) continue;
      file.gone = true;
      await this.#gone(file);
    }
  }

  /** Every cut needs them, and the directory may have thousands of old info logs. */
  async #list(): Promise<readonly NamedWal[]> {
    const entries = await this.#deps.listings.list(this.directory);
    if (this.#listed?.entries !== entries) {
      const wals = entries.flatMap(({ name }): NamedWal[] => {
        const parsed = parseFileName(name);
        return parsed?.type === "wal" ? [{ name, number: parsed.number }] : [];
      });
      this.#listed = { entries, wals };
    }
    return this.#listed.wals;
  }

  async #add(number: number, name: string): Promise<void> {
    const path = `${this.directory}/${name}`;
    const stat = await this.#deps.fs.stat(path);
    if (stat === undefined) {
      // The master flushed its rows before it deleted it. A start also deletes those of the image.
      if (number > this.#settledThrough)
        this.#deps.onGap(`WAL ${number} was deleted before it was read`);
      return;
    }
    const file = this.#create(number, path, stat.inode);
    if (number <= this.#settledThrough && stat.size === file.shipped) file.settle();
    else await this.#retain(file);
  }

  #create(number: number, path: string, inode: bigint): WalFile {
    const image = this.imagePath(number);
    const shipped = this.#replacing ? 0 : (this.#deps.shipped.sizeOf(image) ?? 0);
    const file = new WalFile({ number, file: image, path, inode, shipped }, this.#deps);
    this.#files.set(number, file);
    return file;
  }

  #isRetained(file: WalFile): boolean {
    return this.#copies.has(file.number) || this.#linked.has(file.number);
  }

  /** Whether `#retain` would find nothing new. An idle database's WAL stays empty for good. */
  async #isEmptyAndLinked(file: WalFile): Promise<boolean> {
    const { fs, links } = this.#deps;
    const name = walFileName(file.number);
    if (file.linkError !== undefined || !links.has(this.#database.name, name)) return false;
    const stat = await fs.stat(`${this.directory}/${name}`);
    return stat?.size === 0 && stat.inode === file.inode && stat.links > 1;
  }

  /**
   * By a link, or by a copy if the master recycles its WALs. An empty file does not tell yet: it is
   * linked, and probed again in the next round.
   */
  async #retain(file: WalFile): Promise<void> {
    const { links, fs } = this.#deps;
    const original = `${this.directory}/${walFileName(file.number)}`;
    const folder = this.#database.name;
    const name = walFileName(file.number);
    let recycled: boolean | undefined = true;
    this.#tooShort.delete(file.number);
    try {
      recycled = await probeRecycled(fs, original);
      const path = await links.make(folder, name, original);
      if (recycled === true) {
        await links.drop(folder, name);
        const copy = new WalCopy(fs, { number: file.number, original, copy: path });
        await this.#advance(copy).catch((error: unknown) =>
          copy.close().then(() => Promise.reject(error)),
        );
        this.#copies.set(file.number, copy);
        links.adopt(folder, name);
      } else if (recycled === false) this.#linked.add(file.number);
      file.copyProblem = this.#copies.get(file.number)?.problem();
      file.moveTo(path);
      file.linkError = undefined;
    } catch (error) {
      file.linkError = undefined;
      if (hasCode(error, "FileNotFound")) return;
      if (!hasCode(error, "DiskFull") && !hasCode(error, "FileSystemFailure")) throw error;
      // The size of a recycled WAL says nothing, and its bytes may be written over while they are
      // read: without a copy nothing of it counts. Before the probe has answered it may be one.
      file.copyProblem = recycled === true ? error : undefined;
      if (recycled === undefined) this.#tooShort.add(file.number);
      file.linkError = explained(`${original} can't be linked, retrying`, error);
    }
  }

  /**
   * Asks for the master's own name of the file: under ours it would be found even if the master has
   * another one there by now.
   */
  async #measure(file: WalFile): Promise<void> {
    const { fs } = this.#deps;
    const original = await fs.stat(`${this.directory}/${walFileName(file.number)}`);
    const copy = this.#copies.get(file.number);
    if (original !== undefined && original.inode !== file.inode) {
      this.replaced = file.file;
      return;
    }
    if (original !== undefined)
      file.access = { permissions: original.permissions, owner: original.owner };
    if (copy === undefined) {
      if (file.copyProblem !== undefined || this.#tooShort.has(file.number)) return;
      const stat = original ?? (await fs.stat(file.path));
      if (stat !== undefined) this.#see(file, stat.size);
    } else {
      await this.#advance(copy);
      file.copyProblem = copy.problem();
      this.#see(file, copy.size);
    }
  }

  #see(file: WalFile, size: number): void {
    if (size < file.shipped) this.replaced = file.file;
    if (size <= file.seen) return;
    this.#deps.onSeen(size - file.seen);
    file.seen = size;
    this.#newest = Math.max(this.#newest, file.number);
  }

  /**
   * Gone from the directory: with a link or copy nothing is lost; else it may be in the archive.
   */
  async #gone(file: WalFile): Promise<void> {
    const { fs } = this.#deps;
    const name = walFileName(file.number);
    if ((await fs.stat(file.path)) === undefined || file.path === `${this.directory}/${name}`) {
      const archived = `${this.directory}/archive/${name}`;
      const stat = await fs.stat(archived);
      if (stat?.inode === file.inode) {
        file.moveTo(archived);
        // Nothing is written to it there: it needs no copy.
        file.copyProblem = undefined;
        this.#tooShort.delete(file.number);
      } else {
        if (!file.done) this.#deps.onGap(`WAL ${file.number} was deleted before it was shipped`);
        await this.#drop(file);
        return;
      }
    }
    await this.#measure(file);
    file.final = true;
  }

  async #release(file: WalFile): Promise<void> {
    await file.close();
    const copy = this.#copies.get(file.number);
    this.#copies.delete(file.number);
    this.#linked.delete(file.number);
    this.#tooShort.delete(file.number);
    await copy?.close();
    await this.#deps.links.drop(this.#database.name, walFileName(file.number));
  }

  #forget({ number, families }: WalFile): void {
    this.#files.delete(number);
    this.#formerFamilies.set(number, families);
  }

  async #drop(file: WalFile): Promise<void> {
    this.#forget(file);
    this.#deps.onObsolete(Math.max(0, file.seen - file.durable));
    await this.#release(file);
  }

  async #advance(copy: WalCopy): Promise<void> {
    const { bytes, release } = this.#copyBuffers.take(COPY_BYTES);
    try {
      await copy.advance(bytes);
    } finally {
      release();
    }
  }
}

interface DatabaseWals {
  readonly manifest: { readonly state: ManifestState };
  readonly wals: WalSet;
  readonly minimumWal: number;
}

/**
 * A later minimum WAL for a database without two-phase commit, or undefined if the minimum holds no
 * deleted WAL in the image.
 *
 * RocksDB advances the log number of an empty column family only in memory (db/db_impl/
 * db_impl_write.cc, SwitchMemtable). So only the column families with rows in a WAL show that it is
 * flushed. If they are unknown, all must have passed it.
 *
 * `files`: the database's in the image. `passedBelow`: see `ShippedDatabase`.
 */
export function findFlushedBelow(
  { manifest: { state }, wals, minimumWal }: DatabaseWals,
  files: Iterable<ImagePath>,
  passedBelow: number,
): number | undefined {
  const shipped = [...files].flatMap((file) =>
    file.endsWith(".log") ? (walNumberOf(file) ?? []) : [],
  );
  const next = passedBelow === Infinity ? 0 : passedBelow;
  const coming = wals.files.map(({ number }) => number).filter((number) => number >= next);
  const isGone = (number: number): boolean => wals.get(number)?.gone ?? true;
  const first = Math.max(minimumWal, state.oldestWalToReplay());
  const hasGap = shipped.some((number) => number > minimumWal && number < first && isGone(number));
  let flushedBelow = hasGap ? first : undefined;
  for (const number of [...shipped, ...coming].toSorted((left, right) => left - right)) {
    if (number < first) continue;
    const families = wals.familiesOf(number);
    if (families === undefined || !state.hasFlushed(number, families)) break;
    if (isGone(number)) flushedBelow = number + 1;
  }
  return flushedBelow;
}
