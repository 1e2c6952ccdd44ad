import { MetaMasterError } from "../../../base/errors.ts";
import { databaseName } from "../../../log/format/database-name.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import { FileSetLayout } from "../../disk/files/file-set-layout.ts";
import { below, type DatabaseLocation, type Layout } from "../../disk/files/layout.ts";
import type { Cut } from "./cut.ts";
import { ShippedDatabase, type ShippedDatabaseDeps } from "./shipped-database.ts";

/**
 * How long the master must keep running after a removal to have survived it. An exit is noticed
 * within this time. It is shorter than the time after which `Suspicion` reports damage.
 */
const OUTLIVED_MS = 1000;

export interface DatabaseSetDeps extends Omit<
  ShippedDatabaseDeps,
  "others" | "checkMasterSurvived" | "dataDirectory"
> {
  /** Whether the log must keep this database even if it is gone from the disk. */
  readonly keepsDatabase: (location: DatabaseLocation) => boolean;
}

/**
 * The databases that the primary ships: those that the log already has, and those that the master
 * creates.
 */
export class DatabaseSet {
  /** All databases. Each change creates a new array, so callers can compare it by identity. */
  all: readonly ShippedDatabase[] = [];
  readonly #byName = new Map<string, ShippedDatabase>();
  readonly #layout: Layout;
  readonly #deps: DatabaseSetDeps;
  /** The monotonic time at which each database's removal was first seen, by name. */
  readonly #removedMs = new Map<string, number>();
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
    const layout = new FileSetLayout(this.#layout);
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
   * Reads each database's MANIFEST up to the cut, and finds out which databases the master has
   * removed or replaced. Throws the errors of `ShippedDatabase.follow`.
   */
  async follow(cut: Cut, signal: AbortSignal): Promise<void> {
    this.#cut = cut;
    for (const database of this.all) {
      const part = cut.databases.get(database.name);
      if (part === undefined) continue;
      if (part.manifest !== undefined) this.#removedMs.delete(database.name);

      const isKept = part.manifest === undefined && this.#deps.keepsDatabase(database.location);
      if (isKept) database.keepInLog();
      else await database.follow(part, signal);
    }
  }

  /**
   * Stops tracking the databases that neither the disk nor the log has any more. Closes their
   * files, and deletes their hard links and metrics.
   */
  async forgetRemoved(): Promise<void> {
    const { links, shipped } = this.#deps;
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
    }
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
