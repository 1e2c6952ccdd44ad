import { hasTwoPhaseCommit } from "../../disk/database/newest-options.ts";
import type { ParsedManifests } from "../../disk/database/parsed-manifests.ts";
import { databaseOf } from "../../../log/format/database-name.ts";
import { rootsOf, type ImageRoot } from "../../disk/files/image-layout.ts";
import type { CutDatabase } from "./take-cut.ts";
import type { DirectoryEntry } from "../../../base/file-system.ts";
import { asDamage, DamageFound, damagedBy } from "./damage-found.ts";
import { type HistoryGuardDeps, HistoryGuard } from "./history-guard.ts";
import { MetaMasterError, isKind } from "../../../base/errors.ts";
import type { ImagePath } from "../../../log/format/entry.ts";
import { newestOptions, parseFileName, tableFileName } from "../../../rocksdb/file-names.ts";
import type { DatabaseLocation } from "../../disk/files/layout.ts";
import type { ManifestPosition } from "../../disk/database/covered-manifests.ts";
import { CurrentFile } from "./current-file.ts";
import {
  sameManifest,
  type DatabaseCut,
  type ManifestStat,
  type WalSizes,
  type ChangingFile,
} from "./cut.ts";
import { ManifestTracker, type CutWal } from "./manifest-tracker.ts";
import { findOpenTransactions } from "../../disk/database/open-transactions.ts";
import type { WalChunk } from "./wal-file.ts";
import { findFlushedBelow, WalSet, type WalSetDeps } from "./wal-set.ts";
import { WalStream } from "./wal-stream.ts";

/** Why a checkpoint must put the MANIFEST into the log before more WAL. */
export interface CheckpointCause {
  readonly reason: "Gap" | "Reopen" | "Start";
  readonly message: string;
  /** Undefined: it concerns all databases. */
  readonly database?: string;
  /** The gap is only possible, and not reported as one. */
  readonly isPrecaution?: true;
}

export interface ShippedDatabaseDeps
  extends Omit<WalSetDeps, "onRecords" | "onGap" | "sequenceCounter" | "root">, HistoryGuardDeps {
  readonly dataDirectory: string;
  readonly manifests: ParsedManifests;
  /** `Stopped`: it has ended because this member asked it to. */
  readonly master: () => "Running" | "Stopped" | "Unknown";
  readonly requireCheckpoint: (cause: CheckpointCause) => void;
  /** See `ShipConfig`. */
  readonly backlogBytesMax: number;
  readonly metrics: { gapFound(database: string): void; databaseRemoved(database: string): void };
}

/** One database as shipping sees it: its MANIFEST, its WALs, and which of them are in the image. */
export class ShippedDatabase implements CutDatabase {
  readonly location: DatabaseLocation;
  readonly wals: WalSet;
  readonly manifest: ManifestTracker;
  readonly roots: readonly ImageRoot[];
  /** The directory holds another database than the image, or none. */
  replaced = false;
  /** The last cut found no database here. */
  isGone = false;
  /** It is gone, but checkpoints don't remove its files yet. */
  isKeptInLog = false;
  /**
   * The disk has newer OPTIONS than the image. RocksDB writes them after it has added a column
   * family to the MANIFEST. Some masters, such as MyRocks, can't open a database whose OPTIONS lack
   * a column family, so a checkpoint follows at once.
   */
  hasNewOptions = false;
  /** Counts the groups that carried this database's MANIFEST: earlier plans are out of date. */
  manifestCommits = 0;
  /** The inodes of OPTIONS and IDENTITY when they were shipped. RocksDB never writes into them. */
  readonly smallInodes = new Map<string, bigint>();
  /** The OPTIONS that were last shipped, and the MANIFEST that the master had open then. */
  shippedOptions: { readonly name: string; readonly manifest: string } | undefined;
  /** Column families that have had a table in the database's directory, so not in `cf_paths`. */
  readonly localFamilies = new Set<number>();
  /** The MANIFEST for which a checkpoint was required. */
  #announced: string | undefined;
  /** Resolves when the stream knows the open transactions of the image. */
  #transactionsFound: Promise<void> | undefined;
  /**
   * The log may be past the WALs below it, so none of their records may follow. Infinity: an
   * earlier run has left a MANIFEST without a WAL in the image.
   */
  #passedBelow: number;
  /** WALs with smaller numbers are flushed, although the MANIFEST names no minimum. */
  #flushedBelow = 0;
  readonly #stream: WalStream;
  readonly #current: CurrentFile;
  readonly guard: HistoryGuard;
  readonly #deps: ShippedDatabaseDeps;

  constructor(location: DatabaseLocation, given: ShippedDatabaseDeps) {
    const requireCheckpoint = (cause: CheckpointCause): void =>
      given.requireCheckpoint({ ...cause, database: location.name });
    const deps = { ...given, requireCheckpoint };
    const onGap = (message: string): void => {
      this.#stream.forgetTransactions();
      deps.metrics.gapFound(location.name);
      deps.requireCheckpoint({ reason: "Gap", message: `${location.name}: ${message}` });
    };
    this.location = location;
    this.roots = rootsOf(deps.dataDirectory, location);
    this.#deps = deps;
    this.#stream = new WalStream({
      get: (number) => this.wals.get(number),
      onGap,
      onPossibleGap: (message) =>
        deps.requireCheckpoint({
          reason: "Gap",
          message: `${location.name}: ${message}`,
          isPrecaution: true,
        }),
      onReopen: (message) =>
        deps.requireCheckpoint({ reason: "Reopen", message: `${location.name}: ${message}` }),
    });
    this.wals = new WalSet(location, {
      ...deps,
      root: this.roots.at(-1)?.root ?? location.name,
      onGap,
      sequenceCounter: this.#stream.sequenceCounter,
      onRecords: (file, feed) => {
        this.#stream.onRecords(file, feed);
        if (this.guard.read(file.cursor, feed.records)) return;
        // It keeps these records out of the log. The next cut finds out why they went back.
        deps.requireCheckpoint({ reason: "Reopen", message: `${location.name} went back` });
      },
    });
    this.manifest = new ManifestTracker(deps, location.path);
    this.#current = new CurrentFile(deps.fs, location.path);
    this.guard = new HistoryGuard(this, deps);
    this.#passedBelow =
      this.#newestShipped("wal")?.number ?? (this.shippedManifest() === undefined ? 0 : Infinity);
  }

  get name(): string {
    return this.location.name;
  }

  imagePath(name: string): ImagePath {
    return `${this.name}/${name}`;
  }

  toLocal(file: ImagePath): string | undefined {
    const found = this.roots.find(({ root }) => file.startsWith(`${root}/`));
    return found && `${found.directory}${file.slice(found.root.length)}`;
  }

  manifestStat(): Promise<ManifestStat | undefined> {
    return this.#current.mark().catch((error: unknown) => {
      throw isKind(error, "corrupt") ? this.guard.withoutManifest(damagedBy(error)) : error;
    });
  }

  walSizes(): Promise<WalSizes> {
    return this.wals.sizes();
  }

  /** Does the disk still have exactly what the cut measured? False if that isn't certain. */
  async isUnchanged({ wals, manifest }: DatabaseCut): Promise<boolean> {
    if (this.isKeptInLog) return false;
    return (
      (await this.wals.areUnchanged(wals)) && sameManifest(manifest, await this.manifestStat())
    );
  }

  /** See `MasterFiles`. The directory shows that CURRENT was replaced. */
  changingFiles(cut: DatabaseCut | undefined): readonly ChangingFile[] {
    const { path } = this.location;
    const wals = cut && this.wals.changingFiles(cut.wals);
    if (wals === undefined || cut?.manifest === undefined) return [];
    const manifest = { path: `${path}/${cut.manifest.name}`, onlyGrows: true };
    const directory = { path, onlyGrows: false };
    return this.wals.directory === path ? [manifest, ...wals] : [directory, manifest, ...wals];
  }

  /**
   * The disk holds exactly the image, whose WAL ends with sequence number `last`, and the master
   * has not started yet. If it only recovers the database, new WAL continues the image and need not
   * wait for a checkpoint.
   */
  async diskEqualsImage(last: bigint | undefined, signal: AbortSignal): Promise<void> {
    const newestWal = await this.wals.diskEqualsImage();
    this.#passedBelow = newestWal;
    const manifest = await this.manifestStat();
    if (manifest === undefined || manifest.name !== this.shippedManifest()) return;
    await this.manifest.follow(manifest, undefined, signal);
    await this.guard.diskEqualsImage();
    for (const name of [
      newestOptions(await this.#deps.listings.list(this.location.path)),
      "IDENTITY",
    ]) {
      const stat = name && (await this.#deps.fs.stat(`${this.location.path}/${name}`));
      if (stat) this.smallInodes.set(name, stat.inode);
    }
    if (last === undefined) return;
    this.manifest.expectSuccessor();
    this.#stream.continueImage(newestWal, last);
    // Until the MANIFEST names a minimum, RocksDB replays all WALs.
    const wals = { oldestWal: this.manifest.minimumWal([0]), newestWal };
    const deps = { ...this.#deps, sequenceCounter: this.#stream.sequenceCounter };
    this.#transactionsFound = findOpenTransactions(this.location, wals, deps, signal).then(() =>
      this.#stream.countedThrough(newestWal),
    );
  }

  /**
   * The disk is ahead of the image, whose WAL ends with sequence number `last`, and the master has
   * not started yet. True if the image lacks only WAL, so that no checkpoint must come first.
   */
  async resume(
    known: ManifestPosition | undefined,
    last: bigint | undefined,
    signal: AbortSignal,
  ): Promise<boolean> {
    const manifest = await this.manifestStat();
    if (manifest === undefined || known === undefined || last === undefined) return false;
    const isShipped = manifest.name === this.shippedManifest();
    if (!(await this.manifest.resume(manifest, { known, isShipped }, signal))) return false;
    this.#stream.continueImage(this.#newestShipped("wal")?.number ?? 0, last);
    return true;
  }

  /**
   * The image with the WAL of the cut has every row of the disk. A flush can hide a rare write with
   * `disableWAL` (docs/guarantees.md), but that leaves a gap in the sequence numbers.
   */
  get isCovered(): boolean {
    const { manifest } = this;
    const mayHideRows =
      manifest.hasFlushAfter(this.manifestShipped) &&
      !this.#stream.isGapless(this.#passedBelow, manifest.state.lastSequence);
    return this.#needsOnlyWal && !mayHideRows;
  }

  /** A checkpoint that writes wait for may leave this database out. */
  get mayDefer(): boolean {
    // Each start writes new OPTIONS. Any others may have a new column family.
    if (this.hasNewOptions && !this.continuesImage) return false;
    return this.isCovered && this.wals.problem() === undefined;
  }

  get #needsOnlyWal(): boolean {
    const isKnown = this.continuesImage || this.manifest.name === this.shippedManifest();
    return isKnown && !this.replaced && !this.isGone && !this.hasDependentEdits;
  }

  /** Bytes of the live tables and blob files that the image lacks. */
  get newTableBytes(): number {
    const { files } = this.#deps.shipped;
    const lacking = this.manifest
      .liveFiles()
      .filter(({ name }) => !files.has(this.imagePath(name)));
    return lacking.reduce((sum, { size }) => sum + size, 0);
  }

  /**
   * The master has ended, and the last cut is shipped. If it only recovers the database when it
   * starts again, new WAL need not wait for a checkpoint. False if that can't be found out.
   */
  expectRestart(): boolean {
    if (!this.#needsOnlyWal || !this.#stream.expectRestart()) return false;
    this.manifest.expectSuccessor();
    return true;
  }

  /** Has the master recovered the database since, and does its new WAL continue the image? */
  get continuesImage(): boolean {
    return (
      !this.replaced &&
      this.manifest.continuesFormer &&
      this.manifest.name !== this.shippedManifest()
    );
  }

  /** WALs with smaller numbers are no part of the database. */
  get minimumWal(): number {
    const present = this.wals.files.filter(
      ({ gone, number }) => !gone && number >= this.#flushedBelow,
    );
    const minimum = this.manifest.minimumWal(present.map(({ number }) => number));
    return this.manifest.state.minLogNumberToKeep > 0
      ? minimum
      : Math.max(minimum, this.#flushedBelow);
  }

  /**
   * If the MANIFEST names no minimum, an idle column family or a WAL that waits to be recycled
   * would hold deleted WALs in the image, and no snapshot can store those.
   */
  async #findFlushedWals(): Promise<void> {
    if (this.replaced || this.manifest.state.minLogNumberToKeep > 0) return;
    const shipped = this.#deps.shipped.filesOf(this.name);
    const flushedBelow = findFlushedBelow(this, shipped, this.#passedBelow);
    if (flushedBelow === undefined) return;
    // Prepared transactions may exist only in flushed WALs.
    if (!(await hasTwoPhaseCommit(this.#deps.fs, this.location.path)))
      this.#flushedBelow = flushedBelow;
  }

  /** Is this file of the image one of this database's? */
  owns(file: ImagePath): boolean {
    return databaseOf(file) === this.name;
  }

  /** The MANIFEST that the image has. */
  shippedManifest(): string | undefined {
    return this.#newestShipped("manifest")?.name;
  }

  #newestShipped(type: "manifest" | "wal"): { name: string; number: number } | undefined {
    let newest: { name: string; number: number } | undefined;
    for (const file of this.#deps.shipped.filesOf(this.name)) {
      // Every round asks, and most files are tables.
      if (!(type === "wal" ? file.endsWith(".log") : file.includes("/MANIFEST-"))) continue;
      const name = file.slice(file.indexOf("/") + 1);
      const parsed = parseFileName(name);
      if (parsed?.type === type && parsed.number > (newest?.number ?? -1))
        newest = { name, number: parsed.number };
    }
    return newest;
  }

  /** Reads the MANIFEST up to the cut, and as much WAL as it takes to classify its edits. */
  async follow(cut: DatabaseCut, signal: AbortSignal): Promise<void> {
    await this.#transactionsFound;
    const { manifest } = cut;
    const { fs } = this.#deps;
    const shipped = this.replaced ? undefined : this.shippedManifest();
    if (manifest === undefined) {
      if (shipped !== undefined) await this.guard.checkRemoved();
      if (!this.isGone) await this.replace("was removed");
      this.isGone = true;
      return;
    }
    this.isGone = false;
    if (await this.guard.isReplacedFile(manifest)) return await this.replace();
    // A WAL that went before the first MANIFEST was read may be of an earlier database in this place.
    if (
      shipped === undefined &&
      this.manifest.name === "" &&
      this.wals.files.some(({ gone }) => gone)
    )
      return await this.replace("may have been replaced before it was read");
    const entries = await this.#deps.listings.list(this.location.path);
    const options = newestOptions(entries);
    this.hasNewOptions =
      shipped !== undefined &&
      options !== undefined &&
      !this.#deps.shipped.files.has(this.imagePath(options));
    const isNew = this.manifest.isNew(manifest);
    const wal = {
      isManifestShipped: manifest.name === shipped,
      covers: (oldestWal: number, first: bigint, last: bigint) =>
        this.#stream.covers(oldestWal, first, last),
      readAhead: () => this.#stream.readAhead(this.#walsOf(cut), signal),
    };
    const hasRolledOver = isNew && (await this.#expectRollover(wal, signal));
    // RocksDB 6 writes one MANIFEST before it replays the WALs, and another one after that.
    if (isNew && this.manifest.continuesFormer && this.#stream.isAtImageEnd && !this.replaced)
      this.manifest.expectSuccessor();
    await this.manifest.follow(manifest, wal, signal).catch((error: unknown) => {
      throw asDamage(this.imagePath(manifest.name), error);
    });
    if (await this.guard.isAnotherDatabase(manifest)) return await this.replace();
    this.#findLocalFamilies(entries);
    await this.#findFlushedWals();
    this.#stream.setMinimum(this.minimumWal);
    if (manifest.name === shipped) {
      if (this.#passedBelow === Infinity) await this.#readShippedMinimum(manifest, signal);
      // A power failure can take the new WAL's name, and keep the removal of the old one.
      const needsWal = this.hasDependentEdits && this.#deps.master() !== "Unknown";
      if (needsWal && cut.wals.length === 0) throw this.#walMissing();
      return;
    }
    // The image's MANIFEST may be gone. Only prepared transactions need a WAL that is flushed.
    if (this.#passedBelow === Infinity && !(await hasTwoPhaseCommit(fs, this.location.path)))
      this.#passedBelow = this.manifest.state.oldestWalToReplay();
    const mayContinue =
      this.continuesImage && (!hasRolledOver || this.newTableBytes > this.#deps.backlogBytesMax);
    if (mayContinue || manifest.name === this.#announced) return;
    this.#announced = manifest.name;
    const message =
      shipped === undefined
        ? `${this.name} is new`
        : `${this.name} went from ${shipped} to ${manifest.name}`;
    this.#deps.requireCheckpoint({
      reason: shipped === undefined ? "Start" : "Reopen",
      message,
    });
  }

  /**
   * A running master has begun another MANIFEST. That one continues the image if it begins with the
   * end of the former one, which has no dependent edit.
   */
  async #expectRollover(wal: CutWal, signal: AbortSignal): Promise<boolean> {
    if (this.#deps.master() !== "Running" || this.#stream.isAtImageEnd || !this.#needsOnlyWal)
      return false;
    const isShipped = this.manifest.name === this.shippedManifest();
    this.#stream.mustAdjoin = true;
    const isRead = await this.manifest.readToEnd({ ...wal, isManifestShipped: isShipped }, signal);
    if (!isRead || !this.#needsOnlyWal) return false;
    this.manifest.expectSuccessor();
    return true;
  }

  /** The disk's MANIFEST begins with the image's. */
  async #readShippedMinimum(manifest: ManifestStat, signal: AbortSignal): Promise<void> {
    const shipped = new ManifestTracker(this.#deps, this.location.path);
    const size = Math.min(manifest.size, this.manifestShipped);
    try {
      await shipped.follow({ ...manifest, size }, undefined, signal);
    } finally {
      await shipped.close();
    }
    this.#passedBelow = shipped.minimumWal([]);
  }

  /**
   * Checks the WAL of the cut before a group with it begins. Throws if WAL that the MANIFEST needs
   * can't be read: the group would commit without it.
   */
  async readAhead(cut: DatabaseCut, signal: AbortSignal): Promise<void> {
    const { minimumWal } = this;
    const isShipped = !this.replaced && this.manifest.name === this.shippedManifest();
    const wals = this.#walsOf(cut);
    await this.#stream.readAhead(wals, signal);
    if (!isShipped && (await this.guard.lacksObsoleteWals())) return await this.replace();
    this.#stream.confirmGaps();
    for (const { number } of wals) {
      const error = this.wals.get(number)?.readError;
      if (error !== undefined && number >= minimumWal)
        throw asDamage(this.wals.imagePath(number), error);
    }
  }

  /** WAL records of the cut that are in no entry yet, in the order in which they were written. */
  unshipped(cut: DatabaseCut, signal: AbortSignal): AsyncIterable<WalChunk> {
    return this.#stream.unshipped(this.#walsOf(cut), 0, signal);
  }

  /**
   * Like `unshipped`, for a group that begins now. `minimum`: the first WAL that its MANIFEST
   * needs. Earlier ones are shipped too, so that the log has every write. A needed WAL that
   * vanishes later is shipped from memory or fails the group: to skip it would leave a hole in the
   * image.
   */
  forGroup(cut: DatabaseCut, minimum: number, signal: AbortSignal): AsyncIterable<WalChunk> {
    const needed = this.wals.files.filter(({ number }) => number >= minimum);
    return this.#stream.unshipped(this.#walsOf(cut), minimum, signal, needed);
  }

  #walsOf({ wals }: DatabaseCut): WalSizes {
    if ((wals[0]?.number ?? Infinity) >= this.#passedBelow) return wals;
    const { minimumWal } = this;
    // A power failure can bring back a flushed WAL that the log has removed. If the MANIFEST names
    // no minimum, it then seems to be needed, also by a column family that has no rows in it.
    const isNeeded = (number: number): boolean =>
      this.#passedBelow === Infinity || (this.wals.get(number)?.shipped ?? 0) > 0;
    return wals.filter(
      ({ number }) => number >= this.#passedBelow || (number >= minimumWal && isNeeded(number)),
    );
  }

  masterStarting(): void {
    this.guard.masterStarting();
  }

  /** Does the database need this file of the image, by the last cut? False if that isn't certain. */
  needs(file: ImagePath): boolean {
    const name = file.slice(file.indexOf("/") + 1);
    const parsed = parseFileName(name);
    const { minLogNumberToKeep } = this.manifest.state;
    if (this.replaced) return false;
    if (parsed?.type === "options") return !this.hasNewOptions;
    // Before RocksDB 7.1 only two-phase commit records that number.
    if (parsed?.type === "wal")
      return minLogNumberToKeep > 0 && parsed.number >= minLogNumberToKeep;
    const families = [...this.manifest.state.columnFamilies.values()];
    if (parsed?.type === "table") return families.some(({ tables }) => tables.has(parsed.number));
    return this.manifest.liveFiles().some((live) => live.name === name);
  }

  /** What the next cut measures is final. */
  masterEnded(): void {
    this.#stream.masterEnded();
  }

  /** A group with this database's MANIFEST is in the log. */
  checkpointed(plan: {
    readonly replaced: boolean;
    readonly minimumWal: number;
    readonly inodes: ReadonlyMap<string, bigint>;
    readonly newOptions: string | undefined;
    readonly manifest: { readonly name: string };
  }): void {
    this.manifestCommits++;
    if (plan.manifest.name === this.manifest.name) this.#stream.mustAdjoin = false;
    const known = this.#passedBelow === Infinity ? 0 : this.#passedBelow;
    this.#passedBelow = Math.max(known, plan.minimumWal);
    for (const [name, inode] of plan.inodes) this.smallInodes.set(name, inode);
    if (plan.newOptions !== undefined)
      this.shippedOptions = { name: plan.newOptions, manifest: plan.manifest.name };
    if (!plan.replaced) return;
    this.replaced = false;
    this.wals.restarted();
  }

  /**
   * The database was destroyed, and another one was created or restored in its place: names and
   * numbers are used again for other content. A checkpoint replaces all of the image.
   */
  async replace(what = "was replaced by another database"): Promise<void> {
    this.replaced = true;
    this.#flushedBelow = 0;
    this.#announced = undefined;
    this.#passedBelow = 0;
    await this.wals.restart();
    this.#stream.restart();
    this.manifest.restart();
    this.smallInodes.clear();
    this.shippedOptions = undefined;
    this.localFamilies.clear();
    this.#deps.requireCheckpoint({
      reason: "Reopen",
      message: `${this.name} ${what}`,
    });
  }

  /** Sets `isKeptInLog`. When that ends, the removal comes before any more WAL. */
  keepInLog(isKept: boolean): void {
    if (this.isKeptInLog && !isKept) {
      this.#deps.requireCheckpoint({ reason: "Reopen", message: `${this.name} was removed` });
    }
    this.isKeptInLog = isKept;
  }

  /** A running RocksDB always has a WAL file, if only an empty one. */
  #walMissing(): MetaMasterError {
    return new MetaMasterError(
      "WalElsewhere",
      `${this.name} is written, but there is no WAL in ${this.wals.directory}.`,
      { details: { database: this.name, directory: this.wals.directory } },
    );
  }

  #findLocalFamilies(entries: readonly DirectoryEntry[]): void {
    for (const { id, tables } of this.manifest.state.columnFamilies.values()) {
      const [number] = tables.keys();
      if (number === undefined || this.localFamilies.has(id)) continue;
      if (entries.some(({ name }) => name === tableFileName(number))) this.localFamilies.add(id);
    }
  }

  /** Why a barrier can't cover everything of this database. */
  problem(hasMasterEnded: boolean): unknown {
    const file = this.wals.files.find(({ problem }) => problem !== undefined);
    if (file !== undefined) return asDamage(file.file, file.problem);
    if (hasMasterEnded) return undefined;
    const { name, unreadableEnd: end } = this.manifest;
    const damage =
      end === undefined
        ? this.wals.unreadableEnd()
        : { path: this.imagePath(name), fault: `is damaged at ${end}` };
    return damage && new DamageFound(damage, false);
  }

  /** Bytes of the MANIFEST in the image. */
  get manifestShipped(): number {
    if (this.replaced) return 0;
    return this.#deps.shipped.sizeOf(this.imagePath(this.manifest.name)) ?? 0;
  }

  /** Does the cut have MANIFEST edits that must commit together with its WAL? */
  get hasDependentEdits(): boolean {
    return this.manifest.hasDependentAfter(this.manifestShipped);
  }

  /** Does the cut have bytes that are in no entry, in a WAL before `below`? */
  hasNewWal(cut: DatabaseCut, below = Infinity): boolean {
    return this.#walsOf(cut).some(
      ({ number, size }) => number < below && size > (this.wals.get(number)?.shipped ?? size),
    );
  }

  /** Is there anything in the MANIFEST that the image lacks? */
  get hasManifestGrown(): boolean {
    return this.manifest.wholeEnd > this.manifestShipped;
  }

  async close(): Promise<void> {
    await this.#transactionsFound;
    await this.guard.close();
    await this.wals.close();
    await this.manifest.close();
  }
}
