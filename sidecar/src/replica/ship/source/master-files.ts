import { posix } from "node:path";
import { MetaMasterError } from "../../../base/errors.ts";
import { databaseName, databaseOf } from "../../../log/format/database-name.ts";
import type { ReplicatedPath } from "../../../log/format/entry.ts";
import type { Draft } from "../../../log/log-types.ts";
import type { FileSet } from "../../../log/format/file-set.ts";
import { DataDirectory, type DataListing } from "../../disk/files/data-directory.ts";
import type { ExtraFileListing } from "../../disk/files/extra-files.ts";
import { directoriesOf, type Layout } from "../../disk/files/layout.ts";
import type { ManifestPositions } from "../../disk/database/covered-manifests.ts";
import type { Cut, DatabaseCut } from "./cut.ts";
import { DatabaseActivity } from "./database-activity.ts";
import { DatabaseSet, type DatabaseSetDeps } from "./database-set.ts";
import { InheritedDatabases } from "./inherited-databases.ts";
import type { ShippedDatabase } from "./shipped-database.ts";
import {
  ShippedExtraFiles,
  type ShippedExtraFilesDeps,
  type UnprotectedFile,
} from "./shipped-extra-files.ts";
import { CutTaker } from "./take-cut.ts";
import type { Identities } from "../../disk/local-state.ts";

/** The most unprotected files that the status lists for each reason. */
const LISTED_MAX = 20;

/** Changes that must commit together with the WAL of their cut. */
export interface DependentChanges {
  /** The databases whose MANIFESTs have edits that replaying the WAL can't reproduce. */
  readonly databases: readonly ShippedDatabase[];
  /** Have the extra files changed? */
  readonly extraFiles: boolean;
}

/** What a cut has found that may keep its writes from being acknowledged. */
export interface CutFindings {
  /**
   * The error to report if there was no database yet, or not all that the setting `databases`
   * lists.
   */
  readonly absent: MetaMasterError | undefined;
  /** The files for which a barrier promises less than usual. A later cut may show others. */
  readonly unprotectedFiles: readonly UnprotectedFile[];
}

/** The settings that `MasterFiles` needs. `ShipConfig` describes them. */
export interface MasterFilesConfig {
  readonly layout: Layout;
  readonly chunkBytes: number;
  readonly writeListDirectory?: string | undefined;
  readonly onlyClientsWait?: boolean;
}

export interface MasterFilesDeps extends Omit<DatabaseSetDeps, "keepsDatabase"> {
  readonly identities: Identities;
  readonly findMapped?: ShippedExtraFilesDeps["findMapped"];
  /** Returns whether the file at this path in the data directory is a text log. */
  readonly isTextLog?: ((path: string) => boolean) | undefined;
  /** Returns a cut without the files that are uploaded in the background first. */
  readonly withoutStaged: (cut: Cut) => Cut;
}

/**
 * The shipper's view of the master's files: its databases, and the extra files beside them. It
 * takes cuts (the sizes of all files at one instant), and tells how they differ from the file set.
 */
export class MasterFiles {
  readonly extraFiles: ShippedExtraFiles;
  readonly activity: DatabaseActivity;
  readonly inherited: InheritedDatabases;
  readonly #layout: Layout;
  readonly #deps: MasterFilesDeps;
  readonly #databases: DatabaseSet;
  readonly #directory: DataDirectory;
  readonly #cuts: CutTaker;
  /** The listing of the data directory at the last cut. */
  #listing: DataListing | undefined;
  #isPrepared = false;
  /** The last cut has left out a staged checkpoint, which a later cut must add. */
  #hasStaged = false;

  constructor(config: MasterFilesConfig, deps: MasterFilesDeps) {
    const { layout, chunkBytes, writeListDirectory, onlyClientsWait = false } = config;
    this.#layout = layout;
    this.#deps = deps;
    this.#databases = new DatabaseSet(layout, {
      ...deps,
      keepsDatabase: (location) => this.inherited.keepsDatabase(location),
    });
    this.extraFiles = new ShippedExtraFiles({
      ...deps,
      chunkBytes,
      writeListDirectory,
      dataDirectory: layout.dataDirectory,
      keepsInLog: (path) => this.inherited.keepsExtraFile(path),
    });
    this.activity = new DatabaseActivity({ ...deps, databases: () => this.databases });
    this.inherited = new InheritedDatabases(layout, {
      ...deps,
      onlyClientsWait,
      databases: () =>
        this.databases.filter(({ isGone }) => !isGone).map(({ location }) => location),
      list: () => this.#list(),
    });
    this.#directory = new DataDirectory(deps.fs, deps.listings, layout, deps.shipped.files);
    this.#cuts = new CutTaker({
      clock: deps.clock,
      list: () => this.#discover(),
      stat: (local) => deps.fs.stat(local),
      databases: () => this.databases,
      order: layout.databases.map(databaseName),
    });
  }

  /** Returns all tracked databases, including those whose removal is still being shipped. */
  get databases(): readonly ShippedDatabase[] {
    return this.#databases.all;
  }

  /**
   * Returns the files for which a barrier guarantees less than usual, for the status. It lists at
   * most `LISTED_MAX` for each reason, except for `TooLarge` and `ChangesWhileRead`.
   */
  get unprotected(): UnprotectedFile[] {
    const unordered = this.#cuts.unordered.map((path) => ({ path, reason: "Unordered" as const }));
    const restless = this.#cuts.restless.paths.map((path) => ({
      path: directoryLabel(path),
      reason: "Restless" as const,
    }));
    const skipped = this.#listing?.skipped ?? [];
    return [
      ...this.extraFiles.unprotected,
      ...limitPerReason([...unordered, ...restless, ...skipped, ...this.#withoutWal()]),
      ...limitPerReason(this.#crashDumps.map(({ path }) => ({ path, reason: "CrashDump" }))),
    ];
  }

  /** Returns what the last cut has found that may keep its writes from being acknowledged. */
  get findings(): CutFindings {
    return { absent: this.absent, unprotectedFiles: this.unprotected };
  }

  /** Returns the crash dumps that the last cut has found. */
  get #crashDumps(): ExtraFileListing {
    return this.#listing?.crashDumps ?? [];
  }

  /** Returns a status entry for each database that the master writes with `disableWAL`. */
  #withoutWal(): UnprotectedFile[] {
    const found = this.databases.filter((each) => each.hasUnloggedRows || bypassesWal(each));
    if (found.length === 0) return [];
    const others = this.databases.filter((each) => !found.includes(each));
    const mayHaveJournal = others.length > 0 || this.#deps.shipped.mayHaveJournal;
    // Unflushed rows can only be recovered from a journal that the master is writing.
    const writesJournal =
      others.some((each) => each.hasWrittenWal) ||
      this.extraFiles.possibleJournals.some((path) => this.#deps.isTextLog?.(path) !== true);

    return found.map(({ location, hasUnloggedRows, hasSkippedOnlyAtStart }): UnprotectedFile => {
      const path = directoryLabel(posix.relative(this.#layout.dataDirectory, location.path));
      // A master may replay its journal when it starts, before it writes to that journal again.
      const hasJournal = writesJournal || (mayHaveJournal && hasSkippedOnlyAtStart);
      if (hasUnloggedRows && !hasJournal) return { path, reason: "NoWal", missesWrites: true };
      return { path, reason: mayHaveJournal ? "NoOwnWal" : "NoWal" };
    });
  }

  /**
   * Initializes the tracking of all files from a disk that holds exactly what the log has, so that
   * new writes can be shipped without a checkpoint. Call it before the master starts.
   */
  async startFromFileSet({ sequences }: FileSet, signal: AbortSignal): Promise<void> {
    await this.prepare();
    await this.extraFiles.begin(true);
    for (const database of this.databases) {
      const last = sequences.get(database.name);
      await database.startFromFileSet(last === undefined ? undefined : BigInt(last), signal);
    }
  }

  /**
   * Initializes the tracking of all files from a disk that is ahead of the log, before the master
   * starts. Returns true if there are databases and the log lacks only WAL of them, so that no
   * checkpoint must come first. `manifests` is how much of each MANIFEST the log covered in the
   * last epoch. Throws the errors of `takeCut`.
   */
  async resume(
    { sequences }: FileSet,
    manifests: ManifestPositions,
    signal: AbortSignal,
  ): Promise<boolean> {
    await this.prepare();
    await this.extraFiles.begin(false);

    for (const database of this.databases) {
      const last = sequences.get(database.name);
      const known = manifests.get(database.name);
      if (!(await database.resume(known, last === undefined ? undefined : BigInt(last), signal))) {
        return false;
      }
    }
    return this.databases.length > 0 && !this.hasExcludedDatabase;
  }

  /**
   * Whether the log still has a database that this member excludes. A checkpoint must remove it
   * before any WAL is shipped, or another member's master could take that stale copy for current.
   */
  get hasExcludedDatabase(): boolean {
    return this.#deps.shipped.databases.some((name) => this.#databases.get(name) === undefined);
  }

  /**
   * Returns the MANIFEST position of each database whose rows are all in the log, for a later
   * `resume`. Read it only after the last cut was passed to the log writer.
   */
  get coveredManifests(): ManifestPositions {
    const covered = this.databases.filter(({ isCovered }) => isCovered);
    return new Map(covered.map(({ name, manifest }) => [name, manifest.position]));
  }

  /**
   * Prepares the databases to continue shipping WAL after the master restarts. Returns false if a
   * checkpoint must come first. Call it once the master has exited and all its writes are shipped.
   */
  expectRestart(): boolean {
    return this.databases.every((database) => database.expectRestart());
  }

  /**
   * Starts tracking the databases that the log has, and takes over the WALs that an earlier run has
   * retained but not shipped. Does nothing once it has succeeded.
   */
  async prepare(): Promise<void> {
    if (this.#isPrepared) return;
    await this.#databases.prepare();
    this.#isPrepared = true;
  }

  /**
   * Measures all files at one instant, and returns the result. Also brings the tracked state up to
   * that instant: finds new and removed databases, retains new WALs, notes changed extra files, and
   * reads the MANIFESTs. Its errors include `DamageFound`, `CutOutdated` and `CutUnsettled`.
   */
  async takeCut(signal: AbortSignal): Promise<Cut> {
    await this.#databases.forgetRemoved();
    const measured = await this.#takeShippableCut(signal);
    const cut = this.#deps.withoutStaged(measured);
    this.#hasStaged = cut !== measured;
    this.extraFiles.recordCut(cut.extraFiles);
    this.#deps.listings.keepOnly(this.directories());
    await this.#databases.follow(cut, signal);

    for (const { wals, manifest } of this.databases) {
      const wal = wals.get(manifest.state.bypassedWal);
      if (wal !== undefined) wal.wasBypassed = true;
    }
    return cut;
  }

  /**
   * Measures all files at one instant. Waits while the master breaks the rule for new and deleted
   * databases, and throws `DatabaseIgnored` if it is stopped for that.
   */
  async #takeShippableCut(signal: AbortSignal): Promise<Cut> {
    for (;;) {
      const cut = await this.#cuts.take(signal);
      if (!(await this.inherited.waitWhileHeld(signal))) return cut;
    }
  }

  /**
   * Returns all directories of the last cut, and its files outside of the databases, if any later
   * change of them is sure to show in a modification time. Otherwise returns undefined, and also if
   * the log lacks one of their changes. Call it once the cut is shipped.
   */
  restingFiles({ extraFiles }: Cut): ExtraFileListing | undefined {
    const isShipped = !this.#hasStaged && this.extraFiles.has(extraFiles);
    if (!isShipped || !this.#cuts.wasAtRest || this.inherited.violation) return undefined;
    // The master may write data into a file that has looked like a dump so far.
    return [...extraFiles, ...this.#crashDumps];
  }

  /**
   * Reads and checks all WAL records up to the cut, without shipping them. Requires a checkpoint if
   * that reveals a gap or a replaced database. Throws if a needed WAL can't be read. Call it before
   * a group of entries begins, because a group can't be abandoned.
   */
  async readAhead(cut: Cut, signal: AbortSignal): Promise<void> {
    for (const [database, part] of this.partsOf(cut)) await database.readAhead(part, signal);
  }

  /**
   * Returns the changes that must be shipped in one atomic group with the cut's WAL, or undefined
   * if the WAL can be shipped by itself. New WAL in several databases also needs a group, because a
   * part of it is not a state that a crash could have left.
   */
  dependentChanges(cut: Cut): DependentChanges | undefined {
    const databases = this.databases.filter(({ hasDependentEdits }) => hasDependentEdits);
    const extraFiles = !this.extraFiles.has(cut.extraFiles);
    const written = this.partsOf(cut).filter(([database, part]) => database.hasNewWal(part));
    return databases.length > 0 || extraFiles || written.length > 1
      ? { databases, extraFiles }
      : undefined;
  }

  /** Returns true if any MANIFEST has edits that the log lacks. */
  get haveManifestsGrown(): boolean {
    return this.databases.some(({ hasManifestGrown }) => hasManifestGrown);
  }

  /**
   * Converts a file's path in the log to its path on the disk. Returns undefined if it is neither
   * an extra file nor part of a tracked database.
   */
  toLocal(file: ReplicatedPath): string | undefined {
    return this.#databases.get(databaseOf(file))?.toLocal(file) ?? this.extraFiles.toLocal(file);
  }

  /**
   * Finds, retains and measures the WALs, and returns how many of their bytes were not read yet.
   * Returns Infinity if they can't be measured. The next cut then reports the error.
   */
  async peek(): Promise<number> {
    let bytes = 0;
    try {
      for (const { wals } of this.databases) bytes += await wals.peek();
      return bytes;
    } catch (error) {
      if (error instanceof MetaMasterError) return Number.POSITIVE_INFINITY;
      throw error;
    }
  }

  /** Returns the directories of all databases, including separate WAL directories. */
  databaseDirectories(): string[] {
    return directoriesOf(this.databases.map(({ location }) => location));
  }

  /** Returns the directories in which the master may change files, as of the last cut. */
  directories(): string[] {
    const others = (this.#listing?.extraFiles ?? []).filter(({ stat }) => stat.kind !== "file");
    const own = this.databaseDirectories();
    return [...new Set([this.#layout.dataDirectory, ...own, ...others.map(({ local }) => local)])];
  }

  /**
   * Returns the error that keeps a barrier from covering all files, or undefined if there is none.
   */
  problem(hasMasterEnded: boolean): unknown {
    const problem = this.databases.map((each) => each.problem(hasMasterEnded)).find(Boolean);
    return problem ?? this.#listing?.problem;
  }

  /** Returns why an unshipped WAL couldn't be retained by a link or a copy, or undefined. */
  get linkError(): Error | undefined {
    return this.databases.find(({ wals }) => wals.linkError)?.wals.linkError;
  }

  /**
   * Returns a `DatabaseMissing` error if there is no database yet, or a configured one is missing.
   */
  get absent(): MetaMasterError | undefined {
    return this.#databases.absent;
  }

  /** Records that the bucket or both tails have this draft: advances the durable size of its WALs. */
  recordAcknowledged({ operations }: Draft): void {
    for (const operation of operations) {
      if (operation.type !== "append") continue;
      const { file, offset, bytes } = operation;
      const wal = this.#databases.get(databaseOf(file))?.wals.withPath(file);
      // A file that was replaced begins again; entries of the old one may still be on their way.
      if (wal?.durable === offset) wal.durable = offset + bytes.length;
    }
  }

  /** Deletes the links and copies of the finished WALs that are completely durable. */
  async releaseShipped(): Promise<void> {
    for (const { wals } of this.databases) await wals.releaseShipped();
  }

  /** Records that the master has exited, so that the WAL sizes of the next cut count as final. */
  recordMasterExit(): void {
    for (const database of this.databases) database.recordMasterExit();
  }

  /** Closes the open files of all databases, and deletes the links to their IDENTITY and LOCK. */
  async close(): Promise<void> {
    for (const database of this.databases) await database.close();
  }

  /** Pairs each database that exists in the cut with its part of the cut. */
  partsOf(cut: Cut): (readonly [ShippedDatabase, DatabaseCut])[] {
    return this.databases.flatMap((database) => {
      const part = cut.databases.get(database.name);
      return part?.manifest === undefined ? [] : [[database, part] as const];
    });
  }

  /** Lists the data directory, and passes each new database to `InheritedDatabases.admit`. */
  #list(): Promise<DataListing> {
    const known = this.databases.map(({ location }) => location);
    return this.#directory.list(known, {
      isLocked: this.#deps.isLocked,
      admit: (database) => this.inherited.admit(database),
      onClosed: (database) => this.inherited.checkClosed(database),
    });
  }

  /**
   * Lists the data directory and keeps the listing, adds new databases, and returns the extra
   * files.
   */
  async #discover(): Promise<ExtraFileListing> {
    const listing = await this.#list();
    for (const location of listing.found) await this.#databases.add(location);
    this.#listing = listing;
    return listing.extraFiles;
  }
}

/**
 * Returns true if the master has flushed rows that it wrote with `disableWAL`, and has not used the
 * WAL since.
 */
function bypassesWal({ wals }: ShippedDatabase): boolean {
  const newest = wals.files.at(-1);
  return newest?.wasBypassed === true && newest.cursor.batches === 0;
}

/** Formats a relative directory path for the status, with a trailing slash. "" becomes "./". */
function directoryLabel(path: string): string {
  return path === "" ? "./" : `${path}/`;
}

/** Returns the first `LISTED_MAX` files for each reason, in their original order. */
function limitPerReason(files: readonly UnprotectedFile[]): UnprotectedFile[] {
  const counts = new Map<string, number>();
  return files.filter(({ reason }) => {
    const count = (counts.get(reason) ?? 0) + 1;
    counts.set(reason, count);
    return count <= LISTED_MAX;
  });
}
