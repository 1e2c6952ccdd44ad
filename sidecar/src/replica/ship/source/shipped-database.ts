import { hasTwoPhaseCommit } from "../../disk/database/newest-options.ts";
import type { ParsedManifests } from "../../disk/database/parsed-manifests.ts";
import { databaseOf } from "../../../log/format/database-name.ts";
import { rootsOf, type FileSetRoot } from "../../disk/files/file-set-layout.ts";
import type { CutDatabase } from "./take-cut.ts";
import type { DirectoryEntry } from "../../../base/file-system.ts";
import { asDamage, DamageFound, damagedBy } from "./damage-found.ts";
import { type HistoryGuardDeps, HistoryGuard } from "./history-guard.ts";
import { MetaMasterError, isKind } from "../../../base/errors.ts";
import type { ReplicatedPath } from "../../../log/format/entry.ts";
import { newestOptions, parseFileName, tableFileName } from "../../../rocksdb/file-names.ts";
import type { DatabaseLocation } from "../../disk/files/layout.ts";
import type { ManifestPosition } from "../../disk/database/covered-manifests.ts";
import { CurrentFile } from "./current-file.ts";
import type { DatabaseCut, ManifestStat, WalSizes } from "./cut.ts";
import { ManifestTracker, type CutWal } from "./manifest-tracker.ts";
import { loadOpenTransactions } from "../../disk/database/open-transactions.ts";
import type { WalChunk } from "./wal-file.ts";
import { findFlushedBelow, WalSet, type WalSetDeps } from "./wal-set.ts";
import { WalStream } from "./wal-stream.ts";

/** Why a checkpoint must put the MANIFEST into the log before more WAL. */
export interface CheckpointCause {
  readonly reason: "Gap" | "Reopen" | "Start";
  readonly message: string;
  /** The name of the affected database, or undefined if all are affected. */
  readonly database?: string;
  /** Set if WAL is probably not missing, so that no gap is reported. */
  readonly isPrecaution?: true;
}

export interface ShippedDatabaseDeps
  extends Omit<WalSetDeps, "onRecords" | "onGap" | "sequenceCounter" | "root">, HistoryGuardDeps {
  readonly dataDirectory: string;
  readonly manifests: ParsedManifests;
  readonly harmlessFilters?: readonly string[] | undefined;
  /**
   * Returns the state of the master. `Stopped` means that it has exited at this member's request.
   */
  readonly master: () => "Running" | "Stopped" | "Unknown";
  readonly requireCheckpoint: (cause: CheckpointCause) => void;
  /** Returns the most bytes of new tables for whose upload writes may be made to wait. */
  readonly awaitedBytesMax: () => number;
  readonly metrics: { gapFound(database: string): void; databaseRemoved(database: string): void };
}

/**
 * Tracks one database of the primary, and how much of it is in the file set. For each cut (see
 * cut.ts), it determines how the new data can be shipped:
 *
 * - Usually the new WAL records are enough, because a standby can replay them.
 * - "Dependent" MANIFEST edits, which a replay can't reproduce, must be shipped together with the
 *   WAL, in one atomic group of entries.
 * - If WAL is missing, or the database no longer continues the file set, a checkpoint must come
 *   first.
 */
export class ShippedDatabase implements CutDatabase {
  readonly location: DatabaseLocation;
  readonly wals: WalSet;
  readonly manifest: ManifestTracker;
  readonly roots: readonly FileSetRoot[];
  /** The database that the log has was removed from this directory, or replaced by another one. */
  replaced = false;
  /** The last cut found no database here. */
  isGone = false;
  /** The database is gone from the disk, but checkpoints don't remove it from the log yet. */
  isKeptInLog = false;
  /**
   * The disk has newer OPTIONS than the file set. RocksDB writes them after it has added a column
   * family to the MANIFEST. Some masters, such as MyRocks, can't open a database whose OPTIONS lack
   * a column family, so a checkpoint follows at once.
   */
  hasNewOptions = false;
  /**
   * Counts how often this database's MANIFEST was shipped. A checkpoint that was planned at a lower
   * count is out of date.
   */
  manifestCommits = 0;
  /** The inodes of OPTIONS and IDENTITY when they were shipped. RocksDB never writes into them. */
  readonly smallInodes = new Map<string, bigint>();
  /** The OPTIONS that were last shipped, and the MANIFEST that the master had open then. */
  shippedOptions: { readonly name: string; readonly manifest: string } | undefined;
  /** Column families that have had a table in the database's directory, so not in `cf_paths`. */
  readonly localFamilies = new Set<number>();
  /** The name of the last new MANIFEST for which a checkpoint was required. */
  #announced: string | undefined;
  /** Resolves when the stream knows the open transactions of the file set. */
  #transactionsFound: Promise<void> | undefined;
  /**
   * A WAL number. The log may already have later data than the WALs below it, so their records must
   * not be appended any more. It is Infinity while it is unknown, because an earlier run has left a
   * MANIFEST without a WAL in the log.
   */
  #passedBelow: number;
  /** WALs with smaller numbers are flushed, although the MANIFEST records no oldest WAL to keep. */
  #flushedBelow = 0;
  readonly #stream: WalStream;
  readonly #current: CurrentFile;
  readonly guard: HistoryGuard;
  readonly #deps: ShippedDatabaseDeps;
  /** A cut has found WALs of the database that the directory holds now. */
  #hasMeasuredWals = false;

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
        // Requiring a checkpoint keeps these records out of the log. The next cut finds out why
        // their sequence numbers were reused.
        deps.requireCheckpoint({
          reason: "Reopen",
          message: `${location.name} reuses sequence numbers`,
        });
      },
    });

    this.manifest = new ManifestTracker(deps, location.path);
    this.#current = new CurrentFile(deps.fs, location.path);
    this.guard = new HistoryGuard(this, deps);
    this.#passedBelow =
      this.#newestShipped("wal")?.number ?? (this.shippedManifest() === undefined ? 0 : Infinity);
  }

  /** Returns the name of this database in the log. */
  get name(): string {
    return this.location.name;
  }

  /** Returns the path in the log for a file name in this database's directory. */
  replicatedPath(name: string): ReplicatedPath {
    return `${this.name}/${name}`;
  }

  /**
   * Converts a path in the log to the path on the disk, or to undefined if it isn't this
   * database's.
   */
  toLocal(file: ReplicatedPath): string | undefined {
    const found = this.roots.find(({ root }) => file.startsWith(`${root}/`));
    return found && `${found.directory}${file.slice(found.root.length)}`;
  }

  /**
   * Returns the name, size and inode of the current MANIFEST, or undefined if there is no CURRENT
   * file. Throws `DamageFound` if CURRENT is invalid or its MANIFEST is missing.
   */
  manifestStat(): Promise<ManifestStat | undefined> {
    return this.#current.statManifest().catch((error: unknown) => {
      throw isKind(error, "corrupt") ? this.guard.noManifestError(damagedBy(error)) : error;
    });
  }

  /** Finds and retains new WALs, and measures all WALs for a cut. Returns them oldest first. */
  async walSizes(): Promise<WalSizes> {
    const sizes = await this.wals.sizes();
    const newest = sizes.findLast(({ size }) => size > 0)?.number ?? 0;
    for (const { number, size } of sizes) {
      const file = this.wals.get(number);
      if (file === undefined) continue;
      if (!this.#hasMeasuredWals) file.foundBytes = size;
      file.isContinued ||= number < newest;
    }

    this.#hasMeasuredWals ||= sizes.length > 0;
    return sizes;
  }

  /**
   * Initializes the tracking from a disk that holds exactly what the log has, and starts a
   * background search for open transactions. `last` is the last sequence number in the log's WAL.
   *
   * Call it before the master starts. If the master then only recovers the database, its new WAL
   * can be shipped without waiting for a checkpoint.
   */
  async startFromFileSet(last: bigint | undefined, signal: AbortSignal): Promise<void> {
    const newestWal = await this.wals.startFromFileSet();
    this.#passedBelow = newestWal;

    const manifest = await this.manifestStat();
    if (manifest === undefined || manifest.name !== this.shippedManifest()) return;
    await this.manifest.follow(manifest, undefined, signal);
    await this.guard.recordBaseline();

    const options = newestOptions(await this.#deps.listings.list(this.location.path));
    for (const name of [options, "IDENTITY"]) {
      const stat = name && (await this.#deps.fs.stat(`${this.location.path}/${name}`));
      if (stat) this.smallInodes.set(name, stat.inode);
    }

    if (last === undefined) return;
    this.manifest.expectNextManifest();
    this.#stream.continueFileSet(newestWal, last);
    // Until the MANIFEST records an oldest WAL to keep, RocksDB replays all WALs.
    const wals = { oldestWal: this.manifest.minimumWal([0]), newestWal };
    const deps = { ...this.#deps, sequenceCounter: this.#stream.sequenceCounter };
    this.#transactionsFound = loadOpenTransactions(this.location, wals, deps, signal).then(() =>
      this.#stream.recordCountedThrough(newestWal),
    );
  }

  /**
   * Initializes the tracking from a disk that is ahead of the log, before the master starts.
   * Returns true if the log lacks only WAL, so that no checkpoint must come first.
   *
   * `known` is the MANIFEST position that the last epoch has saved, and `last` is the last sequence
   * number in the log's WAL.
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
    this.#stream.continueFileSet(this.#newestShipped("wal")?.number ?? 0, last);
    return true;
  }

  /**
   * Returns true if the log has every row of this database once the cut's WAL is shipped. A flush
   * can hide a rare write with `disableWAL` (docs/guarantees.md). So after an unshipped flush, the
   * sequence numbers in the WALs must also have no gap.
   */
  get isCovered(): boolean {
    const { manifest } = this;
    const mayHideRows =
      manifest.hasFlushAfter(this.shippedManifestBytes) &&
      !this.#stream.isGapless(this.#passedBelow, manifest.state.lastSequence);
    return this.#needsOnlyWal && !mayHideRows;
  }

  /**
   * Returns true if a checkpoint that blocks writes may skip this database, because its WAL has all
   * new rows.
   */
  get mayDefer(): boolean {
    // New OPTIONS are normal after a start. At any other time they may have a new column family.
    if (this.hasNewOptions && !this.continuesFileSet) return false;
    return this.isCovered && this.wals.problem() === undefined;
  }

  /**
   * Returns true if shipping the WAL is enough: the log has this MANIFEST or one that it continues,
   * and lacks no dependent edit.
   */
  get #needsOnlyWal(): boolean {
    const isKnown = this.continuesFileSet || this.manifest.name === this.shippedManifest();
    return isKnown && !this.replaced && !this.isGone && !this.hasDependentEdits;
  }

  /** Returns the total size of the live tables and blob files that the log lacks. */
  get newTableBytes(): number {
    const { files } = this.#deps.shipped;
    const lacking = this.manifest
      .liveFiles()
      .filter(({ name }) => !files.has(this.replicatedPath(name)));
    return lacking.reduce((sum, { size }) => sum + size, 0);
  }

  /**
   * Records the MANIFEST state and the sequence number with which a restarted master must continue.
   * If it does, its new WAL need not wait for a checkpoint. Returns false if that couldn't be
   * verified. Call it once the master has exited and the last cut is shipped.
   */
  expectRestart(): boolean {
    if (!this.#needsOnlyWal || !this.#stream.expectRestart()) return false;
    this.manifest.expectNextManifest();
    return true;
  }

  /**
   * Returns true if the master has begun a MANIFEST that is not in the log yet, but continues the
   * log's MANIFEST, and has only edits that replaying the WAL can replace. New WAL can then be
   * shipped before a checkpoint.
   */
  get continuesFileSet(): boolean {
    return (
      !this.replaced &&
      this.manifest.continuesFormer &&
      this.manifest.name !== this.shippedManifest()
    );
  }

  /** Returns the number of the oldest WAL that the database still needs. */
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
   * Advances `#flushedBelow` past flushed and deleted WALs, if the MANIFEST records no oldest WAL
   * to keep and two-phase commit is off. Otherwise an idle column family, or a WAL that waits to be
   * recycled, would keep deleted WALs in the file set, and no snapshot can store those.
   */
  async #updateFlushedBelow(): Promise<void> {
    if (this.replaced || this.manifest.state.minLogNumberToKeep > 0) return;
    const shipped = this.#deps.shipped.appendFilesOf(this.name);
    const flushedBelow = findFlushedBelow(this, shipped, this.#passedBelow);
    if (flushedBelow === undefined) return;
    // Prepared transactions may exist only in flushed WALs.
    if (!(await hasTwoPhaseCommit(this.#deps.fs, this.location.path))) {
      this.#flushedBelow = flushedBelow;
    }
  }

  /** Returns true if this path in the log belongs to this database. */
  owns(file: ReplicatedPath): boolean {
    return databaseOf(file) === this.name;
  }

  /**
   * Returns the name of this database's newest MANIFEST in the log, or undefined if it has none.
   */
  shippedManifest(): string | undefined {
    return this.#newestShipped("manifest")?.name;
  }

  /** Returns this database's highest-numbered MANIFEST or WAL in the log, or undefined. */
  #newestShipped(type: "manifest" | "wal"): { name: string; number: number } | undefined {
    let newest: { name: string; number: number } | undefined;
    for (const file of this.#deps.shipped.appendFilesOf(this.name)) {
      const name = file.slice(file.indexOf("/") + 1);
      const parsed = parseFileName(name);
      if (parsed?.type === type && parsed.number > (newest?.number ?? -1)) {
        newest = { name, number: parsed.number };
      }
    }
    return newest;
  }

  /**
   * Brings the tracked state up to the cut. Reads the MANIFEST's new edits, and as much WAL as it
   * takes to classify them. Requires a checkpoint if the database is new, removed or replaced, or
   * if its new MANIFEST must be shipped before more WAL.
   *
   * Throws `DamageFound` if the database is damaged or has lost writes, `CutOutdated` if the
   * MANIFEST is gone, and `WalElsewhere` if the database changes but has no WAL.
   */
  async follow(cut: DatabaseCut, signal: AbortSignal): Promise<void> {
    await this.#transactionsFound;
    const { manifest } = cut;
    const { fs } = this.#deps;
    const shipped = this.replaced ? undefined : this.shippedManifest();
    if (manifest === undefined) {
      if (shipped !== undefined) await this.guard.checkRemoved();
      if (!this.isGone || this.isKeptInLog) await this.replace("was removed");
      this.isGone = true;
      this.isKeptInLog = false;
      return;
    }
    this.isGone = false;
    this.isKeptInLog = false;

    if (await this.guard.detectReplacedFile(manifest)) return await this.replace();
    if (shipped === undefined && this.#mayHaveWalOfEarlierDatabase()) {
      return await this.replace("may have been replaced before it was read");
    }

    const entries = await this.#deps.listings.list(this.location.path);
    const options = newestOptions(entries);
    this.hasNewOptions =
      shipped !== undefined &&
      options !== undefined &&
      !this.#deps.shipped.files.has(this.replicatedPath(options));

    const isNew = this.manifest.isNew(manifest);
    const wal: CutWal = {
      isManifestShipped: manifest.name === shipped,
      covers: (oldestWal, first, last) => this.#stream.covers(oldestWal, first, last),
      readAhead: () => this.#stream.readAhead(this.#walsOf(cut), signal),
    };
    const hasRolledOver = isNew && (await this.#expectRollover(wal, signal));
    // RocksDB 6 writes one MANIFEST before it replays the WALs, and another one after that.
    if (isNew && this.#isReopenedWithoutWrites()) this.manifest.expectNextManifest();
    await this.manifest.follow(manifest, wal, signal).catch((error: unknown) => {
      throw asDamage(this.replicatedPath(manifest.name), error);
    });
    if (await this.guard.detectAnotherDatabase(manifest)) return await this.replace();

    this.#recordLocalFamilies(entries);
    await this.#updateFlushedBelow();
    this.#stream.setMinimum(this.minimumWal);

    if (manifest.name === shipped) {
      if (this.#passedBelow === Infinity) await this.#readShippedMinimum(manifest, signal);
      this.#checkHasWal(cut);
      return;
    }

    // The log's MANIFEST may be gone from the disk, so use the new one. That is safe without
    // two-phase commit, because only prepared transactions need a flushed WAL.
    if (this.#passedBelow === Infinity && !(await hasTwoPhaseCommit(fs, this.location.path))) {
      this.#passedBelow = this.manifest.state.oldestWalToReplay();
    }
    if (!this.#mayShipWalFirst(hasRolledOver)) this.#requireManifest(manifest.name, shipped);
  }

  /**
   * Returns true if a WAL was deleted before the first MANIFEST was read. Such a WAL may belong to
   * an earlier database in the same directory.
   */
  #mayHaveWalOfEarlierDatabase(): boolean {
    return this.manifest.name === "" && this.wals.files.some(({ gone }) => gone);
  }

  /** Returns true if the master has reopened the log's database, and no batch was read since. */
  #isReopenedWithoutWrites(): boolean {
    return this.manifest.continuesFormer && this.#stream.isAtFileSetEnd && !this.replaced;
  }

  /**
   * Throws `WalElsewhere` if the MANIFEST has edits that must be shipped together with the WAL, but
   * the database has no WAL at all. Skips the check while the master's state is `Unknown`.
   */
  #checkHasWal(cut: DatabaseCut): void {
    // A power failure can lose the new WAL's directory entry, and keep the old WAL's deletion.
    const needsWal = this.hasDependentEdits && this.#deps.master() !== "Unknown";
    if (needsWal && cut.wals.length === 0) throw this.#walMissingError();
  }

  /**
   * Returns true if WAL may be shipped although the log lacks the master's new MANIFEST. After a
   * rollover, that is only done if a checkpoint would have to wait for too many new tables.
   */
  #mayShipWalFirst(hasRolledOver: boolean): boolean {
    return (
      this.continuesFileSet && (!hasRolledOver || this.newTableBytes > this.#deps.awaitedBytesMax())
    );
  }

  /**
   * Requires a checkpoint that ships the new MANIFEST `name`, once for each MANIFEST. `shipped` is
   * the MANIFEST that the log has, or undefined for a new database.
   */
  #requireManifest(name: string, shipped: string | undefined): void {
    if (name === this.#announced) return;
    this.#announced = name;

    if (shipped === undefined) {
      this.#deps.requireCheckpoint({ reason: "Start", message: `${this.name} is new` });
    } else {
      const message = `${this.name} went from ${shipped} to ${name}`;
      this.#deps.requireCheckpoint({ reason: "Reopen", message });
    }
  }

  /**
   * Handles a running master's switch to a new MANIFEST. Reads the old MANIFEST to its end, and
   * records its final state as the one with which the new MANIFEST must begin. From the start of
   * that read, any jump in the sequence numbers between two WALs requires a checkpoint
   * (`mustAdjoin`). Returns false if this is no such switch, or if the old MANIFEST is unreadable
   * or has an unshipped dependent edit.
   */
  async #expectRollover(wal: CutWal, signal: AbortSignal): Promise<boolean> {
    if (this.#deps.master() !== "Running" || this.#stream.isAtFileSetEnd || !this.#needsOnlyWal) {
      return false;
    }

    const isShipped = this.manifest.name === this.shippedManifest();
    this.#stream.mustAdjoin = true;
    const isRead = await this.manifest.readToEnd({ ...wal, isManifestShipped: isShipped }, signal);
    if (!isRead || !this.#needsOnlyWal) return false;
    this.manifest.expectNextManifest();
    return true;
  }

  /**
   * Sets `#passedBelow` to the oldest WAL that the log's MANIFEST needs. It parses the local file,
   * of which the log's MANIFEST is a prefix.
   */
  async #readShippedMinimum(manifest: ManifestStat, signal: AbortSignal): Promise<void> {
    const shipped = new ManifestTracker(this.#deps, this.location.path);
    const size = Math.min(manifest.size, this.shippedManifestBytes);
    try {
      await shipped.follow({ ...manifest, size }, undefined, signal);
    } finally {
      await shipped.close();
    }
    this.#passedBelow = shipped.minimumWal([]);
  }

  /**
   * Reads and checks the WAL records up to the cut, without shipping them. Requires a checkpoint if
   * that reveals a gap or a replaced database. Call it before a group of entries begins. Throws if
   * a WAL that the MANIFEST needs can't be read, because the group would commit without it.
   */
  async readAhead(cut: DatabaseCut, signal: AbortSignal): Promise<void> {
    const { minimumWal } = this;
    const isShipped = !this.replaced && this.manifest.name === this.shippedManifest();
    const wals = this.#walsOf(cut);
    await this.#stream.readAhead(wals, signal);
    if (!isShipped && (await this.guard.detectLossInObsoleteWals())) return await this.replace();
    this.#stream.confirmGaps();

    for (const { number } of wals) {
      const error = this.wals.get(number)?.readError;
      if (error !== undefined && number >= minimumWal) {
        throw asDamage(this.wals.replicatedPath(number), error);
      }
    }
  }

  /**
   * Yields the WAL records up to the cut that are in no entry yet, in the order in which they were
   * written. A chunk counts as shipped once the caller asks for the next one.
   */
  unshipped(cut: DatabaseCut, signal: AbortSignal): AsyncIterable<WalChunk> {
    return this.#stream.unshipped(this.#walsOf(cut), 0, signal);
  }

  /**
   * Yields the unshipped WAL records up to the cut, for a group of entries that begins now. A chunk
   * counts as shipped once the caller asks for the next one.
   *
   * `minimum` is the oldest WAL that the group's MANIFEST needs. Earlier WALs are shipped too, so
   * that the log has every write. A needed WAL that vanishes later is shipped from memory or fails
   * the group, because skipping it would leave a hole in the log.
   */
  unshippedForGroup(
    cut: DatabaseCut,
    minimum: number,
    signal: AbortSignal,
  ): AsyncIterable<WalChunk> {
    const needed = this.wals.files.filter(({ number }) => number >= minimum);
    return this.#stream.unshipped(this.#walsOf(cut), minimum, signal, needed);
  }

  /** Returns the cut's WALs, without the obsolete ones that the log has already moved past. */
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

  /** Records that the master is starting, and has not opened the database yet. */
  recordMasterStart(): void {
    this.#stream.recordMasterStart();
    this.guard.recordMasterStart();
  }

  /** Returns true if, as of the last cut, the database certainly needs this file of the log. */
  needs(file: ReplicatedPath): boolean {
    const name = file.slice(file.indexOf("/") + 1);
    const parsed = parseFileName(name);
    const { minLogNumberToKeep } = this.manifest.state;
    if (this.replaced || this.isGone) return false;
    if (parsed?.type === "options") return !this.hasNewOptions;
    // Before RocksDB 7.1, the MANIFEST records `minLogNumberToKeep` only with two-phase commit.
    if (parsed?.type === "wal") {
      return minLogNumberToKeep > 0 && parsed.number >= minLogNumberToKeep;
    }
    const families = [...this.manifest.state.columnFamilies.values()];
    if (parsed?.type === "table") return families.some(({ tables }) => tables.has(parsed.number));
    return this.manifest.liveFiles().some((live) => live.name === name);
  }

  /** Records that the master has exited, so that the WAL sizes of the next cut count as final. */
  recordMasterExit(): void {
    this.#stream.recordMasterExit();
  }

  /**
   * Records that this database's MANIFEST was shipped as `plan` describes: which WALs are obsolete,
   * and which OPTIONS and IDENTITY the log has. Clears `replaced` if the plan has shipped the
   * replacement. It also raises `manifestCommits`, which outdates all other plans for this
   * database.
   */
  recordCheckpoint(plan: {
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
    if (plan.newOptions !== undefined) {
      this.shippedOptions = { name: plan.newOptions, manifest: plan.manifest.name };
    }

    if (!plan.replaced) return;
    this.replaced = false;
    this.wals.finishRestart();
  }

  /**
   * Marks the database as removed or replaced, and requires a checkpoint that replaces all its
   * files in the log. Discards the tracked state and the retained WALs, because a new database
   * reuses names and numbers for other content. `what` goes into the checkpoint's message.
   */
  async replace(what = "was replaced by another database"): Promise<void> {
    this.replaced = true;
    this.#hasMeasuredWals = false;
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

  /**
   * Records that a cut has found no database here, but that the log keeps it. Call it in place of
   * `follow`. A later `follow` judges whatever the directory holds by then.
   */
  keepInLog(): void {
    this.isGone = true;
    this.isKeptInLog = true;
  }

  /**
   * Builds the `WalElsewhere` error for a database that changes but has no WAL. A running RocksDB
   * always has a WAL file, if only an empty one.
   */
  #walMissingError(): MetaMasterError {
    return new MetaMasterError(
      "WalElsewhere",
      `${this.name} is written, but there is no WAL in ${this.wals.directory}.`,
      { details: { database: this.name, directory: this.wals.directory } },
    );
  }

  /** Adds to `localFamilies` each column family whose first table is in this directory listing. */
  #recordLocalFamilies(entries: readonly DirectoryEntry[]): void {
    for (const { id, tables } of this.manifest.state.columnFamilies.values()) {
      const [number] = tables.keys();
      if (number === undefined || this.localFamilies.has(id)) continue;
      if (entries.some(({ name }) => name === tableFileName(number))) this.localFamilies.add(id);
    }
  }

  /**
   * Returns the error that keeps a barrier from covering all of this database, or undefined. Here,
   * an unreadable last record counts only until the master has exited. See `checkNothingIsHidden`.
   */
  problem(hasMasterEnded: boolean): unknown {
    const file = this.wals.files.find(({ problem }) => problem !== undefined);
    if (file !== undefined) return asDamage(file.file, file.problem);
    if (hasMasterEnded) return undefined;

    const { name, unreadableEnd: end } = this.manifest;
    const damage =
      end === undefined
        ? this.wals.unreadableEnd()
        : { path: this.replicatedPath(name), fault: `is damaged at ${end}` };
    return damage && new DamageFound(damage, false);
  }

  /**
   * Throws `DamageFound` if a record was damaged before it was read, because later writes may
   * depend on it. The WALs are checked only if the cut is shipped as a group. Otherwise only one
   * database has new WAL, and shipping it stops at the damaged record anyway.
   */
  checkNothingIsHidden(isGroup: boolean): void {
    const { name, hiddenEdit } = this.manifest;
    if (hiddenEdit !== undefined) {
      const damage = { path: this.replicatedPath(name), fault: `is damaged at ${hiddenEdit}` };
      throw new DamageFound(damage, false);
    }
    const damage = isGroup ? this.wals.findHiddenWrite(this.minimumWal) : undefined;
    if (damage !== undefined) throw new DamageFound(damage, false);
  }

  /** Returns how many bytes of the current MANIFEST the log has. */
  get shippedManifestBytes(): number {
    if (this.replaced) return 0;
    return this.#deps.shipped.sizeOf(this.replicatedPath(this.manifest.name)) ?? 0;
  }

  /** Returns true if unshipped MANIFEST edits must reach the log together with the WAL. */
  get hasDependentEdits(): boolean {
    return this.manifest.hasDependentAfter(this.shippedManifestBytes);
  }

  /** Returns the compaction filters because of which unshipped MANIFEST edits are dependent. */
  get dependentFilters(): readonly string[] {
    return this.manifest.filtersAfter(this.shippedManifestBytes);
  }

  /**
   * Returns true if the running master has rows that are only in its memory. The WAL has skipped
   * their sequence numbers, and no flush or ingestion in the MANIFEST accounts for that.
   */
  get hasUnloggedRows(): boolean {
    return this.#stream.skippedThrough > this.manifest.state.lastSequence;
  }

  /** Returns true if the WAL has skipped no sequence number since the first record of this run. */
  get hasSkippedOnlyAtStart(): boolean {
    return this.#stream.skippedThrough < (this.#stream.firstSequenceOfRun ?? 0n);
  }

  /** Returns true if a WAL record of the master's current run was read. */
  get hasWrittenWal(): boolean {
    return this.#stream.firstSequenceOfRun !== undefined;
  }

  /** Returns true if the cut has unshipped bytes in a WAL whose number is less than `below`. */
  hasNewWal(cut: DatabaseCut, below = Infinity): boolean {
    return this.#walsOf(cut).some(
      ({ number, size }) => number < below && size > (this.wals.get(number)?.shipped ?? size),
    );
  }

  /** Returns true if the MANIFEST has edits that the log lacks. */
  get hasManifestGrown(): boolean {
    return this.manifest.wholeEnd > this.shippedManifestBytes;
  }

  /**
   * Waits for the search for open transactions, closes the WALs and the MANIFEST, and deletes the
   * links to IDENTITY and LOCK. Retained WALs stay on the disk.
   */
  async close(): Promise<void> {
    await this.#transactionsFound;
    await this.guard.close();
    await this.wals.close();
    await this.manifest.close();
  }
}
