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

/** Each question for a LOCK reads /proc/locks, which blocks this thread for milliseconds. */
const LOCKS_ASKED_MAX = 8;

export interface DatabaseUseDeps {
  readonly fs: FileSystem;
  readonly listings: Listings;
  readonly shipped: ShippedImage;
  readonly isLocked: (path: string) => boolean;
  /** Returns the name of this member, and the names and addresses of its host. */
  readonly ownNames: () => readonly string[];
  /** See `ShipDeps`. */
  readonly mayHaveClient: (signal: AbortSignal) => Promise<boolean>;
  /** Returns the databases that are shipped as such. */
  readonly databases: () => readonly DatabaseLocation[];
  /** Lists the data directory, and passes each new database to `admit`. */
  readonly list: () => Promise<DataListing>;
}

/** A database that the master may be using instead of an older one. */
export interface Finding extends Substitute {
  /** `DatabaseIgnored`, with both paths and the remedy. */
  readonly error: MetaMasterError;
}

interface Created extends CreatedDatabase {
  readonly location: DatabaseLocation;
  /** It is shipped as a database, which is never taken back. */
  isAdmitted: boolean;
}

interface Ignored {
  readonly location: DatabaseLocation;
  /** The result of `#fileNames` at the last look. */
  fileNames: string;
}

interface Removed extends Ignored {
  /** The size of its rows in the log, before the removal. */
  readonly bytes: number;
  /** Its IDENTITY in the log, which shows where the master has moved it. */
  readonly identity: ShippedFile | undefined;
  /** What the last cut has done with the removal. `Shipped` is final. */
  state: "Unseen" | "HeldBack" | "Shipped";
}

/** Which databases the master uses in one epoch. Paths are relative to the data directory. */
export class DatabaseUse {
  /** While this is set, nothing is shipped unless the member allows it. */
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
  #ignored = new Map<string, Ignored>();
  /** See `RunFacts.removed`. A master may delete the folders of other machines at its start. */
  readonly #removed = new Map<string, Removed>();
  /** A doubt that nothing can resolve, because the older database is gone. */
  #lastingDoubt: Finding | undefined;
  /** The new databases that are or may be substitutes. */
  readonly #created = new Map<string, Created>();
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

  /** Whether the master serves with at least one of the older databases. */
  get servesOlderData(): boolean {
    return this.hasServed && this.#ignored.size < this.#inherited.length;
  }

  /** Whether the substitute is to be discarded if the master ends now. */
  get mustDiscard(): boolean {
    return this.substitute !== undefined && (this.#isRejected || !this.hasDurableWrites);
  }

  /** Records the databases that the master must continue with. Call it before each of its starts. */
  async recordInherited(): Promise<void> {
    const { shipped, databases, ownNames } = this.#deps;
    // In an adoption or a recovery, the master starts before the log has the databases.
    const listing = shipped.databases.length === 0 ? await this.#tryList() : undefined;

    const ignored = new Map<string, Ignored>();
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

  /** Decides whether a database that a listing has found is shipped as a database. */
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

  /** Looks for new databases now, because the next cut may be hours away during a first upload. */
  async search(): Promise<void> {
    await this.review();
    if (!this.usesAll) await this.#tryList();
  }

  /** Updates `substitute` and `doubt` with what the master has opened or removed since. */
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
   * Calls `accept` if the master may have filled the substitute from its older data. Returns true
   * in that case. Ask before clients have written much.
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
      if (this.substitute !== undefined) this.#doubtForGood(this.substitute);
    }
    this.accept();
    return true;
  }

  /**
   * Decides whether the log keeps a database for now, although the master has deleted it. A master
   * with a wrong path may delete the folders of other machines long before it creates its own. No
   * client can have asked for a deletion that is held back.
   */
  async keepsDatabase(database: ShippedDatabase, signal: AbortSignal): Promise<boolean> {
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

  /** Lets the master serve with its new databases. The substitute becomes a doubt. */
  accept(): void {
    if (this.#isRejected) return;
    for (const created of this.#created.values()) created.isAdmitted = true;
    this.#judge();
  }

  /** Makes the substitute final, whatever the master does from now on. */
  reject(): void {
    this.#isRejected = this.substitute !== undefined;
  }

  /**
   * Returns the absolute paths of what this run has created for its substitutes. That is a whole
   * directory where possible, because masters keep other files next to a database.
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
   * Whether the log keeps this extra file for now, even if the master has deleted it. A master with
   * an empty database may take all its other files for garbage.
   */
  keepsInLog(path: string): boolean {
    if (this.usesAll || !this.#olderFiles.has(path)) return false;
    if (this.substitute !== undefined) return !this.#created.has(posix.dirname(path));
    return [...this.#removed.values()].some(({ state }) => state === "HeldBack");
  }

  /** Whether the verdict on a master that has deleted this database is still open. */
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

  #facts(): RunFacts {
    return {
      inherited: this.#inherited,
      ignored: [...this.#ignored.keys()],
      removed: [...this.#removed.keys()],
      ownNames: this.#ownNames,
      listed: this.#layout.databases,
    };
  }

  #doubtForGood(found: Substitute): void {
    const error = databaseDeleted(this.#layout.dataDirectory, found);
    this.#lastingDoubt = { ...found, evidence: "Unclear", error };
  }

  #judge(): void {
    const run = this.#facts();
    let substitute: Substitute | undefined;
    let doubt = findEarlierSubstitute(run);

    for (const created of this.#created.values()) {
      // One finding of each kind is enough, and each costs a look at all older databases.
      if ((created.isAdmitted ? doubt : substitute) !== undefined) continue;
      const found = findSubstitute(created, run);
      if (found === undefined || found.evidence === "Unclear") created.isAdmitted = true;
      else if (!created.isAdmitted && this.#removed.get(found.ignoredPath)?.state === "Shipped") {
        // Stopping this master is no use, because the next one would not find the data either.
        created.isAdmitted = true;
        this.#doubtForGood(found);
      }

      if (found === undefined) this.#created.delete(created.path);
      else if (created.isAdmitted) doubt ??= { ...found, evidence: "Unclear" };
      else substitute = found;
    }

    this.substitute = substitute && this.#findingOf(substitute);
    this.doubt = this.#lastingDoubt ?? (doubt && this.#findingOf(doubt));
  }

  #findingOf(found: Substitute): Finding {
    const { ignoredPath } = found;
    const isOlderOpen = !this.#ignored.has(ignoredPath) && !this.#removed.has(ignoredPath);
    const error = databaseIgnored(this.#layout.dataDirectory, { ...found, isOlderOpen });
    return { ...found, error };
  }

  /**
   * Returns the databases in `#ignored` that the master has opened or removed by now, and adds to
   * `#removed`.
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
   * Forgets the removals of databases that were moved or recreated. Once the master serves without
   * a substitute, it forgets all removals.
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

  /** Lists the data directory. The shipper meets the same errors, and reports them. */
  async #tryList(): Promise<DataListing | undefined> {
    try {
      return await this.#deps.list();
    } catch (error) {
      if (error instanceof MetaMasterError) return undefined;
      throw error;
    }
  }

  /** Whether this directory held a checkpoint. A master that opens one continues with its data. */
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

  #notAdmitted(): DatabaseLocation[] {
    const created = [...this.#created.values()];
    return created.filter(({ isAdmitted }) => !isAdmitted).map(({ location }) => location);
  }

  /** Returns the substitutes whose files did not exist before this run. */
  #newSubstitutes(): DatabaseLocation[] {
    return this.#notAdmitted().filter(({ path }) => !this.#isOlder(`${path}/CURRENT`));
  }

  #isOlder(local: string): boolean {
    return this.#olderFiles.has(this.#relative(local));
  }

  #relative(local: string): string {
    return relativeTo(this.#layout.dataDirectory, local);
  }
}

/** Compares two results of `#fileNames`. */
function hasNewFile(before: string, now: string): boolean {
  return now.split("/").some((name) => !before.includes(name));
}
