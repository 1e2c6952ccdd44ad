import type { Clock } from "../../../base/clock.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import type { ImagePath, Operation } from "../../../formats/entry.ts";
import type { ImageState } from "../../../formats/image-state.ts";
import { parseFileName } from "../../../formats/rocksdb/file-names.ts";
import {
  ExtraFileFinder,
  sameListing,
  type ExtraFileListing,
} from "../../disk/files/extra-files.ts";
import { directoriesOf, type Layout } from "../../disk/files/layout.ts";
import { BusyFiles } from "./busy-files.ts";
import { takeCut, type ChangingFile, type Cut } from "./cut.ts";
import { ShippedDatabase, type ShippedDatabaseDeps } from "./shipped-database.ts";
import { ShippedExtraFiles } from "./shipped-extra-files.ts";

/** With more files, one round for all callers costs less than a comparison for each. */
const COMPARED_MAX = 8;

export interface MasterFilesDeps extends Omit<ShippedDatabaseDeps, "isAlone"> {
  readonly clock: Clock;
  readonly chunkBytes: number;
}

/** Changes that must commit together with the WAL of their cut. */
export interface DependentChanges {
  /** Those whose MANIFESTs have dependent edits. */
  readonly databases: readonly ShippedDatabase[];
  /** Have the extra files changed? */
  readonly extraFiles: boolean;
}

/** All files of the master that are shipped: its databases, and the extra files beside them. */
export class MasterFiles {
  readonly databases: readonly ShippedDatabase[];
  readonly #layout: Layout;
  readonly #deps: MasterFilesDeps;
  readonly extraFiles: ShippedExtraFiles;
  readonly #extraFileFinder: ExtraFileFinder;
  readonly #busy: BusyFiles;
  #isPrepared = false;

  constructor(layout: Layout, deps: MasterFilesDeps) {
    this.#layout = layout;
    this.#deps = deps;
    const isAlone = layout.databases.length === 1 && layout.extraFiles.length === 0;
    this.databases = layout.databases.map(
      (each) => new ShippedDatabase(each, { ...deps, isAlone }),
    );
    this.extraFiles = new ShippedExtraFiles({ ...deps, dataDirectory: layout.dataDirectory });
    this.#busy = new BusyFiles(deps.fs);
    this.#extraFileFinder = new ExtraFileFinder(
      deps.fs,
      deps.listings,
      layout,
      (name) => parseFileName(name) !== undefined,
    );
  }

  /** The master has not started yet. */
  async diskEqualsImage({ sequences }: ImageState, signal: AbortSignal): Promise<void> {
    await this.prepare();
    await this.extraFiles.begin(this.#deps.shipped);
    for (const database of this.databases) {
      const last = sequences.get(database.name);
      await database.diskEqualsImage(last === undefined ? undefined : BigInt(last), signal);
    }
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
    const kept = await this.#deps.links.prepare((_, file) => parseFileName(file)?.type === "wal");
    for (const { name, wals } of this.databases) {
      for (const file of kept.get(name) ?? []) await wals.adoptLeftover(file);
    }
    this.#isPrepared = true;
  }

  /** Measures all files at one instant and reads the MANIFESTs up to there. */
  async takeCut(signal: AbortSignal): Promise<Cut> {
    const extraFiles = (): Promise<ExtraFileListing> => this.#extraFileFinder.list();
    const cutDeps = { extraFiles, busy: this.#busy, databases: this.databases };
    const cut = await takeCut(cutDeps, this.#deps.clock, signal);
    this.extraFiles.noticed(cut.extraFiles);
    for (const [index, database] of this.databases.entries()) {
      const part = cut.databases[index];
      if (part !== undefined) await database.follow(part, signal);
    }
    return cut;
  }

  /**
   * Does the disk hold exactly this cut again? Only compares what the file system reports about the
   * files, which takes microseconds. False if that isn't certain, or takes longer. Databases only
   * grow, but extra files may have changed and changed back in the meantime.
   */
  async isUnchanged(cut: Cut): Promise<boolean> {
    // The directory, CURRENT and the MANIFEST.
    const own = cut.databases.reduce((sum, { wals }) => sum + wals.length + 3, 0);
    // Finding an extra file takes about as long as two comparisons.
    if (own + 2 * this.#extraFileFinder.visited.length > COMPARED_MAX) return false;
    for (const [index, database] of this.databases.entries()) {
      const part = cut.databases[index];
      if (part === undefined || !(await database.isUnchanged(part))) return false;
    }
    const extraFiles = await this.#extraFileFinder.list();
    return sameListing(cut.extraFiles, extraFiles) && this.extraFiles.isCurrent(extraFiles);
  }

  /**
   * At least one of these files and directories changes with everything that the master writes
   * after this cut. Empty if that isn't certain.
   */
  changingFiles(cut: Cut | undefined): readonly ChangingFile[] {
    if (cut === undefined || !this.extraFiles.isCurrent(cut.extraFiles)) return [];
    const files = this.databases.map((each, index) => each.changingFiles(cut.databases[index]));
    if (files.some(({ length }) => length === 0)) return [];
    const { visited } = this.#extraFileFinder;
    const extraFiles = new Set([...visited, ...cut.extraFiles.map(({ local }) => local)]);
    return [...files.flat(), ...[...extraFiles].map((path) => ({ path, onlyGrows: false }))];
  }

  /** Checks the WAL of the cut before a group with it begins. Throws if it can't be read. */
  async readAhead(cut: Cut, signal: AbortSignal): Promise<void> {
    for (const [index, database] of this.databases.entries()) {
      const part = cut.databases[index];
      if (part !== undefined) await database.readAhead(part, signal);
    }
  }

  /** Undefined if the WAL of the cut can be shipped by itself. */
  dependentChanges(cut: Cut): DependentChanges | undefined {
    const databases = this.databases.filter(({ hasDependentEdits }) => hasDependentEdits);
    const extraFiles = !this.extraFiles.has(cut.extraFiles);
    return databases.length > 0 || extraFiles ? { databases, extraFiles } : undefined;
  }

  /** Do MANIFESTs have edits that the image lacks? */
  get haveManifestsGrown(): boolean {
    return this.databases.some(({ hasManifestGrown }) => hasManifestGrown);
  }

  toLocal(file: ImagePath): string | undefined {
    for (const database of this.databases) {
      const path = database.toLocal(file);
      if (path !== undefined) return path;
    }
    return this.extraFiles.toLocal(file);
  }

  /** Bytes of WAL on the disk that were not read yet. */
  async peek(): Promise<number> {
    let bytes = 0;
    for (const { wals } of this.databases) bytes += await wals.peek();
    return bytes;
  }

  /** Where changes show. */
  directories(): string[] {
    const own = directoriesOf(this.#layout.databases);
    return [...new Set([...own, ...this.#extraFileFinder.roots()])];
  }

  /** Why a barrier can't cover everything that was on the disk. */
  problem(hasMasterEnded: boolean): unknown {
    return this.databases.map((each) => each.problem(hasMasterEnded)).find(Boolean);
  }

  /** A configured database that was never there. */
  get absent(): MetaMasterError | undefined {
    return this.databases.find(({ absent }) => absent !== undefined)?.absent;
  }

  /** An entry is durable. Returns the WAL bytes that it made durable. */
  durable(operations: readonly Operation[]): number {
    let bytes = 0;
    for (const operation of operations) {
      if (operation.type !== "append") continue;
      const database = this.databases.find((each) => each.owns(operation.file));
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
}
