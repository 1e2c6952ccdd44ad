import { inSlices } from "../../../base/concurrency/slices.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import type { DirectoryEntry, FileStat, FileSystem } from "../../../base/file-system.ts";
import { excludedBy } from "../../../base/glob.ts";
import { DATABASE_NAME_BYTES_MAX, databaseName } from "../../../log/format/database-name.ts";
import { imagePathFault } from "../../../log/format/image-path.ts";
import { newestOptions, parseFileName } from "../../../rocksdb/file-names.ts";
import { CrashDumps } from "./crash-dumps.ts";
import { EXTRA_FILES, type ExtraFile, type ExtraFileListing } from "./extra-files.ts";
import { findWals, looksLikeDatabase, type FindDatabaseDeps } from "./find-database.ts";
import { below, locationOf, type DatabaseLocation, type Layout } from "./layout.ts";
import type { Listings } from "./listing.ts";
import {
  isLogged,
  UnreadableFiles,
  type LoggedFiles,
  type UnreadableFile,
} from "./unreadable-files.ts";

const EXTRA_FILES_MAX = 100_000;

/** Something that is neither excluded nor replicated. */
interface SkippedFile {
  /** Relative to the data directory. */
  readonly path: string;
  /** A symbolic link, a name that an image can't have, or a file that this process may not read. */
  readonly reason: "Link" | "Name" | "Unreadable";
}

/** Everything in a data directory. */
export interface DataListing {
  readonly extraFiles: ExtraFileListing;
  /** The crash dumps that are not replicated, relative to the data directory. */
  readonly crashDumps: readonly string[];
  /** The databases that were not known before. */
  readonly found: readonly DatabaseLocation[];
  readonly skipped: readonly SkippedFile[];
  /** `WalElsewhere` for a database whose writes no barrier can cover. */
  readonly problem: MetaMasterError | undefined;
}

/** What RocksDB keeps in a directory. */
type Use = "database" | "wals" | "archive";

/** What the entries of a directory mean. */
interface Sorted {
  readonly use: Use | undefined;
  /** It may be a database that is not known yet. */
  isCandidate: boolean;
  /** Relative paths of the extra files and directories. */
  readonly paths: readonly string[];
  readonly skipped: readonly SkippedFile[];
}

/** What the caller of `DataDirectory.list` knows about the master. */
export interface ListOptions {
  /** Whether a process holds this LOCK file. By default none does. */
  readonly isLocked?: (path: string) => boolean;
  /** Decides whether a new database counts as one. Otherwise its files are listed as extra files. */
  readonly admit?: (database: DatabaseLocation) => Promise<boolean>;
}

interface Walk extends Required<ListOptions> {
  /** By absolute path. */
  readonly uses: ReadonlyMap<string, Use>;
  readonly hasKnown: boolean;
  readonly extraFiles: ExtraFile[];
  readonly crashDumps: string[];
  readonly found: DatabaseLocation[];
  readonly skipped: SkippedFile[];
  readonly unreadable: UnreadableFile[];
  problem: MetaMasterError | undefined;
}

/**
 * Decides what each file in the data directory is: a database's, an extra file, or not replicated.
 * See docs/decisions/0030-everything-is-replicated.md.
 */
export class DataDirectory {
  readonly #deps: FindDatabaseDeps;
  readonly #listings: Listings;
  readonly #unreadable: UnreadableFiles;
  readonly #crashDumps: CrashDumps;
  readonly #imageFiles: LoggedFiles;
  /** A database's directory may have thousands of entries, and rarely changes. */
  readonly #sorted = new WeakMap<readonly DirectoryEntry[], Sorted>();

  /** `imageFiles` are the files that the log has, by image path. The map may change later. */
  constructor(
    fs: FileSystem,
    listings: Listings,
    { dataDirectory, exclude }: Layout,
    imageFiles: LoggedFiles = new Map(),
  ) {
    this.#deps = { fs, dataDirectory, isExcluded: excludedBy(exclude) };
    this.#listings = listings;
    this.#unreadable = new UnreadableFiles(fs);
    this.#crashDumps = new CrashDumps(fs);
    this.#imageFiles = imageFiles;
  }

  /**
   * The files of `known` databases are never extra files, whatever is left of them. Next to those,
   * a database counts only once a process holds its LOCK: a person's copy may be incomplete. Throws
   * `CrossDevice`, `FileDenied`, `ExtraFilesTooMany` and `DatabasePathTooLong` (invalid).
   */
  async list(
    known: readonly DatabaseLocation[],
    { isLocked = () => false, admit = async () => true }: ListOptions = {},
  ): Promise<DataListing> {
    const { fs, dataDirectory } = this.#deps;
    const found: DatabaseLocation[] = [];
    for (;;) {
      const uses = usesOf([...known, ...found]);
      const walk: Walk = {
        uses,
        hasKnown: known.length > 0,
        isLocked,
        admit,
        unreadable: [],
        extraFiles: [],
        crashDumps: [],
        found: [],
        skipped: [],
        problem: undefined,
      };
      const stat = await fs.stat(dataDirectory);
      if (stat?.kind === "directory")
        await this.#walk({ path: "", local: dataDirectory, stat }, walk);
      // The WAL directory of a new database may have been visited before it.
      found.push(...walk.found);
      if (walk.found.length > 0) continue;
      const { extraFiles, crashDumps, skipped, unreadable, problem } = walk;
      if (unreadable.length > 0) {
        await this.#unreadable.checkNoDatabase(unreadable, [...known, ...found]);
        for (const { path } of unreadable) skipped.push({ path, reason: "Unreadable" });
      }
      extraFiles.sort((left, right) => (left.path < right.path ? -1 : 1));
      // An image without files means that no master has written anything.
      const isEmpty = extraFiles.length === 1 && uses.size === 0;
      return { extraFiles: isEmpty ? [] : extraFiles, crashDumps, found, skipped, problem };
    }
  }

  async #walk(directory: ExtraFile, walk: Walk): Promise<void> {
    const { fs, dataDirectory } = this.#deps;
    add(directory, walk);
    const entries = await this.#listings.list(directory.local, directory.stat);
    const use = walk.uses.get(directory.local);
    let sorted = this.#sorted.get(entries);
    if (sorted === undefined || sorted.use !== use) {
      sorted = await this.#sort(directory.path, entries, use);
      this.#sorted.set(entries, sorted);
    }
    // RocksDB changes the directory whenever it opens a database.
    sorted.isCandidate &&= !walk.hasKnown || (await this.#isOpen(directory.local, walk));
    if (sorted.isCandidate) await this.#findDatabase(directory.path, entries, walk);
    walk.skipped.push(...sorted.skipped);
    for (const path of sorted.paths) {
      const local = below(dataDirectory, path);
      const stat = await fs.stat(local);
      if (stat?.kind !== "file" && stat?.kind !== "directory") continue;
      const file = { path, local, stat };
      const mayBeUnreadable = !this.#unreadable.isKnownReadable(stat);
      if (mayBeUnreadable && (await this.#skipIfUnreadable(file, walk))) continue;
      if (await this.#isEmptyLock(local, stat)) continue;

      if (stat.kind === "directory") {
        checkDevice(local, stat, directory.stat);
        await this.#walk(file, walk);
        continue;
      }
      // A file that the log has stays replicated, so that no member removes it or misses a change.
      const isNew = !isLogged(file, this.#imageFiles);
      if (isNew && (await this.#crashDumps.isDump(local, stat))) walk.crashDumps.push(path);
      else add(file, walk);
    }
  }

  /** Returns true if the walk leaves this file or directory out. */
  async #skipIfUnreadable(file: ExtraFile, walk: Walk): Promise<boolean> {
    const unreadable = await this.#unreadable.try(file);
    if (unreadable === undefined || isLogged(file, this.#imageFiles)) return false;
    walk.unreadable.push(unreadable);
    return true;
  }

  /** In a pod it is a directory on a standby. */
  async #isEmptyLock(local: string, stat: FileStat): Promise<boolean> {
    if (!local.endsWith("/LOCK")) return false;
    return (
      (stat.kind === "file" ? stat.size : (await this.#listings.list(local, stat)).length) === 0
    );
  }

  async #sort(
    directory: string,
    entries: readonly DirectoryEntry[],
    use: Use | undefined,
  ): Promise<Sorted> {
    // Another program may have a journal named LOG.
    const hasLock = entries.some(({ name }) => name === "LOCK");
    const isRocksDb = hasLock && entries.some(({ name }) => /^(IDENTITY|MANIFEST-\d+)$/.test(name));
    const paths: string[] = [];
    const skipped: SkippedFile[] = [];
    await inSlices(entries, (slice) => {
      for (const { name, kind } of slice) {
        const path = directory === "" ? name : `${directory}/${name}`;
        if (kind === "other") continue;
        if (kind !== "directory" && (isRocksDbs(name, use) || (isRocksDb && isLeftover(name))))
          continue;
        if (this.#deps.isExcluded(path)) continue;
        // Node.js puts U+FFFD in the place of bytes that are not UTF-8.
        if (name.includes("\uFFFD") || imagePathFault(`${EXTRA_FILES}/${path}`) !== undefined)
          skipped.push({ path, reason: "Name" });
        else if (kind === "link") skipped.push({ path, reason: "Link" });
        else paths.push(path);
      }
    });
    return { use, isCandidate: use !== "database" && looksLikeDatabase(entries), paths, skipped };
  }

  async #findDatabase(path: string, entries: readonly DirectoryEntry[], walk: Walk): Promise<void> {
    const { dataDirectory } = this.#deps;
    if (await this.#isOpening(below(dataDirectory, path), entries, walk)) return;
    const wals = await findWals(this.#deps, path, entries);
    if (wals === undefined) return;
    if ("elsewhere" in wals) {
      if (entries.some(({ name }) => name === "LOCK"))
        walk.problem ??= walElsewhere(below(dataDirectory, path), wals.elsewhere);
      return;
    }
    for (const each of [path, wals.walPath]) checkLength(each);
    // OPTIONS of a copy name the original's directory, and its WALs.
    const isTaken = (local: string): boolean =>
      walk.uses.has(local) || walk.found.some(({ walPath }) => walPath === local);
    const location = locationOf(dataDirectory, path, wals.walPath);
    const { walPath } = location;
    if (walPath !== undefined && (isTaken(walPath) || (await this.#isDatabase(walPath)))) return;
    if (await walk.admit(location)) walk.found.push(location);
  }

  /** A copy made of hard links has the LOCK of its original. */
  async #isOpen(local: string, { uses, isLocked }: Walk): Promise<boolean> {
    const { fs } = this.#deps;
    if (!isLocked(`${local}/LOCK`)) return false;
    const lock = await fs.stat(`${local}/LOCK`);
    for (const [other, use] of (lock?.links ?? 1) > 1 ? uses : []) {
      if (use === "database" && (await fs.stat(`${other}/LOCK`))?.inode === lock?.inode)
        return false;
    }
    return true;
  }

  /** The master opens a copy for the first time, and its OPTIONS are still the original's. */
  async #isOpening(
    local: string,
    entries: readonly DirectoryEntry[],
    walk: Walk,
  ): Promise<boolean> {
    const { fs } = this.#deps;
    const name = newestOptions(entries);
    const options = name === undefined ? undefined : await fs.stat(`${local}/${name}`);
    const lock = options && (await fs.stat(`${local}/LOCK`));
    const isNewer = lock !== undefined && lock.modifiedNs > (options?.modifiedNs ?? 0n);
    return isNewer && walk.isLocked(`${local}/LOCK`);
  }

  async #isDatabase(local: string): Promise<boolean> {
    return looksLikeDatabase(await this.#listings.list(local));
  }
}

/**
 * Whether the name is one of RocksDB's files that are in no image: the lock, text logs, and
 * unfinished files.
 */
export function isLeftover(name: string): boolean {
  const type = parseFileName(name)?.type;
  return type === "lock" || type === "infoLog" || type === "temporary";
}

function isRocksDbs(name: string, use: Use | undefined): boolean {
  if (use === undefined) return false;
  const type = parseFileName(name)?.type;
  return use === "database" ? type !== undefined : type === "wal";
}

function usesOf(databases: readonly DatabaseLocation[]): Map<string, Use> {
  const uses = new Map<string, Use>();
  for (const { path, walPath = path } of databases) {
    if (!uses.has(`${walPath}/archive`)) uses.set(`${walPath}/archive`, "archive");
    if (!uses.has(walPath)) uses.set(walPath, "wals");
    uses.set(path, "database");
  }
  return uses;
}

function add(extraFile: ExtraFile, { extraFiles }: Walk): void {
  if (extraFiles.push(extraFile) <= EXTRA_FILES_MAX) return;
  throw new MetaMasterError(
    "ExtraFilesTooMany",
    `The data directory has more than ${EXTRA_FILES_MAX} files outside of databases, such as ${extraFile.path}.`,
    { details: { path: extraFile.path } },
  );
}

function checkDevice(path: string, stat: FileStat, parent: FileStat): void {
  if (stat.device === parent.device) return;
  throw new MetaMasterError(
    "CrossDevice",
    `${path} is on another file system than the data directory, so it can't be replicated.`,
    { details: { path } },
  );
}

function checkLength(path: string): void {
  if (Buffer.byteLength(databaseName(path)) <= DATABASE_NAME_BYTES_MAX) return;
  throw new MetaMasterError(
    "DatabasePathTooLong",
    `The path of the database directory ${path} is longer than ${DATABASE_NAME_BYTES_MAX} bytes.`,
    { details: { path } },
  );
}

function walElsewhere(path: string, directory: string): MetaMasterError {
  return new MetaMasterError(
    "WalElsewhere",
    `The database in ${path} has its WALs in ${directory}, which is not replicated.`,
    { details: { path, directory } },
  );
}
