import { posix } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { MetaMasterError } from "../../../base/errors.ts";
import { databaseName, databaseOf } from "../../../log/format/database-name.ts";
import type { ImagePath } from "../../../log/format/entry.ts";
import type { Draft } from "../../../log/log-types.ts";
import type { ImageState } from "../../../log/format/image-state.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import { DataDirectory, type DataListing } from "../../disk/files/data-directory.ts";
import { sameListing, type ExtraFileListing } from "../../disk/files/extra-files.ts";
import { below, directoriesOf, type Layout } from "../../disk/files/layout.ts";
import type { ManifestPositions } from "../../disk/database/covered-manifests.ts";
import type { ChangingFile, Cut, DatabaseCut } from "./cut.ts";
import { DatabaseActivity } from "./database-activity.ts";
import { DatabaseSet, type DatabaseSetDeps } from "./database-set.ts";
import { DatabaseUse, type DatabaseUseDeps } from "./database-use.ts";
import type { ShippedDatabase } from "./shipped-database.ts";
import { ShippedExtraFiles, type UnprotectedFile } from "./shipped-extra-files.ts";
import { CutTaker } from "./take-cut.ts";
import type { RemovedDatabases } from "../../disk/database/removed-databases.ts";
import type { Identities } from "../../disk/local-state.ts";

/** With more files, one round for all callers costs less than a comparison for each. */
const COMPARED_MAX = 16;
/** For each reason in the status. */
const LISTED_MAX = 20;

/** Changes that must commit together with the WAL of their cut. */
export interface DependentChanges {
  /** Those whose MANIFESTs have dependent edits. */
  readonly databases: readonly ShippedDatabase[];
  /** Have the extra files changed? */
  readonly extraFiles: boolean;
}

/** What is known of a disk that is ahead of the image. */
export interface LastEpoch {
  /** How much of each MANIFEST the log covers. */
  readonly manifests: ManifestPositions;
  readonly removed: RemovedDatabases;
}

/** See `ShipConfig`. */
export interface MasterFilesConfig {
  readonly layout: Layout;
  readonly chunkBytes: number;
  readonly writeListDirectory?: string | undefined;
}

export interface MasterFilesDeps
  extends
    Omit<DatabaseSetDeps, "mayHaveCopied" | "keepsDatabase">,
    Pick<DatabaseUseDeps, "ownNames" | "mayHaveClient"> {
  readonly identities: Identities;
  /** See `ShipDeps`. */
  readonly untilWritesCount: (signal: AbortSignal) => Promise<void>;
}

/** All files of the master that are shipped: its databases, and the extra files beside them. */
export class MasterFiles {
  readonly extraFiles: ShippedExtraFiles;
  readonly activity: DatabaseActivity;
  readonly use: DatabaseUse;
  readonly #layout: Layout;
  readonly #deps: MasterFilesDeps;
  readonly #databases: DatabaseSet;
  readonly #directory: DataDirectory;
  readonly #cuts: CutTaker;
  /** Of the last cut. */
  #listing: DataListing | undefined;
  #isPrepared = false;

  constructor(config: MasterFilesConfig, deps: MasterFilesDeps) {
    const { layout, chunkBytes, writeListDirectory } = config;
    this.#layout = layout;
    this.#deps = deps;
    this.#databases = new DatabaseSet(layout, {
      ...deps,
      mayHaveCopied: (name) => this.use.mayHaveCopied(name),
      keepsDatabase: (database, signal) => this.use.keepsDatabase(database, signal),
    });
    this.extraFiles = new ShippedExtraFiles({
      ...deps,
      chunkBytes,
      writeListDirectory,
      dataDirectory: layout.dataDirectory,
      keepsInLog: (path) => this.use.keepsInLog(path),
    });
    this.activity = new DatabaseActivity({ ...deps, databases: () => this.databases });
    this.use = new DatabaseUse(layout, {
      ...deps,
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

  get databases(): readonly ShippedDatabase[] {
    return this.#databases.all;
  }

  get removedDatabases(): RemovedDatabases {
    return this.#databases.removed;
  }

  findRemovals(): Promise<void> {
    return this.#databases.findRemovals();
  }

  get unprotected(): UnprotectedFile[] {
    const unordered = this.#cuts.unordered.map((path) => ({ path, reason: "Unordered" as const }));
    const restless = this.#cuts.restless.paths.map((path) => ({
      path: `${path || "."}/`,
      reason: "Restless" as const,
    }));
    const skipped = this.#listing?.skipped ?? [];
    return [
      ...this.extraFiles.unprotected,
      ...firstOfEach([...unordered, ...restless, ...skipped, ...this.#withoutWal()]),
      ...firstOfEach(this.#crashDumps.map((path) => ({ path, reason: "CrashDump" }))),
    ];
  }

  get #crashDumps(): readonly string[] {
    return this.#listing?.crashDumps ?? [];
  }

  #withoutWal(): UnprotectedFile[] {
    const found = this.databases.filter(bypassesWal);
    if (found.length === 0) return [];
    const mayHaveJournal =
      found.length < this.databases.length || this.#deps.shipped.mayHaveJournal;
    return found.map(({ location }) => ({
      path: `${posix.relative(this.#layout.dataDirectory, location.path) || "."}/`,
      reason: mayHaveJournal ? "NoOwnWal" : "NoWal",
    }));
  }

  /** The master has not started yet. */
  async diskEqualsImage({ sequences }: ImageState, signal: AbortSignal): Promise<void> {
    await this.prepare();
    await this.extraFiles.begin(true);
    for (const database of this.databases) {
      const last = sequences.get(database.name);
      await database.diskEqualsImage(last === undefined ? undefined : BigInt(last), signal);
    }
  }

  /** See `ShippedDatabase.resume`. Throws like `takeCut`. */
  async resume(
    { sequences }: ImageState,
    { manifests, removed }: LastEpoch,
    signal: AbortSignal,
  ): Promise<boolean> {
    await this.prepare();
    await this.extraFiles.begin(false);
    await this.#databases.resumeRemovals(removed);
    if (this.removedDatabases.size > 0) return false;
    for (const database of this.databases) {
      const last = sequences.get(database.name);
      const known = manifests.get(database.name);
      if (!(await database.resume(known, last === undefined ? undefined : BigInt(last), signal)))
        return false;
    }
    return this.databases.length > 0;
  }

  /** Call it when the last cut is with the log writer. */
  get coveredManifests(): ManifestPositions {
    const covered = this.databases.filter(({ isCovered }) => isCovered);
    return new Map(covered.map(({ name, manifest }) => [name, manifest.position]));
  }

  /**
   * The master has ended, and the image has all that it wrote. False if new WAL must wait for a
   * checkpoint after the next start.
   */
  expectRestart(): boolean {
    return this.databases.every((database) => database.expectRestart());
  }

  /** Takes over the WALs that an earlier run retained and did not ship. */
  async prepare(): Promise<void> {
    if (this.#isPrepared) return;
    await this.#databases.prepare();
    this.#isPrepared = true;
  }

  /** Measures all files at one instant and reads the MANIFESTs up to there. */
  async takeCut(signal: AbortSignal): Promise<Cut> {
    await this.#databases.forgetRemoved();
    const cut = await this.#takeShippableCut(signal);
    this.extraFiles.noticed(cut.extraFiles);
    this.#deps.listings.keepOnly(this.directories());
    await this.#databases.follow(cut, signal);
    for (const { wals, manifest } of this.databases) {
      const wal = wals.get(manifest.state.bypassedWal);
      if (wal !== undefined) wal.wasBypassed = true;
    }
    return cut;
  }

  /** Takes a cut. If the master has a substitute for its database, waits for the verdict on that. */
  async #takeShippableCut(signal: AbortSignal): Promise<Cut> {
    for (;;) {
      const cut = await this.#cuts.take(signal);
      if (this.use.substitute === undefined) return cut;
      await this.#deps.untilWritesCount(signal);
      // Otherwise the new database was admitted, and the next cut has it as a database.
      if (this.use.substitute !== undefined) return cut;
    }
  }

  /**
   * Does the disk hold exactly this cut again? Only compares what the file system reports about the
   * files, which takes microseconds. False if that isn't certain, or takes longer. Databases only
   * grow, but extra files may have changed and changed back in the meantime.
   */
  async isUnchanged(cut: Cut): Promise<boolean> {
    // The directory, CURRENT and the MANIFEST.
    const own = [...cut.databases.values()].reduce((sum, { wals }) => sum + wals.length + 3, 0);
    if (own + cut.extraFiles.length > COMPARED_MAX) return false;
    for (const database of this.databases) {
      const part = cut.databases.get(database.name);
      if (part === undefined || !(await database.isUnchanged(part))) return false;
    }
    const { extraFiles, crashDumps, found, problem } = await this.#list();
    if (found.length > 0 || problem !== undefined) return false;
    if (this.use.substitute !== undefined) return false;
    if (!isDeepStrictEqual(crashDumps, this.#crashDumps)) return false;
    return sameListing(cut.extraFiles, extraFiles) && this.extraFiles.isCurrent(extraFiles);
  }

  /**
   * At least one of these files and directories changes with everything that the master writes
   * after this cut. Empty if that isn't certain.
   */
  changingFiles(cut: Cut | undefined): readonly ChangingFile[] {
    if (cut === undefined || !this.extraFiles.isCurrent(cut.extraFiles)) return [];
    const files = this.databases.map((each) => each.changingFiles(cut.databases.get(each.name)));
    if (files.length === 0 || files.some(({ length }) => length === 0)) return [];
    const extraFiles = cut.extraFiles.map(({ local }) => ({ path: local, onlyGrows: false }));
    // The master may write data into a file that has looked like a dump so far.
    for (const path of this.#crashDumps) {
      extraFiles.push({ path: below(this.#layout.dataDirectory, path), onlyGrows: false });
    }
    return [...new Map([...files.flat(), ...extraFiles].map((each) => [each.path, each])).values()];
  }

  /** Checks the WAL of the cut before a group with it begins. Throws if it can't be read. */
  async readAhead(cut: Cut, signal: AbortSignal): Promise<void> {
    for (const [database, part] of this.#partsOf(cut)) await database.readAhead(part, signal);
  }

  /**
   * Undefined if the WAL of the cut can be shipped by itself. That of several databases can't: a
   * part of it is not a state that a crash could have left.
   */
  dependentChanges(cut: Cut): DependentChanges | undefined {
    const databases = this.databases.filter(({ hasDependentEdits }) => hasDependentEdits);
    const extraFiles = !this.extraFiles.has(cut.extraFiles);
    const written = this.#partsOf(cut).filter(([database, part]) => database.hasNewWal(part));
    return databases.length > 0 || extraFiles || written.length > 1
      ? { databases, extraFiles }
      : undefined;
  }

  /** Do MANIFESTs have edits that the image lacks? */
  get haveManifestsGrown(): boolean {
    return this.databases.some(({ hasManifestGrown }) => hasManifestGrown);
  }

  toLocal(file: ImagePath): string | undefined {
    return this.#databases.get(databaseOf(file))?.toLocal(file) ?? this.extraFiles.toLocal(file);
  }

  /** Bytes of WAL that were not read yet. If they can't be measured, the next cut reports why. */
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

  databaseDirectories(): string[] {
    return directoriesOf(this.databases.map(({ location }) => location));
  }

  /** Where changes show. */
  directories(): string[] {
    const others = (this.#listing?.extraFiles ?? []).filter(({ stat }) => stat.kind !== "file");
    const own = this.databaseDirectories();
    return [...new Set([this.#layout.dataDirectory, ...own, ...others.map(({ local }) => local)])];
  }

  /** Why a barrier can't cover everything that was on the disk. */
  problem(hasMasterEnded: boolean): unknown {
    const problem = this.databases.map((each) => each.problem(hasMasterEnded)).find(Boolean);
    return problem ?? this.#listing?.problem;
  }

  get linkError(): Error | undefined {
    return this.databases.find(({ wals }) => wals.linkError)?.wals.linkError;
  }

  get absent(): MetaMasterError | undefined {
    return this.#databases.absent;
  }

  /** An entry is durable. Returns the WAL bytes that it made durable. */
  durable(draft: Draft): number {
    this.#databases.stored(draft);
    let bytes = 0;
    for (const operation of draft.operations) {
      if (operation.type !== "append") continue;
      const database = this.#databases.get(databaseOf(operation.file));
      const parsed = parseFileName(operation.file.slice(operation.file.indexOf("/") + 1));
      const wal = parsed?.type === "wal" ? database?.wals.get(parsed.number) : undefined;
      // A file that was replaced begins again; entries of the old one may still be on their way.
      if (wal?.durable !== operation.offset) continue;
      wal.durable = operation.offset + operation.bytes.length;
      bytes += operation.bytes.length;
    }
    return bytes;
  }

  /** Removes what was retained of WALs that are shipped whole. */
  async releaseShipped(): Promise<void> {
    for (const { wals } of this.databases) await wals.releaseShipped();
  }

  /** What the next cut measures is final. */
  masterEnded(): void {
    for (const database of this.databases) database.masterEnded();
  }

  async close(): Promise<void> {
    for (const database of this.databases) await database.close();
  }

  #partsOf(cut: Cut): (readonly [ShippedDatabase, DatabaseCut])[] {
    return this.databases.flatMap((database) => {
      const part = cut.databases.get(database.name);
      return part?.manifest === undefined ? [] : [[database, part] as const];
    });
  }

  #list(): Promise<DataListing> {
    const known = this.databases.map(({ location }) => location);
    return this.#directory.list(known, {
      isLocked: this.#deps.isLocked,
      admit: (database) => this.use.admit(database),
    });
  }

  async #discover(): Promise<ExtraFileListing> {
    const listing = await this.#list();
    for (const location of listing.found) await this.#databases.add(location);
    this.#listing = listing;
    return listing.extraFiles;
  }
}

/** The master has flushed rows that it wrote without the WAL, and has not used the WAL since. */
function bypassesWal({ wals }: ShippedDatabase): boolean {
  const newest = wals.files.at(-1);
  return newest?.wasBypassed === true && newest.cursor.batches === 0;
}

function firstOfEach(files: readonly UnprotectedFile[]): UnprotectedFile[] {
  const counts = new Map<string, number>();
  return files.filter(({ reason }) => {
    const count = (counts.get(reason) ?? 0) + 1;
    counts.set(reason, count);
    return count <= LISTED_MAX;
  });
}
