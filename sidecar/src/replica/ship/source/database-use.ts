/**
 * Watches which databases a run of the master opens and creates, to find a substitute: an empty
 * database that it uses instead of the replicated one (substitute-rule.ts).
 *
 * A substitute never becomes a database of the log. If its files must be shipped while the master
 * still starts, they go as extra files. So even if this process dies before it can remove them, the
 * next primary doesn't inherit the substitute, and comes to the same verdict.
 */
import { posix } from "node:path";
import { MetaMasterError } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import { isWithin } from "../../../base/glob.ts";
import { EXTRA_FILES } from "../../../log/format/database-name.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import {
  dataBytes,
  holdsRows,
  mayBeRebuilt,
  mayHoldRowsOf,
} from "../../disk/database/rebuilt-database.ts";
import {
  databaseDeleted,
  databaseIgnored,
  findEarlierSubstitute,
  findSubstitute,
  mayGetSubstitute,
  ownNameIn,
  type CreatedDatabase,
  type RunFacts,
  type Substitute,
} from "../../disk/database/substitute-rule.ts";
import type { DataListing } from "../../disk/files/data-directory.ts";
import {
  below,
  directoriesOf,
  relativeTo,
  type DatabaseLocation,
  type Layout,
} from "../../disk/files/layout.ts";
import type { Listings } from "../../disk/files/listing.ts";
import { sha256Hex } from "../../../base/sha256.ts";
import type { ShippedDatabase } from "./shipped-database.ts";
import type { ShippedFile, ShippedImage } from "./shipped-image.ts";

/**
 * The most LOCK files that one review checks. Each check reads /proc/locks, which blocks this
 * thread for milliseconds.
 */
const LOCKS_ASKED_MAX = 8;

export interface DatabaseUseDeps {
  readonly fs: FileSystem;
  readonly listings: Listings;
  readonly shipped: ShippedImage;
  readonly isLocked: (path: string) => boolean;
  /** Returns the name of this member, and the names and addresses of its host. */
  readonly ownNames: () => readonly string[];
  /** Returns true if a client may be waiting for the current barrier. */
  readonly mayHaveClient: (signal: AbortSignal) => Promise<boolean>;
  /** Returns the databases that are shipped as databases, and not as extra files. */
  readonly databases: () => readonly DatabaseLocation[];
  /** Lists the data directory, and passes each new database to `admit`. */
  readonly list: () => Promise<DataListing>;
}

/** A database that the master may be using instead of an older one. */
export interface Finding extends Substitute {
  /** `DatabaseIgnored`, with both paths and the remedy. */
  readonly error: MetaMasterError;
}

/** A database that this run of the master has created. */
interface NewDatabase extends CreatedDatabase {
  readonly location: DatabaseLocation;
  /** It is shipped as a database, which is never taken back. */
  isAdmitted: boolean;
}

/** An older database that this run of the master has not opened yet. */
interface UnopenedDatabase {
  readonly location: DatabaseLocation;
  /** The result of `#fileNames` at the last look. */
  fileNames: string;
}

/** An older database that the master has deleted before it began to serve. */
interface DeletedDatabase extends UnopenedDatabase {
  /** The size of its rows in the log, before the removal. */
  readonly bytes: number;
  /** Its IDENTITY in the log, which shows where the master has moved it. */
  readonly identity: ShippedFile | undefined;
  /** What the last cut has done with the removal. `Shipped` is final. */
  state: "Unseen" | "HeldBack" | "Shipped";
}

/** Which databases the master uses in one epoch. Paths are relative to the data directory. */
export class DatabaseUse {
  /**
   * A new database that the master seems to use instead of the replicated one. While this is set,
   * nothing is shipped unless the member allows it.
   */
  substitute: Finding | undefined;
  /** A database that is shipped as usual, although it may be a substitute. */
  doubt: Finding | undefined;
  /** This run of the master was seen to serve, so a client may ask it for a new database. */
  hasServed = false;
  /** A barrier has covered the substitute, so only `reject` lets it be discarded. */
  hasDurableWrites = false;
  readonly #layout: Layout;
  readonly #deps: DatabaseUseDeps;
  #ownNames: readonly string[] = [];
  #inherited: readonly string[] = [];
  #ignored = new Map<string, UnopenedDatabase>();
  /**
   * The older databases that the master has deleted while it started (`RunFacts.removed`). Some
   * masters delete the folders of other machines.
   */
  readonly #removed = new Map<string, DeletedDatabase>();
  /** A doubt that nothing can resolve, because the older database is gone. */
  #lastingDoubt: Finding | undefined;
  /** The new databases that are or may be substitutes. */
  readonly #created = new Map<string, NewDatabase>();
  /** The extra files and directories from before this run. */
  #olderFiles: ReadonlySet<string> = new Set();
  #isRejected = false;

  constructor(layout: Layout, deps: DatabaseUseDeps) {
    this.#layout = layout;
    this.#deps = deps;
  }

  /** Whether the master has opened all older databases, so that no new one can be a substitute. */
  get usesAll(): boolean {
    return this.#ignored.size === 0 && this.#removed.size === 0;
  }

  /**
   * Whether the master has served, and has opened or removed at least one of the older databases.
   */
  get servesOlderData(): boolean {
    return this.hasServed && this.#ignored.size < this.#inherited.length;
  }

  /**
   * Returns true if the master has a substitute database that must be discarded if it exits now:
   * one that was rejected, or that has no durable writes.
   */
  get mustDiscard(): boolean {
    return this.substitute !== undefined && (this.#isRejected || !this.hasDurableWrites);
  }

  /**
   * Records the databases that the master must continue with and the extra files that exist so far,
   * and resets `hasServed`. Call it before each of its starts.
   */
  async recordInherited(): Promise<void> {
    const { shipped, databases, ownNames } = this.#deps;
    // In an adoption or a recovery, the master starts before the log has the databases.
    const listing = shipped.databases.length === 0 ? await this.#tryList() : undefined;

    const ignored = new Map<string, UnopenedDatabase>();
    for (const location of [...databases(), ...(listing?.found ?? [])]) {
      const path = this.#relative(location.path);
      if (this.#created.has(path)) continue;
      ignored.set(path, { location, fileNames: await this.#fileNames(location) });
    }

    this.#ownNames = ownNames();
    this.#ignored = ignored;
    this.#removed.clear();
    this.#inherited = [...ignored.keys()];
    this.#olderFiles = new Set([
      ...shipped.filesOf("").map((file) => relativeTo(EXTRA_FILES, file)),
      ...(listing?.extraFiles ?? []).map(({ path }) => path),
    ]);
    this.hasServed = false;
  }

  /**
   * Decides whether a newly found database is shipped as a database. Returns false while there is
   * clear evidence that it is a substitute for the replicated one. Once a `substitute` is known, it
   * also returns false for further suspicious databases, until a `review` admits them. Records a
   * suspicious database, and may update `substitute` and `doubt`.
   */
  async admit(location: DatabaseLocation): Promise<boolean> {
    const path = this.#relative(location.path);
    if (this.usesAll && ownNameIn(path, this.#ownNames) === undefined) return true;
    if (this.#inherited.includes(path) || this.#wasCheckpoint(path)) return true;

    const known = this.#created.get(path);
    if (known?.isAdmitted === true) return true;

    const created = known ?? { path, location, isFromStart: !this.hasServed, isAdmitted: false };
    this.#created.set(path, created);
    // A wrong master may create a thousand more. The member reviews them together.
    if (this.substitute === undefined) await this.review();
    return created.isAdmitted;
  }

  /**
   * Looks now for a new database that the master uses instead of the replicated one, and updates
   * `substitute` and `doubt`. It calls `review`, and then scans the data directory unless `usesAll`
   * is true. Shipping would find the database too, but its next listing may be hours away during a
   * first upload.
   */
  async search(): Promise<void> {
    await this.review();
    if (!this.usesAll) await this.#tryList();
  }

  /**
   * Checks on the disk which databases the master has opened or removed, and decides again whether
   * it uses a new database instead of the replicated one. Updates `substitute` and `doubt`, and
   * admits harmless new databases for shipping. After `reject`, the verdict no longer changes.
   */
  async review(): Promise<void> {
    const opened = await this.#findOpened();
    await this.#forgetHarmlessRemovals();
    const removed: string[] = [];
    for (const [path, { location }] of this.#created) {
      if ((await this.#fileNames(location)) === "") removed.push(path);
    }

    if (this.#isRejected) return;
    for (const path of opened) this.#ignored.delete(path);
    for (const path of removed) this.#created.delete(path);
    this.#judge();
  }

  /**
   * Admits the master's new databases for shipping (`accept`), and returns true, if their size
   * suggests that the master has rebuilt them from its older data. If the master has left no older
   * database unopened, it is enough that the new databases and the older extra files together may
   * hold the rows. If only this weaker test passes, a substitute remains a `doubt` for the rest of
   * the epoch. Call it before clients have written much.
   */
  async acceptIfRebuilt(): Promise<boolean> {
    const { fs } = this.#deps;
    const ignored = [...this.#ignored.values()].map(({ location }) => location);
    let olderBytes = await dataBytes(fs, ignored);
    for (const { bytes } of this.#removed.values()) olderBytes += bytes;
    const newBytes = await dataBytes(fs, this.#notAdmitted());

    if (!mayBeRebuilt(newBytes, olderBytes)) {
      if (ignored.length > 0) return false;
      // A master that deletes its databases knows of them. It may have copied very few rows, or
      // replay a journal into its memory.
      if (!mayHoldRowsOf(newBytes + (await this.#journalBytes()), olderBytes)) return false;
      if (this.substitute !== undefined) this.#recordLastingDoubt(this.substitute);
    }
    this.accept();
    return true;
  }

  /**
   * Decides and records whether the log keeps a database for now, although the master has deleted
   * it. Returns true to hold the deletion back. That happens only if the master deleted the
   * database before it was seen to serve, and either has a substitute for any database, or may
   * still create one and has no client yet. Once a deletion was let through, that is final.
   *
   * A master with a wrong path may delete the folders of other machines long before it creates its
   * own.
   */
  async decideKeepInLog(database: ShippedDatabase, signal: AbortSignal): Promise<boolean> {
    const path = this.#relative(database.location.path);
    if (this.#ignored.has(path) || database.isKeptInLog) await this.review();
    const removed = this.#removed.get(path);
    if (removed === undefined || removed.state === "Shipped") return false;

    const isKept = database.isGone && (await this.#mayStartOver(path, signal));
    removed.state = isKept ? "HeldBack" : "Shipped";
    return isKept;
  }

  /** Whether the other databases are large enough to hold the rows of one that was removed. */
  async mayHaveCopied(name: string): Promise<boolean> {
    const { fs, databases } = this.#deps;
    const others = databases().filter((each) => each.name !== name);
    if (others.length === 0) return false;
    return mayHoldRowsOf(await dataBytes(fs, others), this.#bytesInLog(name));
  }

  /**
   * Admits all new databases for shipping, so that the master can serve with them. `substitute`
   * becomes a `doubt`, which is only a warning. Does nothing after `reject`.
   */
  accept(): void {
    if (this.#isRejected) return;
    for (const created of this.#created.values()) created.isAdmitted = true;
    this.#judge();
  }

  /**
   * Marks the database that the master uses instead of the replicated one, if any, to be discarded,
   * whatever the master does from now on. Changes nothing on the disk.
   */
  reject(): void {
    this.#isRejected = this.substitute !== undefined;
  }

  /**
   * Returns the absolute paths of the new databases that this run of the master has used instead of
   * the replicated ones. That is a whole directory where possible, because masters keep other files
   * next to a database.
   */
  async filesToDiscard(): Promise<string[]> {
    const { fs } = this.#deps;
    const paths = new Set<string>();
    // Files that the log had before this run may hold acknowledged writes.
    for (const directory of directoriesOf(this.#newSubstitutes())) {
      const newDirectory = this.#highestNewDirectory(directory);
      if (newDirectory !== undefined) {
        paths.add(newDirectory);
        continue;
      }
      for (const { name } of await fs.list(directory)) {
        const path = `${directory}/${name}`;
        if (parseFileName(name) !== undefined && !this.#isOlder(path)) paths.add(path);
      }
    }
    return [...paths];
  }

  /**
   * Whether the log keeps this extra file for now, even if the master has deleted it. That applies
   * only to files from before this run, and only while there is a substitute or the deletion of a
   * database is held back. A master with an empty database may take all its other files for
   * garbage.
   */
  keepsInLog(path: string): boolean {
    if (this.usesAll || !this.#olderFiles.has(path)) return false;
    if (this.substitute !== undefined) return !this.#created.has(posix.dirname(path));
    return [...this.#removed.values()].some(({ state }) => state === "HeldBack");
  }

  /**
   * Returns true if the master may be starting over without the deleted database at `path`. That is
   * the case while any `substitute` is recorded, even one for another database. Without one, it
   * requires that the master has not served yet, may still create a substitute for this database,
   * and has no client that may be waiting for the barrier.
   */
  async #mayStartOver(path: string, signal: AbortSignal): Promise<boolean> {
    if (this.substitute !== undefined) return true;
    if (this.hasServed || !mayGetSubstitute(path, this.#facts())) return false;
    return !(await this.#deps.mayHaveClient(signal));
  }

  /** Adds up the sizes of the files with rows that the log has of the database with this name. */
  #bytesInLog(name: string): number {
    const { shipped } = this.#deps;
    let bytes = 0;
    for (const path of shipped.filesOf(name)) {
      const file = shipped.files.get(path);
      if (file === undefined || file.kind === "directory") continue;
      if (holdsRows(posix.basename(path))) bytes += file.size;
    }
    return bytes;
  }

  /** Adds up the sizes of the older extra files that are still on the disk. */
  async #journalBytes(): Promise<number> {
    let bytes = 0;
    for (const path of this.#olderFiles) {
      const stat = await this.#deps.fs.stat(below(this.#layout.dataDirectory, path));
      if (stat?.kind === "file") bytes += stat.size;
    }
    return bytes;
  }

  /** Returns what substitute-rule.ts needs to know about this run of the master. */
  #facts(): RunFacts {
    return {
      inherited: this.#inherited,
      ignored: [...this.#ignored.keys()],
      removed: [...this.#removed.keys()],
      ownNames: this.#ownNames,
      listed: this.#layout.databases,
    };
  }

  /**
   * Records a warning, for the rest of the epoch, that the master has deleted an older database and
   * uses a new one.
   */
  #recordLastingDoubt(found: Substitute): void {
    const error = databaseDeleted(this.#layout.dataDirectory, found);
    this.#lastingDoubt = { ...found, evidence: "Unclear", error };
  }

  /**
   * Decides for each new database whether the master uses it instead of a replicated one. Sets
   * `substitute` for clear evidence, and `doubt` for a suspicious database that is shipped anyway.
   * Admits a database for shipping if the evidence against it is missing or unclear, or if the
   * deletion of the older database is already shipped.
   */
  #judge(): void {
    const run = this.#facts();
    let substitute: Substitute | undefined;
    let doubt = findEarlierSubstitute(run);

    for (const created of this.#created.values()) {
      // One finding of each kind is enough, and each costs a look at all older databases.
      if ((created.isAdmitted ? doubt : substitute) !== undefined) continue;
      const found = findSubstitute(created, run);
      if (found === undefined || found.evidence === "Unclear") {
        created.isAdmitted = true;
      } else if (!created.isAdmitted && this.#removed.get(found.ignoredPath)?.state === "Shipped") {
        // Stopping this master is no use, because the next one would not find the data either.
        created.isAdmitted = true;
        this.#recordLastingDoubt(found);
      }

      if (found === undefined) this.#created.delete(created.path);
      else if (created.isAdmitted) doubt ??= { ...found, evidence: "Unclear" };
      else substitute = found;
    }

    this.substitute = substitute && this.#findingOf(substitute);
    this.doubt = this.#lastingDoubt ?? (doubt && this.#findingOf(doubt));
  }

  /** Returns the substitute together with the `DatabaseIgnored` error that describes it. */
  #findingOf(found: Substitute): Finding {
    const { ignoredPath } = found;
    const isOlderOpen = !this.#ignored.has(ignoredPath) && !this.#removed.has(ignoredPath);
    const error = databaseIgnored(this.#layout.dataDirectory, { ...found, isOlderOpen });
    return { ...found, error };
  }

  /**
   * Returns the paths in `#ignored` whose databases the master has opened or removed by now.
   * Records a removal in `#removed` if the master has not served yet.
   */
  async #findOpened(): Promise<string[]> {
    const opened: string[] = [];
    // Without a text log in the directory, only the LOCK shows that a long recovery has begun.
    let locksLeft = this.#notAdmitted().length > 0 ? LOCKS_ASKED_MAX : 0;
    for (const [path, { location, fileNames }] of this.#ignored) {
      const names = await this.#fileNames(location);
      const hasChanged = names !== fileNames;
      // Opening a database always creates a file, so this one is being removed.
      if (
        hasChanged &&
        !hasNewFile(fileNames, names) &&
        !this.hasServed &&
        !this.#removed.has(path)
      ) {
        const bytes = this.#bytesInLog(location.name);
        const identity = this.#deps.shipped.files.get(`${location.name}/IDENTITY`);
        this.#removed.set(path, { location, fileNames: names, bytes, identity, state: "Unseen" });
      }
      if (hasChanged || (locksLeft-- > 0 && this.#deps.isLocked(`${location.path}/LOCK`))) {
        opened.push(path);
      }
    }
    return opened;
  }

  /**
   * Forgets the removals of databases that were moved or recreated, or whose IDENTITY the log
   * lacked. A moved database also leaves `#inherited`. Once the master serves without a substitute,
   * it forgets all removals.
   */
  async #forgetHarmlessRemovals(): Promise<void> {
    const { fs } = this.#deps;
    for (const [path, removed] of this.#removed) {
      const { identity } = removed;
      const fileNames = await this.#fileNames(removed.location);
      const isRecreated = hasNewFile(removed.fileNames, fileNames);
      const isSettled = this.hasServed && this.substitute === undefined;
      if (identity?.kind !== "small" || isRecreated || isSettled) {
        this.#removed.delete(path);
        continue;
      }
      removed.fileNames = fileNames;

      for (const { location } of this.#created.values()) {
        const local = `${location.path}/IDENTITY`;
        if ((await fs.stat(local))?.size !== identity.size) continue;
        if (sha256Hex(await fs.readFile(local, identity.size)) !== identity.sha256) continue;
        this.#removed.delete(path);
        this.#inherited = this.#inherited.filter((each) => each !== path);
      }
    }
  }

  /** Joins the names of the files that RocksDB replaces whenever it opens a database for writing. */
  async #fileNames({ path }: DatabaseLocation): Promise<string> {
    const names = (await this.#deps.listings.list(path)).map(({ name }) => name);
    return names
      .filter((name) => /^(CURRENT$|MANIFEST-|OPTIONS-|LOG$|LOG\.old\.)/.test(name))
      .join("/");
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

  /**
   * Returns true if this directory held a RocksDB checkpoint (CURRENT without IDENTITY) before this
   * run. A master that opens a checkpoint continues with its data.
   */
  #wasCheckpoint(path: string): boolean {
    const had = (name: string): boolean => this.#olderFiles.has(posix.join(path, name));
    return had("CURRENT") && !had("IDENTITY");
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

  /**
   * Returns the new databases that are not shipped as databases, because they may be substitutes.
   */
  #notAdmitted(): DatabaseLocation[] {
    const created = [...this.#created.values()];
    return created.filter(({ isAdmitted }) => !isAdmitted).map(({ location }) => location);
  }

  /**
   * Returns the databases that are not admitted for shipping, and whose files did not exist before
   * this run of the master.
   */
  #newSubstitutes(): DatabaseLocation[] {
    return this.#notAdmitted().filter(({ path }) => !this.#isOlder(`${path}/CURRENT`));
  }

  /**
   * Returns true if this absolute path was an extra file or directory before the master started.
   */
  #isOlder(local: string): boolean {
    return this.#olderFiles.has(this.#relative(local));
  }

  /** Returns the path relative to the data directory. */
  #relative(local: string): string {
    return relativeTo(this.#layout.dataDirectory, local);
  }
}

/** Returns true if `now` has a file name that `before` lacks. Both come from `#fileNames`. */
function hasNewFile(before: string, now: string): boolean {
  return now.split("/").some((name) => !before.includes(name));
}
