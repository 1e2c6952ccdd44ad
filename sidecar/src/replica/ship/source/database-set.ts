import { MetaMasterError } from "../../../base/errors.ts";
import { databaseName, databaseOf } from "../../../log/format/database-name.ts";
import type { Draft } from "../../../log/log-types.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import { ImageLayout } from "../../disk/files/image-layout.ts";
import { below, type DatabaseLocation, type Layout } from "../../disk/files/layout.ts";
import type { Cut } from "./cut.ts";
import { ShippedDatabase, type ShippedDatabaseDeps } from "./shipped-database.ts";
import { instanceAt, type RemovedDatabases } from "../../disk/database/removed-databases.ts";

/** The end of a master is noticed within this time. It is shorter than that of `Suspicion`. */
const OUTLIVED_MS = 1000;

export interface DatabaseSetDeps extends Omit<
  ShippedDatabaseDeps,
  "others" | "hasOutlived" | "dataDirectory"
> {
  /** `DatabaseUse.keepsDatabase` */
  readonly keepsDatabase: (database: ShippedDatabase, signal: AbortSignal) => Promise<boolean>;
}

/** The databases that are shipped: those of the image, and those that the master creates. */
export class DatabaseSet {
  /** Another array whenever they change. */
  all: readonly ShippedDatabase[] = [];
  readonly #byName = new Map<string, ShippedDatabase>();
  readonly #layout: Layout;
  readonly #deps: DatabaseSetDeps;
  /** When the removal of a database was first seen. */
  readonly #removedMs = new Map<string, number>();
  /** See `RemovedDatabases`. */
  readonly removed = new Map<string, string>();
  /** Those of them that a cut has found. */
  readonly #removedInCut = new Set<string>();
  /** The databases whose CURRENT is in the stored part of a group. */
  readonly #inOpenGroup: string[] = [];
  #cut: Cut | undefined;
  #hasSeenAny = false;

  constructor(layout: Layout, deps: DatabaseSetDeps) {
    this.#layout = layout;
    this.#deps = deps;
  }

  get(name: string): ShippedDatabase | undefined {
    return this.#byName.get(name);
  }

  /** Begins with the image's databases, and the WALs that an earlier run retained for them. */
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

  async add(location: DatabaseLocation): Promise<ShippedDatabase> {
    await this.#deps.links.addFolder(location.name);
    const database: ShippedDatabase = new ShippedDatabase(location, {
      ...this.#deps,
      dataDirectory: this.#layout.dataDirectory,
      others: () => this.#present(),
      hasOutlived: (name) => this.#hasOutlived(name),
    });
    this.#byName.set(location.name, database);
    this.all = [...this.all, database];
    this.#hasSeenAny = true;
    return database;
  }

  /** Reads the MANIFESTs up to the cut. Throws like `ShippedDatabase.follow`. */
  async follow(cut: Cut, signal: AbortSignal): Promise<void> {
    this.#cut = cut;
    for (const database of this.all) {
      const part = cut.databases.get(database.name);
      if (part?.manifest !== undefined) this.#removedMs.delete(database.name);
      if (part !== undefined) await database.follow(part, signal);
      if (database.isGone || database.isKeptInLog) {
        database.keepInLog(await this.#deps.keepsDatabase(database, signal));
      }
      if (database.replaced && !database.isKeptInLog) {
        await this.#noteRemoval(database);
        this.#removedInCut.add(database.name);
      } else if (!this.#removedInCut.has(database.name)) this.removed.delete(database.name);
    }
  }

  /** Continues with `removed` of the last epoch. Call it after `prepare`. */
  async resumeRemovals(removed: RemovedDatabases): Promise<void> {
    for (const database of this.all) {
      const { name, location } = database;
      const instance = removed.get(name);
      if (instance === undefined || instance !== (await instanceAt(this.#deps.fs, location)))
        continue;
      this.removed.set(name, instance);
      this.#removedInCut.add(name);
      await database.replace("was removed in the last epoch");
    }
  }

  /** Call it while no cut is taken, because a round waits for the bucket. */
  async findRemovals(): Promise<void> {
    for (const database of this.all) {
      const { name, guard, location } = database;
      if (this.#deps.master() !== "Running") return;
      if (!this.#removedInCut.has(name) && !(await guard.wasRemoved())) this.removed.delete(name);
      else await this.#noteRemoval(database);
      if (this.#removedMs.has(name) && (await instanceAt(this.#deps.fs, location)) !== "")
        this.#removedMs.delete(name);
    }
  }

  async #noteRemoval({ name, location }: ShippedDatabase): Promise<void> {
    // Nothing would show who has removed a replacement, so only the first one counts.
    if (this.removed.get(name)) return;
    const instance = await instanceAt(this.#deps.fs, location);
    if (this.#deps.master() === "Running") this.removed.set(name, instance);
  }

  /** The bucket has this entry. The group with a removal or a replacement always changes CURRENT. */
  stored({ operations, more }: Draft): void {
    for (const each of operations)
      if ("file" in each && each.file.endsWith("/CURRENT"))
        this.#inOpenGroup.push(databaseOf(each.file));
    for (const name of more ? [] : this.#inOpenGroup.splice(0))
      if (this.#removedInCut.delete(name)) this.removed.delete(name);
  }

  /** Forgets the databases that neither the disk nor the image has. */
  async forgetRemoved(): Promise<void> {
    const { links, shipped } = this.#deps;
    for (const database of this.all) {
      const { name } = database;
      if (!database.isGone || shipped.filesOf(name).length > 0) continue;
      // WALs that were deleted one after the other may have been found again.
      await database.wals.restart();
      await database.close();
      await links.removeFolder(name);
      this.#deps.metrics.databaseRemoved(name);
      this.#byName.delete(name);
      this.#removedMs.delete(name);
      this.all = this.all.filter((each) => each !== database);
    }
  }

  /** Why a barrier may cover nothing: the master may write to another directory. */
  get absent(): MetaMasterError | undefined {
    const { dataDirectory, databases } = this.#layout;
    const missing = databases.find((path) => this.get(databaseName(path))?.isGone ?? true);
    if (missing === undefined && this.#hasSeenAny) return undefined;
    const path = below(dataDirectory, missing ?? "");
    return new MetaMasterError("DatabaseMissing", `There is no database in ${path} yet.`, {
      details: { path },
    });
  }

  #present(): { readonly path: string; readonly manifest: string }[] {
    return this.all.flatMap(({ name, location: { path } }) => {
      const manifest = this.#cut?.databases.get(name)?.manifest?.name;
      return manifest === undefined ? [] : [{ path, manifest }];
    });
  }

  #hasOutlived(name: string): boolean {
    const { clock, isLocked } = this.#deps;
    const master = this.#deps.master();
    if (master !== "Running") return master === "Stopped" && this.#present().length > 0;
    if (this.#present().some(({ path }) => isLocked(`${path}/LOCK`))) return true;
    const sinceMs = this.#removedMs.get(name) ?? clock.monotonicMs();
    this.#removedMs.set(name, sinceMs);
    return clock.monotonicMs() - sinceMs >= OUTLIVED_MS;
  }
}
