import { basename, dirname } from "node:path";
import { inSlices } from "../../../base/concurrency/slices.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import type { DirectoryEntry, FileStat, FileSystem } from "../../../base/file-system.ts";
import { excludedBy } from "../../../base/glob.ts";
import { DATABASE_NAME_BYTES_MAX, databaseName } from "../../../log/format/database-name.ts";
import { replicatedPathFault } from "../../../log/format/replicated-path.ts";
import { newestOptions, parseFileName } from "../../../rocksdb/file-names.ts";
import { CrashDumps } from "./crash-dumps.ts";
import { EXTRA_FILES, type ExtraFile, type ExtraFileListing } from "./extra-files.ts";
import { findWalDirectory, looksLikeDatabase, type FindDatabaseDeps } from "./find-database.ts";
import { below, locationOf, type DatabaseLocation, type Layout } from "./layout.ts";
import type { Listings } from "./listing.ts";
import { refusePebbleByNames, refusePebbleByOptions } from "./pebble.ts";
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
  /** A symbolic link, a name that a file set can't have, or a file that this process may not read. */
  readonly reason: "Link" | "Name" | "Unreadable";
}

/** Everything in a data directory. */
export interface DataListing {
  readonly extraFiles: ExtraFileListing;
  /** The crash dumps that are not replicated. */
  readonly crashDumps: readonly ExtraFile[];
  /** The databases that were not known before. */
  readonly found: readonly DatabaseLocation[];
  readonly skipped: readonly SkippedFile[];
  /** `WalElsewhere` for a database whose writes no barrier can cover. */
  readonly problem: MetaMasterError | undefined;
}

/** What RocksDB keeps in a directory. */
type DirectoryUse = "database" | "wals" | "archive";

/** The entries of one directory, classified by their names and types. */
interface ClassifiedEntries {
  readonly use: DirectoryUse | undefined;
  /** The directory may be a database that is not known yet. */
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
  /** Called for a new database that no process has open, whenever its directory has changed. */
  readonly onClosed?: (database: DatabaseLocation) => Promise<void>;
  /** Accepts other file systems below the directory, for data that will be copied to one volume. */
  readonly mayCrossDevices?: boolean;
  /**
   * The log may have the databases that are not `known`. They are then not refused for an OPTIONS
   * file of Pebble, because what a cluster has stored must stay usable.
   */
  readonly mayBeStored?: boolean;
  /** Called for each file or directory that may be an extra file. It may throw to stop the scan. */
  readonly onFile?: () => void;
}

/** The inputs and the collected results of one pass over the data directory. */
interface Walk extends Required<ListOptions> {
  /** What RocksDB keeps in each directory of the databases so far, by absolute path. */
  readonly uses: ReadonlyMap<string, DirectoryUse>;
  /** The caller already knows at least one database. */
  readonly hasKnown: boolean;
  readonly extraFiles: ExtraFile[];
  readonly crashDumps: ExtraFile[];
  readonly found: DatabaseLocation[];
  readonly skipped: SkippedFile[];
  readonly unreadable: UnreadableFile[];
  problem: MetaMasterError | undefined;
}

/**
 * Decides what each file in the data directory is: a database's, an extra file, or not replicated.
 * Everything is replicated unless a rule excludes it, because users who list their files overlook
 * some. In doubt a file is an extra file, which costs more but is always correct.
 */
export class DataDirectory {
  readonly #deps: FindDatabaseDeps;
  readonly #listings: Listings;
  readonly #unreadable: UnreadableFiles;
  readonly #crashDumps: CrashDumps;
  readonly #replicatedFiles: LoggedFiles;
  /**
   * The cached classification of each listing, because a database's directory may have thousands of
   * entries, and rarely changes.
   */
  readonly #classified = new WeakMap<readonly DirectoryEntry[], ClassifiedEntries>();

  /**
   * `replicatedFiles` are the files that the log has, by replicated path. The map may change later.
   */
  constructor(
    fs: FileSystem,
    listings: Listings,
    { dataDirectory, exclude }: Layout,
    replicatedFiles: LoggedFiles = new Map(),
  ) {
    this.#deps = { fs, dataDirectory, isExcluded: excludedBy(exclude) };
    this.#listings = listings;
    this.#unreadable = new UnreadableFiles(fs);
    this.#crashDumps = new CrashDumps(fs);
    this.#replicatedFiles = replicatedFiles;
  }

  /**
   * Scans the data directory, and returns its extra files, its new databases, and what is not
   * replicated.
   *
   * The files of `known` databases are never extra files, even if such a database is incomplete. If
   * any database is known, a new one counts only once a process holds its LOCK, because a person's
   * copy may be incomplete. Throws `CrossDevice`, `FileDenied`, `ExtraFilesTooMany`,
   * `DatabasePathTooLong` and `PebbleUnsupported` (invalid).
   */
  async list(
    known: readonly DatabaseLocation[],
    {
      isLocked = () => false,
      admit = async () => true,
      onClosed = async () => undefined,
      mayCrossDevices = false,
      mayBeStored = false,
      onFile = () => undefined,
    }: ListOptions = {},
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
        onClosed,
        mayCrossDevices,
        mayBeStored,
        onFile,
        unreadable: [],
        extraFiles: [],
        crashDumps: [],
        found: [],
        skipped: [],
        problem: undefined,
      };
      const stat = await fs.stat(dataDirectory);
      if (stat?.kind === "directory") {
        await this.#walk({ path: "", local: dataDirectory, stat }, walk);
      }

      // Scan again after finding a database, because its WAL directory may have been visited before
      // it.
      found.push(...walk.found);
      if (walk.found.length > 0) continue;

      const { extraFiles, crashDumps, skipped, unreadable, problem } = walk;
      if (unreadable.length > 0) {
        await this.#unreadable.checkNoDatabase(unreadable, [...known, ...found]);
        for (const { path } of unreadable) skipped.push({ path, reason: "Unreadable" });
      }
      extraFiles.sort((left, right) => (left.path < right.path ? -1 : 1));
      // Don't list an empty data directory itself, because a file set without files means that no
      // master has written anything.
      const isEmpty = extraFiles.length === 1 && uses.size === 0;
      return { extraFiles: isEmpty ? [] : extraFiles, crashDumps, found, skipped, problem };
    }
  }

  /**
   * Scans a directory recursively, and adds it and everything that it finds to the lists in `walk`.
   */
  async #walk(directory: ExtraFile, walk: Walk): Promise<void> {
    const { fs, dataDirectory } = this.#deps;
    addExtraFile(directory, walk);
    const entries = await this.#listings.list(directory.local, directory.stat);
    const use = walk.uses.get(directory.local);
    let sorted = this.#classified.get(entries);
    if (sorted === undefined || sorted.use !== use) {
      refusePebbleByNames(directory.local, entries);
      sorted = await this.#classify(directory.path, entries, use);
      this.#classified.set(entries, sorted);
    }

    // A negative result can stay cached, because RocksDB changes the directory whenever it opens a
    // database.
    if (sorted.isCandidate && walk.hasKnown && !(await this.#isOpen(directory.local, walk))) {
      await walk.onClosed(locationOf(dataDirectory, directory.path));
      sorted.isCandidate = false;
    }
    if (sorted.isCandidate) await this.#findDatabase(directory.path, entries, walk);

    walk.skipped.push(...sorted.skipped);
    for (const path of sorted.paths) {
      walk.onFile();
      const local = below(dataDirectory, path);
      const stat = await fs.stat(local);
      if (stat?.kind !== "file" && stat?.kind !== "directory") continue;
      const file = { path, local, stat };
      const mayBeUnreadable = !this.#unreadable.isKnownReadable(stat);
      if (mayBeUnreadable && (await this.#skipIfUnreadable(file, walk))) continue;
      if (await this.#isEmptyLock(local, stat)) continue;

      if (stat.kind === "directory") {
        if (!walk.mayCrossDevices) checkDevice(local, stat, directory.stat);
        await this.#walk(file, walk);
        continue;
      }
      // A file that the log has stays replicated, so that no member removes it or misses a change.
      const isNew = !isLogged(file, this.#replicatedFiles);
      if (isNew && (await this.#crashDumps.isDump(local, stat))) walk.crashDumps.push(file);
      else addExtraFile(file, walk);
    }
  }

  /**
   * Adds a file or directory to `walk.unreadable` if this process may not read it and the log
   * doesn't have it. Returns true in that case, so that the caller leaves it out.
   */
  async #skipIfUnreadable(file: ExtraFile, walk: Walk): Promise<boolean> {
    const unreadable = await this.#unreadable.tryToRead(file);
    if (unreadable === undefined || isLogged(file, this.#replicatedFiles)) return false;
    walk.unreadable.push(unreadable);
    return true;
  }

  /**
   * Returns whether this is an empty file or directory named LOCK. In a pod, a standby's LOCK is a
   * directory.
   */
  async #isEmptyLock(local: string, stat: FileStat): Promise<boolean> {
    if (!local.endsWith("/LOCK")) return false;
    if (stat.kind === "file") return stat.size === 0;
    return (await this.#listings.list(local, stat)).length === 0;
  }

  /**
   * Classifies a directory's entries into extra files and skipped ones, and says whether the
   * directory may be a new database. Leaves out RocksDB's files, excluded files, sockets, pipes and
   * devices.
   */
  async #classify(
    directory: string,
    entries: readonly DirectoryEntry[],
    use: DirectoryUse | undefined,
  ): Promise<ClassifiedEntries> {
    // Names such as LOG are left out only in RocksDB's directories, because another program may
    // have a journal of that name.
    const hasLock = entries.some(({ name }) => name === "LOCK");
    const isRocksDb = hasLock && entries.some(({ name }) => /^(IDENTITY|MANIFEST-\d+)$/.test(name));

    const paths: string[] = [];
    const skipped: SkippedFile[] = [];
    await inSlices(entries, (slice) => {
      for (const { name, kind } of slice) {
        const path = directory === "" ? name : `${directory}/${name}`;
        if (kind === "other") continue;
        if (
          kind !== "directory" &&
          (belongsToRocksDb(name, use) || (isRocksDb && isLeftover(name)))
        ) {
          continue;
        }
        if (this.#deps.isExcluded(path)) continue;
        // Node.js puts U+FFFD in the place of bytes that are not UTF-8.
        if (
          name.includes("\uFFFD") ||
          replicatedPathFault(`${EXTRA_FILES}/${path}`) !== undefined
        ) {
          skipped.push({ path, reason: "Name" });
        } else if (kind === "link") {
          skipped.push({ path, reason: "Link" });
        } else {
          paths.push(path);
        }
      }
    });
    return { use, isCandidate: use !== "database" && looksLikeDatabase(entries), paths, skipped };
  }

  /**
   * Adds the database in `path` to `walk.found`, if its WAL directory is known and its own, and
   * `walk.admit` accepts it. Sets `walk.problem` instead if it has a LOCK and its WALs are not
   * replicated. Throws `DatabasePathTooLong` and `PebbleUnsupported`.
   */
  async #findDatabase(path: string, entries: readonly DirectoryEntry[], walk: Walk): Promise<void> {
    const { fs, dataDirectory } = this.#deps;
    if (await this.#isOpening(below(dataDirectory, path), entries, walk)) return;
    const wals = await findWalDirectory(this.#deps, path, entries);
    if (wals === undefined) return;
    if ("elsewhere" in wals) {
      if (entries.some(({ name }) => name === "LOCK")) {
        walk.problem ??= walElsewhere(below(dataDirectory, path), wals.elsewhere);
      }
      return;
    }
    for (const each of [path, wals.walPath]) checkLength(each);
    if (!walk.mayBeStored) await refusePebbleByOptions(fs, below(dataDirectory, path), entries);

    // A copy's OPTIONS still point to the original's WAL directory, which the copy must not take.
    const isTaken = (local: string): boolean =>
      walk.uses.has(local) || walk.found.some(({ walPath }) => walPath === local);
    const location = locationOf(dataDirectory, path, wals.walPath);
    const { walPath } = location;
    if (walPath !== undefined && (isTaken(walPath) || (await this.#isDatabase(walPath)))) return;
    if (await walk.admit(location)) walk.found.push(location);
  }

  /**
   * Returns whether a process holds the LOCK in this directory. False if that file is also the LOCK
   * of a known database, as in a copy that is made of hard links.
   */
  async #isOpen(local: string, { uses, isLocked }: Walk): Promise<boolean> {
    const { fs } = this.#deps;
    if (!isLocked(`${local}/LOCK`)) return false;
    const lock = await fs.stat(`${local}/LOCK`);
    if (lock === undefined || lock.links <= 1) return true;

    for (const [other, use] of uses) {
      if (use === "database" && (await fs.stat(`${other}/LOCK`))?.inode === lock.inode) {
        return false;
      }
    }
    return true;
  }

  /**
   * Returns whether the master is still opening this database: its LOCK is held, and is newer than
   * its OPTIONS. When a copy is opened for the first time, these OPTIONS are still the original's.
   */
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

  /** Returns whether the file names in a directory are those of a database. */
  async #isDatabase(local: string): Promise<boolean> {
    return looksLikeDatabase(await this.#listings.list(local));
  }
}

/**
 * Returns whether the name is that of a RocksDB file that is never replicated: the lock, a text
 * log, or a temporary file.
 */
export function isLeftover(name: string): boolean {
  const type = parseFileName(name)?.type;
  return type === "lock" || type === "infoLog" || type === "temporary";
}

/**
 * Returns whether a file belongs to RocksDB: any of RocksDB's names in a database's directory, or a
 * WAL in a WAL or archive directory.
 */
function belongsToRocksDb(name: string, use: DirectoryUse | undefined): boolean {
  if (use === undefined) return false;
  const type = parseFileName(name)?.type;
  return use === "database" ? type !== undefined : type === "wal";
}

/** Returns whether the file at this absolute path is one of RocksDB's in one of these databases. */
export function belongsToDatabase(local: string, databases: readonly DatabaseLocation[]): boolean {
  return belongsToRocksDb(basename(local), usesOf(databases).get(dirname(local)));
}

/** Maps the main, WAL and archive directories of the databases to what RocksDB keeps there. */
function usesOf(databases: readonly DatabaseLocation[]): Map<string, DirectoryUse> {
  const uses = new Map<string, DirectoryUse>();
  for (const { path, walPath = path } of databases) {
    if (!uses.has(`${walPath}/archive`)) uses.set(`${walPath}/archive`, "archive");
    if (!uses.has(walPath)) uses.set(walPath, "wals");
    uses.set(path, "database");
  }
  return uses;
}

/**
 * Appends a file to the walk's extra files. Throws `ExtraFilesTooMany` beyond `EXTRA_FILES_MAX`.
 */
function addExtraFile(extraFile: ExtraFile, { extraFiles }: Walk): void {
  extraFiles.push(extraFile);
  if (extraFiles.length <= EXTRA_FILES_MAX) return;
  throw new MetaMasterError(
    "ExtraFilesTooMany",
    `The data directory has more than ${EXTRA_FILES_MAX} files outside of databases, such as ${extraFile.path}.`,
    { details: { path: extraFile.path } },
  );
}

/** Throws `CrossDevice` if a directory is on a different file system than its parent. */
function checkDevice(path: string, stat: FileStat, parent: FileStat): void {
  if (stat.device === parent.device) return;
  throw new MetaMasterError(
    "CrossDevice",
    `${path} is on another file system than the data directory, so it can't be replicated.`,
    { details: { path } },
  );
}

/**
 * Throws `DatabasePathTooLong` if a relative path is too long to be a database's name in the log.
 */
function checkLength(path: string): void {
  if (Buffer.byteLength(databaseName(path)) <= DATABASE_NAME_BYTES_MAX) return;
  throw new MetaMasterError(
    "DatabasePathTooLong",
    `The path of the database directory ${path} is longer than ${DATABASE_NAME_BYTES_MAX} bytes.`,
    { details: { path } },
  );
}

/** Builds the error `WalElsewhere` for a database whose WAL directory is not replicated. */
function walElsewhere(path: string, directory: string): MetaMasterError {
  return new MetaMasterError(
    "WalElsewhere",
    `The database in ${path} has its WALs in ${directory}, which is not replicated.`,
    { details: { path, directory } },
  );
}
