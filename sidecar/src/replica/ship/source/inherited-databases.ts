/**
 * Enforces the rule for new and deleted databases:
 *
 * - A database at a new path is accepted if the master has opened every database of the log, or if
 *   the setting `databases` matches it. Otherwise nothing is shipped.
 * - The removal of a database that the master has never opened is shipped only if a pattern in
 *   `databases` matches it, or once its path is filled again.
 *
 * The reason is that RocksDB creates an empty database if it finds none. So a master whose path
 * depends on its machine would serve no data after a failover, and might delete the real database.
 */
import { posix } from "node:path";
import type { Clock } from "../../../base/clock.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import { isWithin, matchedBy } from "../../../base/glob.ts";
import { sha256Hex } from "../../../base/sha256.ts";
import { EXTRA_FILES } from "../../../log/format/database-name.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import { databaseIgnored, declaredIn } from "../../disk/database/declared-databases.ts";
import { belongsToDatabase, type DataListing } from "../../disk/files/data-directory.ts";
import {
  directoriesOf,
  relativeTo,
  type DatabaseLocation,
  type Layout,
} from "../../disk/files/layout.ts";
import type { Listings } from "../../disk/files/listing.ts";
import type { ShippedFileSet } from "./shipped-file-set.ts";

const HOLD_POLL_MS = 100;
const IDENTITY_BYTES_MAX = 4096;

export interface InheritedDatabasesDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
  readonly listings: Listings;
  readonly shipped: ShippedFileSet;
  /** See `ShipConfig.onlyClientsWait`. */
  readonly onlyClientsWait: boolean;
  /** Returns the accepted databases that were on the disk at the last cut. */
  readonly databases: () => readonly DatabaseLocation[];
  /** Lists the data directory, and passes each new database to `admit`. */
  readonly list: () => Promise<DataListing>;
}

/** How the master breaks the rule. It can still end that by opening or refilling its databases. */
export interface Violation {
  readonly kind: "NewPath" | "Removal";
  /** `DatabaseIgnored`, with the paths and the remedy. */
  readonly error: MetaMasterError;
  /** Nothing may be shipped. Otherwise only the removal is left out. */
  readonly holdsShipping: boolean;
  /** How many of RocksDB's files are in the paths of the removed databases. A copy raises this. */
  readonly refilledFiles: number;
}

/** A database of the log that this run of the master has not opened. */
interface UnopenedDatabase {
  readonly location: DatabaseLocation;
  /** The stamp of CURRENT, which RocksDB replaces whenever it opens the database for writing. */
  readonly current: string | undefined;
  /** The stamp of IDENTITY, which stays the same if the directory is renamed. */
  readonly identity: string | undefined;
  /** If the database is removed, how many of RocksDB's files its path has. Otherwise undefined. */
  refilledFiles: number | undefined;
}

/**
 * The databases that a run of the master has found at its start, and what it has done with them.
 * Paths are relative to the data directory.
 */
export class InheritedDatabases {
  /** The master has started on databases that the log lacks, and one of their WALs had data. */
  hasAdoptedWal = false;
  readonly #layout: Layout;
  readonly #deps: InheritedDatabasesDeps;
  readonly #isDeclared: (path: string) => boolean;
  readonly #matchesPattern: (path: string) => boolean;
  #paths: ReadonlySet<string> = new Set();
  #unopened = new Map<string, UnopenedDatabase>();
  /** The databases at new paths that are not accepted. Listings show them as extra files. */
  readonly #refused = new Map<string, DatabaseLocation>();
  /** The extra files and directories from before this run. */
  #olderFiles: ReadonlySet<string> = new Set();
  /** When this run began, in nanoseconds since 1970. */
  #startNs = 0n;
  /** This run of the master has opened one of the databases that it has found. */
  #hasOpenedOlder = false;
  #isRejected = false;

  constructor(layout: Layout, deps: InheritedDatabasesDeps) {
    this.#layout = layout;
    this.#deps = deps;
    this.#isDeclared = declaredIn(layout);
    this.#matchesPattern = matchedBy(layout.databasePatterns ?? []);
  }

  /** Whether the master has opened all databases, so that it can't break the rule in this run. */
  get areAllOpened(): boolean {
    return this.#unopened.size === 0;
  }

  /** Whether this run of the master had opened any replicated database at the last look. */
  get hasOpenedAny(): boolean {
    const isNew = ({ path }: DatabaseLocation): boolean => !this.#paths.has(this.#relative(path));
    return this.#hasOpenedOlder || this.#deps.databases().some(isNew);
  }

  /** Whether a pattern in `databases` lets the master open databases only when a client needs one. */
  get mayOpenOnDemand(): boolean {
    return (this.#layout.databasePatterns ?? []).length > 0;
  }

  /** Returns how the master broke the rule at the last look, or undefined if it did not. */
  get violation(): Violation | undefined {
    const [created] = this.#refused.keys();
    const removed = this.#removed();
    const [unopened] = removed.length > 0 ? removed : this.#unopened.keys();
    if (unopened === undefined || (created === undefined && removed.length === 0)) return undefined;

    const counts = removed.map((path) => this.#unopened.get(path)?.refilledFiles ?? 0);
    return {
      kind: created === undefined ? "Removal" : "NewPath",
      error: databaseIgnored(this.#layout, { unopened, isRemoved: removed.length > 0, created }),
      // A master that waits for barriers itself needs them to fill the path again.
      holdsShipping: created !== undefined || this.#deps.onlyClientsWait,
      refilledFiles: counts.reduce((sum, count) => sum + count, 0),
    };
  }

  /** Records the databases and extra files that exist now. Call it before the master starts. */
  async record(): Promise<void> {
    const { shipped, databases } = this.#deps;
    this.#unopened = new Map();
    // In an adoption or a recovery, the master starts before the log has the databases.
    const listing = shipped.databases.length === 0 ? await this.#tryList() : undefined;

    const unopened = new Map<string, UnopenedDatabase>();
    for (const location of [...databases(), ...(listing?.found ?? [])]) {
      const current = await this.#stamp(location, "CURRENT");
      const identity = await this.#stamp(location, "IDENTITY");
      const database = { location, current, identity, refilledFiles: undefined };
      unopened.set(this.#relative(location.path), database);
    }

    this.hasAdoptedWal = await this.#hasWalData(listing?.found ?? []);
    this.#startNs = BigInt(Math.floor(this.#deps.clock.wallMs())) * 1_000_000n;
    this.#unopened = unopened;
    this.#hasOpenedOlder = false;
    this.#paths = new Set(unopened.keys());
    this.#olderFiles = new Set([
      ...shipped.filesOf("").map((file) => relativeTo(EXTRA_FILES, file)),
      ...(listing?.extraFiles ?? []).map(({ path }) => path),
    ]);
  }

  /**
   * Decides whether a database that a listing has found is accepted. If it isn't, that is recorded
   * as a violation.
   */
  async admit(location: DatabaseLocation): Promise<boolean> {
    const path = this.#relative(location.path);
    if (this.areAllOpened || this.#paths.has(path) || this.#isDeclared(path)) return true;

    // A master with a wrong path may create a thousand databases. One review is enough for all.
    const isFirst = this.#refused.size === 0;
    this.#refused.set(path, location);
    if (isFirst) await this.review();
    return this.areAllOpened;
  }

  /**
   * Applies the rule to a new database that no process has open, if the master has opened it in
   * this run. Some masters open a database for each request, so that no listing sees it open.
   */
  async checkClosed(location: DatabaseLocation): Promise<void> {
    if (this.areAllOpened) return;
    const { fs } = this.#deps;
    const current = await fs.stat(`${location.path}/CURRENT`);
    const hasLock = (await fs.stat(`${location.path}/LOCK`))?.kind === "file";
    if (!hasLock || (current?.modifiedNs ?? 0n) < this.#startNs) return;
    if (await this.#hasOwnIdentity(location)) await this.admit(location);
  }

  /**
   * Calls `review`, and then lists the data directory unless the master has opened all databases. A
   * cut would find a new database too, but the next one may be hours away during a first upload.
   */
  async search(): Promise<void> {
    await this.review();
    if (!this.areAllOpened) await this.#tryList();
  }

  /**
   * Checks on the disk which databases the master has opened, removed or refilled, and so updates
   * `violation`. Changes nothing after `reject`.
   */
  async review(): Promise<void> {
    // A review may end after the next `record`, and must then not change its result.
    const unopened = this.#unopened;
    for (const [path, database] of unopened) {
      const current = await this.#stamp(database.location, "CURRENT");
      const isRemoved = current === undefined;
      const isSettled = isRemoved
        ? this.#matchesPattern(path) || (await this.#isOpenElsewhere(database))
        : current !== database.current;
      const refilledFiles = isRemoved ? await this.#countFiles(database.location) : undefined;

      if (this.#isRejected) return;
      database.refilledFiles = refilledFiles;
      if (isSettled) unopened.delete(path);
      if (isSettled && !isRemoved && unopened === this.#unopened) this.#hasOpenedOlder = true;
    }

    for (const [path, location] of this.#refused) {
      const isGone = (await this.#stamp(location, "CURRENT")) === undefined;
      if (!this.#isRejected && (isGone || this.areAllOpened)) this.#refused.delete(path);
    }
  }

  /**
   * Calls `review`, and waits for as long as a violation holds up shipping. Returns true if one did
   * at any time since the last listing, so that the caller's cut must not be shipped. Throws
   * `DatabaseIgnored` after `reject`.
   */
  async waitWhileHeld(signal: AbortSignal): Promise<boolean> {
    let wasHeld = this.#refused.size > 0;
    for (;;) {
      await this.review();
      const { violation } = this;
      if (violation?.holdsShipping !== true) return wasHeld;
      if (this.#isRejected) throw violation.error;
      wasHeld = true;
      await this.#deps.clock.sleep(HOLD_POLL_MS, signal);
    }
  }

  /** Makes the current violation final, whatever the master does next. Changes no file. */
  reject(): void {
    this.#isRejected = this.violation !== undefined;
  }

  /** Whether the log must keep this database even if it is gone from the disk. */
  keepsDatabase({ path }: DatabaseLocation): boolean {
    return this.#unopened.has(this.#relative(path));
  }

  /**
   * Whether the log must keep this extra file even if it is gone from the disk. That applies to the
   * files from before this run, for as long as the log keeps a removed database. They were probably
   * deleted together with it.
   *
   * A recursive deletion may reach CURRENT last. So the files in a database's own directory are
   * kept until the master opens that database. A file that has become part of a database is never
   * kept, because the later removal of its old name would delete it on the standbys.
   */
  keepsExtraFile(path: string): boolean {
    if (!this.#olderFiles.has(path)) return false;
    const directory = posix.dirname(path);
    const isInUnopened = this.#unopened.has(directory) && !this.#matchesPattern(directory);
    if (!isInUnopened && this.#removed().length === 0) return false;
    return !belongsToDatabase(posix.join(this.#layout.dataDirectory, path), this.#deps.databases());
  }

  /**
   * Returns the absolute paths of the databases that were not accepted. That is a whole directory
   * where possible, because masters keep other files next to a database.
   */
  async filesToDiscard(): Promise<string[]> {
    const created = [...this.#refused.values()].filter((each) => !this.#mayHaveShippedRows(each));

    const paths = new Set<string>();
    for (const directory of directoriesOf(created)) {
      const newDirectory = this.#highestNewDirectory(directory);
      if (newDirectory !== undefined) {
        paths.add(newDirectory);
        continue;
      }
      for (const { name } of await this.#deps.fs.list(directory)) {
        const path = `${directory}/${name}`;
        if (parseFileName(name) !== undefined && !this.#isOlder(path)) paths.add(path);
      }
    }
    return [...paths];
  }

  /**
   * Whether the log has extra files of this refused database that may hold acknowledged rows. The
   * files that RocksDB writes while it creates a database have none.
   */
  #mayHaveShippedRows({ path }: DatabaseLocation): boolean {
    if (this.#isOlder(`${path}/CURRENT`)) return true;
    const { shipped } = this.#deps;
    const directory = posix.join(EXTRA_FILES, this.#relative(path));
    const own = shipped.filesOf("").filter((file) => posix.dirname(file) === directory);
    return own.some((file) => {
      const type = parseFileName(posix.basename(file))?.type;
      const known = shipped.files.get(file);
      const isEmpty = known === undefined || known.kind === "directory" || known.size === 0;
      return (type === "wal" || type === "table") && !isEmpty;
    });
  }

  /**
   * Whether this database has an IDENTITY that no database of the log has. A person's `cp -r` of a
   * database has the original's, or none yet.
   */
  async #hasOwnIdentity({ path }: DatabaseLocation): Promise<boolean> {
    const { fs, shipped } = this.#deps;
    const size = (await fs.stat(`${path}/IDENTITY`))?.size ?? 0;
    if (size === 0 || size > IDENTITY_BYTES_MAX) return false;
    const sha256 = sha256Hex(await fs.readFile(`${path}/IDENTITY`, IDENTITY_BYTES_MAX));
    return !shipped.databases.some((name) => {
      const known = shipped.files.get(`${name}/IDENTITY`);
      return known?.kind === "small" && known.sha256 === sha256;
    });
  }

  /** Returns the paths of the databases that were removed without being opened. */
  #removed(): string[] {
    const all = [...this.#unopened];
    return all.filter(([, { refilledFiles }]) => refilledFiles !== undefined).map(([path]) => path);
  }

  /** Whether the master has renamed this database's directory, and has opened it there. */
  async #isOpenElsewhere({ identity }: UnopenedDatabase): Promise<boolean> {
    if (identity === undefined) return false;
    for (const location of [...this.#refused.values(), ...this.#deps.databases()]) {
      if (this.#paths.has(this.#relative(location.path))) continue;
      if ((await this.#stamp(location, "IDENTITY")) === identity) return true;
    }
    return false;
  }

  /**
   * Returns a text that changes when this file of the database is replaced, or undefined if it is
   * missing. The inode alone is not enough, because file systems reuse inodes.
   */
  async #stamp({ path }: DatabaseLocation, name: string): Promise<string | undefined> {
    const stat = await this.#deps.fs.stat(`${path}/${name}`);
    return stat && `${stat.inode} ${stat.modifiedNs}`;
  }

  /** Whether one of these databases has a WAL that is not empty. */
  async #hasWalData(databases: readonly DatabaseLocation[]): Promise<boolean> {
    const { fs, listings } = this.#deps;
    for (const directory of directoriesOf(databases)) {
      for (const { name } of await listings.list(directory)) {
        if (parseFileName(name)?.type !== "wal") continue;
        if (((await fs.stat(`${directory}/${name}`))?.size ?? 0) > 0) return true;
      }
    }
    return false;
  }

  /** Counts RocksDB's files in the database's directory, which need not exist. */
  async #countFiles({ path }: DatabaseLocation): Promise<number> {
    const entries = await this.#deps.listings.list(path);
    return entries.filter(({ name }) => parseFileName(name) !== undefined).length;
  }

  /**
   * Lists the data directory, which passes new databases to `admit`. Returns undefined after a
   * `MetaMasterError`, because the shipper meets the same error and reports it.
   */
  async #tryList(): Promise<DataListing | undefined> {
    try {
      return await this.#deps.list();
    } catch (error) {
      if (error instanceof MetaMasterError) return undefined;
      throw error;
    }
  }

  /** Finds the highest directory at or above this one that is new and has no other database. */
  #highestNewDirectory(directory: string): string | undefined {
    const others = directoriesOf(this.#deps.databases());
    const isNew = (local: string): boolean =>
      local !== this.#layout.dataDirectory &&
      !this.#isOlder(local) &&
      !others.some((other) => isWithin(local, other));

    let highest: string | undefined;
    for (let local = directory; isNew(local); local = posix.dirname(local)) highest = local;
    return highest;
  }

  /** Whether this absolute path was an extra file or directory before the master started. */
  #isOlder(local: string): boolean {
    return this.#olderFiles.has(this.#relative(local));
  }

  #relative(local: string): string {
    return relativeTo(this.#layout.dataDirectory, local);
  }
}
