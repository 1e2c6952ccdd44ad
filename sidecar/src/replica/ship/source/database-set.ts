import { MetaMasterError } from "../../../base/errors.ts";
import { databaseName } from "../../../log/format/database-name.ts";
import type { Draft } from "../../../log/log-types.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import { ImageLayout } from "../../disk/files/image-layout.ts";
import { below, type DatabaseLocation, type Layout } from "../../disk/files/layout.ts";
import type { Cut } from "./cut.ts";
import { ShippedDatabase, type ShippedDatabaseDeps } from "./shipped-database.ts";
import {
  databaseInstanceId,
  type RemovedDatabases,
} from "../../disk/database/removed-databases.ts";

/**
 * How long the master must keep running after a removal to have survived it. An exit is noticed
 * within this time. It is shorter than the time after which `Suspicion` reports damage.
 */
const OUTLIVED_MS = 1000;

export interface DatabaseSetDeps extends Omit<
  ShippedDatabaseDeps,
  "others" | "checkMasterSurvived" | "dataDirectory"
> {
  /** Decides whether the log keeps a deleted database for now. See `DatabaseUse.decideKeepInLog`. */
  readonly decideKeepInLog: (database: ShippedDatabase, signal: AbortSignal) => Promise<boolean>;
}

/**
 * The databases that the primary ships: those that the log already has, and those that the master
 * creates. It also records which of them the master has removed.
 */
export class DatabaseSet {
  /** All databases. Each change creates a new array, so callers can compare it by identity. */
  all: readonly ShippedDatabase[] = [];
  readonly #byName = new Map<string, ShippedDatabase>();
  readonly #layout: Layout;
  readonly #deps: DatabaseSetDeps;
  /** The monotonic time at which each database's removal was first seen, by name. */
  readonly #removedMs = new Map<string, number>();
  /** The databases that the master has removed or replaced, until the bucket has that change. */
  readonly removed = new Map<string, string>();
  /** The names of the databases whose removal a cut has confirmed, and not only `findRemovals`. */
  readonly #removedInCut = new Set<string>();
  /**
   * The databases that have left `all` while their removal is still in flight, by name. The master
   * may create another database in the same directory, which `findRemovals` must record.
   */
  readonly #forgotten = new Map<string, ShippedDatabase>();
  #cut: Cut | undefined;
  #hasSeenAny = false;

  constructor(layout: Layout, deps: DatabaseSetDeps) {
    this.#layout = layout;
    this.#deps = deps;
  }

  /** Returns the database with this name, or undefined if it isn't tracked. */
  get(name: string): ShippedDatabase | undefined {
    return this.#byName.get(name);
  }

  /**
   * Starts tracking the databases that the log has, except excluded ones. Takes over the unshipped
   * WALs that an earlier run has retained for them, and deletes that run's other hard links.
   */
  async prepare(): Promise<void> {
    const { links, shipped } = this.#deps;
    const layout = new ImageLayout(this.#layout);
    const known = layout.databasesOf(shipped.files).filter(({ path }) => !layout.isExcluded(path));

    const names = new Set(known.map(({ name }) => name));
    const kept = await links.prepare(
      (folder, file) => names.has(folder) && parseFileName(file)?.type === "wal",
    );

    for (const location of known) {
      const { wals } = this.get(location.name) ?? (await this.add(location));
      for (const file of kept.get(location.name) ?? []) await wals.adoptLeftover(file);
    }
  }

  /**
   * Starts tracking a database, creates the folder for its hard links, and returns the database.
   */
  async add(location: DatabaseLocation): Promise<ShippedDatabase> {
    await this.#stopWatching(location.name);
    await this.#deps.links.addFolder(location.name);
    const database: ShippedDatabase = new ShippedDatabase(location, {
      ...this.#deps,
      dataDirectory: this.#layout.dataDirectory,
      others: () => this.#presentDatabases(),
      checkMasterSurvived: (name) => this.#checkMasterSurvived(name),
    });
    this.#byName.set(location.name, database);
    this.all = [...this.all, database];
    this.#hasSeenAny = true;
    return database;
  }

  /**
   * Reads each database's MANIFEST up to the cut, and records which databases the master has
   * removed or replaced. For a deleted database, it also decides whether the log keeps it for now.
   * Throws the errors of `ShippedDatabase.follow` and `HistoryGuard.checkReplacement`.
   */
  async follow(cut: Cut, signal: AbortSignal): Promise<void> {
    this.#cut = cut;
    for (const database of this.all) {
      const part = cut.databases.get(database.name);
      if (part?.manifest !== undefined) this.#removedMs.delete(database.name);
      if (part !== undefined) await database.follow(part, signal);
      if (this.removed.get(database.name)) await database.guard.checkReplacement();
      if (database.isGone || database.isKeptInLog) {
        database.keepInLog(await this.#deps.decideKeepInLog(database, signal));
      }

      if (database.replaced && !database.isKeptInLog) {
        await this.#noteRemoval(database);
        this.#removedInCut.add(database.name);
      } else if (!this.#removedInCut.has(database.name)) {
        this.removed.delete(database.name);
      }
    }
  }

  /**
   * Takes over the removals that the last epoch has recorded but not shipped, and marks those
   * databases as replaced. Skips a database whose directory holds a different instance by now. Call
   * it after `prepare`.
   */
  async resumeRemovals(removed: RemovedDatabases): Promise<void> {
    for (const database of this.all) {
      const { name, location } = database;
      const instance = removed.get(name);
      if (
        instance === undefined ||
        instance !== (await databaseInstanceId(this.#deps.fs, location))
      ) {
        continue;
      }

      this.removed.set(name, instance);
      this.#removedInCut.add(name);
      await database.guard.rememberReplacement(instance, true);
      await database.replace("was removed in the last epoch");
    }
  }

  /**
   * Updates `removed` from the disk, without taking a cut. Call it while shipping waits for the
   * bucket, and so takes no cuts. Does nothing unless the master is running.
   */
  async findRemovals(): Promise<void> {
    const forgotten = [...this.#forgotten.values()].filter(({ name }) => this.removed.has(name));
    for (const database of [...this.all, ...forgotten]) {
      const { name, guard, location } = database;
      if (this.#deps.master() !== "Running") return;
      if (this.#removedInCut.has(name) || (await guard.detectRemoval(this.removed.has(name)))) {
        await this.#noteRemoval(database);
      } else if (!database.replaced) {
        // `detectRemoval` is also false once a cut has accepted the replacement and reset the guard.
        // The record must stay in that case.
        this.removed.delete(name);
      }
      if (this.#removedMs.has(name) && (await databaseInstanceId(this.#deps.fs, location)) !== "") {
        this.#removedMs.delete(name);
      }
    }
  }

  /**
   * Records the database in `removed`, together with the instance that its directory holds now.
   * Does nothing if the master isn't running. A recorded replacement stays recorded until the
   * master is known to have removed it too, because a replacement can be lost like any other
   * database.
   */
  async #noteRemoval({ name, location, guard }: ShippedDatabase): Promise<void> {
    const recorded = this.removed.get(name) ?? "";
    const instance = await databaseInstanceId(this.#deps.fs, location);
    const isNew = instance !== recorded;
    if (isNew && recorded !== "" && !(await guard.detectRemovalOfReplacement())) return;
    if (this.#deps.master() !== "Running") return;

    this.removed.set(name, instance);
    await guard.rememberReplacement(instance, isNew);
  }

  /**
   * Records that the bucket has this entry. A database leaves `removed` once the bucket has the
   * whole group of entries for its last removal or replacement.
   */
  recordStored({ operations, more }: Draft): void {
    for (const operation of operations) this.#deps.shipped.recordStored(operation);
    if (more) return;

    for (const name of this.#removedInCut) {
      if (this.#isRemovalUnstored(name)) continue;
      this.#removedInCut.delete(name);
      this.removed.delete(name);
    }
  }

  /** Returns true if a removal or replacement of the database is in flight, or in no entry yet. */
  #isRemovalUnstored(name: string): boolean {
    const { shipped } = this.#deps;
    if (shipped.isCurrentInFlight(name)) return true;

    const database = this.get(name);
    if (database === undefined || !database.replaced) return false;
    return !database.isGone || shipped.filesOf(name).length > 0;
  }

  /**
   * Stops tracking the databases that neither the disk nor the log has any more. Closes their
   * files, and deletes their hard links and metrics.
   */
  async forgetRemoved(): Promise<void> {
    const { links, shipped } = this.#deps;
    for (const name of this.#forgotten.keys()) {
      if (!this.removed.has(name)) await this.#stopWatching(name);
    }

    for (const database of this.all) {
      const { name } = database;
      if (!database.isGone || shipped.filesOf(name).length > 0) continue;

      // The master deletes WALs one by one, so some may have been found again during the removal.
      await database.wals.restart();
      await database.close();
      await links.removeFolder(name);
      this.#deps.metrics.databaseRemoved(name);
      this.#byName.delete(name);
      this.#removedMs.delete(name);
      this.all = this.all.filter((each) => each !== database);
      this.#forgotten.set(name, database);
    }
  }

  /** Makes `findRemovals` ignore a forgotten database, and deletes the links that it has made. */
  async #stopWatching(name: string): Promise<void> {
    const database = this.#forgotten.get(name);
    this.#forgotten.delete(name);
    await database?.guard.close();
  }

  /**
   * Returns a `DatabaseMissing` error if no database was found yet, or if one that the setting
   * `databases` lists is missing. A barrier might then protect nothing, because the master may be
   * writing to another directory.
   */
  get absent(): MetaMasterError | undefined {
    const { dataDirectory, databases } = this.#layout;
    const missing = databases.find((path) => this.get(databaseName(path))?.isGone ?? true);
    if (missing === undefined && this.#hasSeenAny) return undefined;
    const path = below(dataDirectory, missing ?? "");
    return new MetaMasterError("DatabaseMissing", `There is no database in ${path} yet.`, {
      details: { path },
    });
  }

  /** Returns the directory and the MANIFEST name of each database that existed at the last cut. */
  #presentDatabases(): { readonly path: string; readonly manifest: string }[] {
    return this.all.flatMap(({ name, location: { path } }) => {
      const manifest = this.#cut?.databases.get(name)?.manifest?.name;
      return manifest === undefined ? [] : [{ path, manifest }];
    });
  }

  /**
   * Checks whether the master has survived the removal of this database. That is the case if it:
   *
   * - was stopped on request, and has left another database;
   * - is running, and holds the LOCK of a database that exists; or
   * - is still running after `OUTLIVED_MS`. The first call that gets this far starts the timer.
   */
  #checkMasterSurvived(name: string): boolean {
    const { clock, isLocked } = this.#deps;
    const master = this.#deps.master();
    if (master !== "Running") return master === "Stopped" && this.#presentDatabases().length > 0;
    if (this.#presentDatabases().some(({ path }) => isLocked(`${path}/LOCK`))) return true;

    const sinceMs = this.#removedMs.get(name) ?? clock.monotonicMs();
    this.#removedMs.set(name, sinceMs);
    return clock.monotonicMs() - sinceMs >= OUTLIVED_MS;
  }
}
