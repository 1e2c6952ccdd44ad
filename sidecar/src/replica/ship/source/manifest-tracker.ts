import { isDeepStrictEqual } from "node:util";
import type { ManifestPosition } from "../../disk/database/covered-manifests.ts";
import { hiddenRecord, unreadableEnd } from "../../../rocksdb/record-reader.ts";
import { hasCode, MetaMasterError } from "../../../base/errors.ts";
import type { FileHandle } from "../../../base/file-system.ts";
import { classify, mayBeFiltered } from "../../../rocksdb/classify-edit.ts";
import type { FilterEffect } from "../../../rocksdb/compaction-filters.ts";
import { blobFileName, tableFileName } from "../../../rocksdb/file-names.ts";
import { ManifestCursor, type ManifestUnit } from "../../../rocksdb/manifest-cursor.ts";
import { ManifestState } from "../../../rocksdb/manifest-state.ts";
import type { DatabaseDeps } from "../../disk/database/local-database.ts";
import { readFilterEffects } from "../../disk/database/newest-options.ts";
import { MANIFEST_STEP_BYTES } from "../../disk/database/parsed-manifests.ts";
import { CutOutdated, type ManifestStat } from "./cut.ts";

/** A table or blob file that the MANIFEST lists as part of the database. */
export interface LiveFile {
  readonly name: string;
  readonly size: number;
  /** Undefined for a blob file. */
  readonly columnFamily?: number;
}

/** Access to the WALs up to the same cut as the MANIFEST, which is needed to classify its edits. */
export interface CutWal {
  /** True if the log has this MANIFEST, or a part of it. */
  readonly isManifestShipped: boolean;
  /**
   * Returns true if the WAL records that were read so far have these sequence numbers. See
   * `SequenceCoverage.covers`.
   */
  covers(oldestWal: number, first: bigint, last: bigint): boolean;
  /** Reads the remaining WAL records up to the cut. */
  readAhead(): Promise<void>;
}

export interface ManifestTrackerDeps extends DatabaseDeps {
  /** See `ShipConfig.harmlessFilters`. */
  readonly harmlessFilters?: readonly string[] | undefined;
}

/**
 * Reads a database's MANIFEST as it grows, and switches to the next one when RocksDB rolls over.
 *
 * Its main task is to find "dependent" edits. Replaying the WAL can't reproduce such an edit, so it
 * must reach the log together with the WAL. Examples are a new column family, an ingested file, and
 * a flush of rows that are in no WAL. All other edits can wait for the next checkpoint.
 */
export class ManifestTracker {
  readonly #deps: ManifestTrackerDeps;
  readonly #directory: string;
  #name = "";
  #inode = 0n;
  #handle: FileHandle | undefined;
  #cursor = new ManifestCursor("");
  #state = new ManifestState("");
  /** The offset at which the last dependent edit ends, or 0 if there is none. */
  #lastDependentEnd = 0;
  /** What the next MANIFEST must begin with, so that its edits can be classified. */
  #expected: ManifestState | undefined;
  /** The expected state, for as long as the beginning of a new MANIFEST is compared with it. */
  #comparedWith: ManifestState | undefined;
  #continuesFormer = false;
  /** The state of the MANIFEST before this one. */
  #former: ManifestState | undefined;
  /** The numbers of the previous MANIFEST's tables that this MANIFEST has not listed so far. */
  #droppedTables = new Set<number>();
  /** The MANIFEST's size when its database was first measured, or 0 if it was created later. */
  #foundBytes = 0;
  /** The result of `readFilterEffects`, once an edit in this call of `follow` has needed it. */
  #filtered: ReadonlyMap<string, FilterEffect> | undefined;
  /** The last edit that is dependent only because of compaction filters: its end, and their names. */
  #lastFiltered: { readonly end: number; readonly filters: readonly string[] } | undefined;
  /** Counts how often the tracker has begun to read a MANIFEST. */
  generation = 0;

  constructor(deps: ManifestTrackerDeps, directory: string) {
    this.#deps = deps;
    this.#directory = directory;
  }

  /** Returns the file name of the tracked MANIFEST, or "" before the first and after `restart`. */
  get name(): string {
    return this.#name;
  }

  /** Returns the state of the database after the last whole edit that was read. */
  get state(): ManifestState {
    return this.#state;
  }

  /** Returns the number of the oldest WAL that was not flushed when this MANIFEST began. */
  get firstOldestWal(): number {
    const { minLogNumberToKeep, logNumbers } = this.#state.first;
    // An idle column family keeps the number of a WAL that is long gone.
    return Math.max(minLogNumberToKeep, Math.min(...logNumbers.values()));
  }

  /**
   * Returns true if this MANIFEST began without a flush that the previous MANIFEST had recorded.
   */
  get beganOlder(): boolean {
    return [...this.#state.first.logNumbers].some(([id, logNumber]) => {
      const former = this.#former?.columnFamilies.get(id);
      return former !== undefined && logNumber < former.logNumber;
    });
  }

  /** Returns true if this MANIFEST has all tables and sequence numbers of the previous one. */
  get reachesFormer(): boolean {
    return (
      this.#droppedTables.size === 0 &&
      this.#state.lastSequence >= (this.#former?.lastSequence ?? 0n)
    );
  }

  /**
   * Describes the invalid bytes after the last whole edit. Returns undefined if there are none, or
   * only zeros that a power failure may have left.
   */
  get unreadableEnd(): string | undefined {
    return unreadableEnd(this.#cursor.state, this.#foundBytes);
  }

  /** Describes an edit that was damaged before it was read, or returns undefined. */
  get hiddenEdit(): string | undefined {
    return this.#name === "" ? undefined : hiddenRecord(this.#cursor.state, this.#foundBytes);
  }

  /** Returns the file offset after the last whole edit or atomic group that was read. */
  get wholeEnd(): number {
    return this.#cursor.wholeEnd;
  }

  /**
   * Returns the number of the oldest WAL that the database needs. `present` has the numbers of the
   * WALs in its directory, which matter until the MANIFEST records a minimum.
   */
  minimumWal(present: Iterable<number>): number {
    return this.#state.oldestWalToKeep(present);
  }

  /**
   * Remembers the current state as the one with which the next MANIFEST must begin. RocksDB begins
   * a MANIFEST with a copy of the previous state, and appends edits from there. Call it once this
   * MANIFEST was read to its end, for example before the master starts.
   */
  expectNextManifest(): void {
    this.#expected = this.#state;
  }

  /**
   * Returns true if this MANIFEST began with the final state of the previous one, and has had no
   * dependent edit since. The previous MANIFEST and the new WAL then recover to the same data.
   */
  get continuesFormer(): boolean {
    return this.#continuesFormer && this.#lastDependentEnd === 0;
  }

  /** Returns true if `stat` has another name or inode than the tracked MANIFEST. */
  isNew(stat: ManifestStat): boolean {
    return stat.name !== this.#name || stat.inode !== this.#inode;
  }

  /** Returns true if `stat` has the tracked MANIFEST's name, but is another or a truncated file. */
  isReplaced(stat: ManifestStat): boolean {
    return (
      stat.name === this.#name && (stat.inode !== this.#inode || stat.size < this.#cursor.wholeEnd)
    );
  }

  /**
   * Returns the first file number that was free when this MANIFEST began, or 0 if it is unknown.
   */
  get firstFreeNumber(): number {
    return this.#state.first.nextFileNumber ?? 0;
  }

  /**
   * Forgets the tracked and the previous MANIFEST, so that the next `follow` starts at offset 0.
   */
  restart(): void {
    this.#name = "";
    this.#former = undefined;
  }

  /**
   * Reads the MANIFEST's new edits up to `stat.size`, applies them to `state`, and records where
   * the last dependent edit ends. Switches files if `stat` is another MANIFEST. Throws if the file
   * is damaged or unsupported, and `CutOutdated` if it is gone.
   *
   * Without `wal`, all edits count as dependent. So do those of a new MANIFEST that doesn't
   * continue the previous one.
   */
  async follow(stat: ManifestStat, wal: CutWal | undefined, signal: AbortSignal): Promise<void> {
    const isNew = this.isNew(stat);
    if (isNew) await this.#begin(stat, signal);
    this.#filtered = undefined;

    const scratch = new Uint8Array(
      Math.min(MANIFEST_STEP_BYTES, Math.max(0, stat.size - this.#cursor.nextOffset)),
    );
    for (;;) {
      signal.throwIfAborted();
      const offset = this.#cursor.nextOffset;
      const want = Math.min(scratch.length, stat.size - offset);
      if (want <= 0) break;

      const got = await this.#read(scratch.subarray(0, want), offset);
      for (const unit of this.#cursor.feed(scratch.subarray(0, got))) {
        const isCompared = this.#comparedWith !== undefined;
        const isKnown = this.#continuesFormer || (!isNew && wal?.isManifestShipped === true);
        const isUnknown = wal === undefined || isCompared || !isKnown;
        if (isUnknown || (await this.#checkDependent(unit, wal))) this.#lastDependentEnd = unit.end;

        this.#state.apply(unit);
        // The old MANIFEST got another edit, which the log may lack.
        if (this.#expected === this.#state) this.#expected = undefined;
        if (isCompared) this.#compare(unit);
        for (const { addedTables } of unit.edits) {
          for (const { number } of addedTables) this.#droppedTables.delete(number);
        }
      }

      const problem = this.#cursor.problem();
      if (problem !== undefined) throw problem;
      if (this.#cursor.nextOffset <= offset) break;
      this.#deps.manifests.markGrown(this.#cursor.file);
    }
  }

  /**
   * Reads and applies the remaining edits of a MANIFEST that the master no longer uses. It reads
   * through the open handle, because the file may be deleted. Returns false unless the whole file
   * could be read.
   */
  async readToEnd(wal: CutWal, signal: AbortSignal): Promise<boolean> {
    try {
      const stat = await this.#handle?.stat();
      if (stat === undefined) return false;
      await this.follow({ ...stat, name: this.#name }, wal, signal);
      return this.wholeEnd === stat.size;
    } catch (error) {
      if (error instanceof MetaMasterError && !signal.aborted) return false;
      throw error;
    }
  }

  /** Returns true if an edit after this file offset must reach the log together with the WAL. */
  hasDependentAfter(offset: number): boolean {
    return this.#lastDependentEnd > offset;
  }

  /** Returns the compaction filters because of which an edit after this file offset is dependent. */
  filtersAfter(offset: number): readonly string[] {
    const { end = 0, filters = [] } = this.#lastFiltered ?? {};
    return end > offset ? filters : [];
  }

  /** Returns true if the MANIFEST records a flush after this file offset. */
  hasFlushAfter(offset: number): boolean {
    return this.#state.lastFlushEnd > offset;
  }

  /**
   * Returns the tables and blob files that the database consists of. Throws `FilesElsewhere` (kind
   * `invalid`) if tables are in other directories.
   */
  liveFiles(): LiveFile[] {
    // Called only because it throws for files that can't be replicated.
    this.#state.liveFiles();
    const files: LiveFile[] = [];
    for (const { id: columnFamily, tables } of this.#state.columnFamilies.values()) {
      for (const { number, size } of tables.values()) {
        files.push({ name: tableFileName(number), size, columnFamily });
      }
    }
    for (const { number, size } of this.#state.blobFiles()) {
      files.push({ name: blobFileName(number), size });
    }
    return files;
  }

  /** Returns the file numbers of the live tables and blob files. */
  liveNumbers(): Set<number> {
    return new Set(
      [...this.#state.tables(), ...this.#state.blobFiles()].map(({ number }) => number),
    );
  }

  /** Returns which MANIFEST was read and how far, in a form that can be saved for `resume`. */
  get position(): ManifestPosition {
    const lastSequence = String(this.#state.lastSequence);
    return { name: this.#name, inode: String(this.#inode), end: this.wholeEnd, lastSequence };
  }

  /**
   * Reads a MANIFEST in which an earlier run has found no unshipped dependent edit up to the
   * position `known`. Returns true if the file matches that position, and only compactions follow
   * it. A flush counts as dependent here, because its WAL is gone.
   *
   * `isShipped` is true if the log has a part of this MANIFEST, and not only an earlier one.
   */
  async resume(
    stat: ManifestStat,
    { known, isShipped }: { readonly known: ManifestPosition; readonly isShipped: boolean },
    signal: AbortSignal,
  ): Promise<boolean> {
    if (stat.name !== known.name || stat.size < known.end) return false;

    // Try the whole file first. Its parsed state is cached, and is usually enough to decide.
    await this.follow(stat, undefined, signal);
    if (this.hasFlushAfter(known.end)) return false;
    if (this.wholeEnd !== known.end) {
      this.restart();
      await this.follow({ ...stat, size: known.end }, undefined, signal);
      this.#foundBytes = stat.size;
    }
    if (!isDeepStrictEqual(this.position, known)) return false;

    const minimum = this.#state.oldestWalToKeep();
    this.#lastDependentEnd = 0;
    const wal = { isManifestShipped: true, covers: () => false, readAhead: async () => {} };
    await this.follow(stat, wal, signal);
    const isResumed = this.#lastDependentEnd === 0 && this.#state.oldestWalToKeep() === minimum;
    if (isResumed) this.#continuesFormer = !isShipped;
    else this.#lastDependentEnd = this.wholeEnd;
    return isResumed;
  }

  /** Closes the MANIFEST file, and keeps the state that was read. */
  async close(): Promise<void> {
    const handle = this.#handle;
    this.#handle = undefined;
    await handle?.close();
  }

  /**
   * Switches to another MANIFEST: opens it, keeps the old state for comparisons, and resets the
   * reader. If there is nothing to compare with, loads the whole state from `ParsedManifests`.
   */
  async #begin(stat: ManifestStat, signal: AbortSignal): Promise<void> {
    await this.close();
    const path = `${this.#directory}/${stat.name}`;
    const file = await this.#open(path);
    this.#handle = file;

    this.generation++;
    this.#foundBytes = this.#name === "" ? stat.size : 0;
    // A MANIFEST that has lost a flush must not become the baseline for the next one.
    if (this.#name !== "" && !this.beganOlder) this.#former = this.#state;
    this.#droppedTables = new Set([...(this.#former?.tables() ?? [])].map(({ number }) => number));
    this.#name = stat.name;
    this.#inode = stat.inode;
    this.#cursor = new ManifestCursor(path);
    this.#state = new ManifestState(path);
    this.#lastDependentEnd = 0;
    this.#lastFiltered = undefined;
    this.#comparedWith = this.#expected;
    this.#expected = undefined;
    this.#continuesFormer = false;

    // Nothing is compared with the edits of the first MANIFEST, and all count as dependent.
    if (this.#former !== undefined || this.#comparedWith !== undefined) return;
    const { state, end } = await this.#deps.manifests.read({ ...stat, path, file }, signal);
    this.#cursor = new ManifestCursor(path, end);
    this.#state = state;
    this.#lastDependentEnd = end;
  }

  /**
   * Compares the beginning of a new MANIFEST with the expected state, after one more unit was
   * applied. Sets `#continuesFormer` once the two are equal. Gives up if the unit deletes a table
   * or adds an unknown one, because RocksDB's copy of the previous state does neither.
   */
  #compare({ edits }: ManifestUnit): void {
    const former = this.#comparedWith;
    if (former === undefined) return;
    const isCopy = edits.every(({ columnFamily, addedTables, deletedTables }) => {
      const tables = former.columnFamilies.get(columnFamily)?.tables;
      return (
        deletedTables.length === 0 &&
        addedTables.every(({ number }) => tables?.has(number) === true)
      );
    });

    // The edit with a column family's files is the one that sets its log number.
    const hasFiles = edits.some(({ logNumber }) => logNumber !== undefined);
    const isWhole = isCopy && hasFiles && this.#state.hasSameContents(former);
    if (isWhole) {
      this.#continuesFormer = true;
      this.#lastDependentEnd = 0;
    }
    if (isWhole || !isCopy) this.#comparedWith = undefined;
  }

  /**
   * Opens a MANIFEST for reading. Throws `CutOutdated` if it is gone, because RocksDB deletes a
   * MANIFEST after it has written the next one.
   */
  async #open(path: string): Promise<FileHandle> {
    try {
      return await this.#deps.fs.open(path, "read");
    } catch (error) {
      throw hasCode(error, "FileNotFound") ? new CutOutdated(`${path} is gone`) : error;
    }
  }

  /**
   * Checks whether these edits must reach the log together with the WAL. If they seem to, it first
   * reads the WALs up to the cut, and classifies them again.
   */
  async #checkDependent(unit: ManifestUnit, wal: CutWal): Promise<boolean> {
    const { fs, harmlessFilters = [] } = this.#deps;
    if (unit.edits.some(mayBeFiltered)) {
      this.#filtered ??= await readFilterEffects(fs, this.#directory, harmlessFilters);
    }
    const context = {
      state: this.#state,
      filtered: this.#filtered ?? new Map<string, FilterEffect>(),
      walCovers: (oldestWal: number, first: bigint, last: bigint) =>
        wal.covers(oldestWal, first, last),
    };
    if (classify(unit, context).kind === "deferrable") return false;
    // The master may have flushed rows before we read them in the WAL.
    await wal.readAhead();
    const result = classify(unit, context);
    if (result.kind === "deferrable") return false;
    const { filters } = result;
    if (filters !== undefined) this.#lastFiltered = { end: unit.end, filters };
    return true;
  }

  /**
   * Fills `target` from the MANIFEST at `offset`, and returns the number of bytes. Throws
   * `ManifestShrank` if the file ends too early.
   */
  async #read(target: Uint8Array, offset: number): Promise<number> {
    this.#handle ??= await this.#open(`${this.#directory}/${this.#name}`);
    const got = await this.#handle.read(target, offset);
    if (got === target.length) return got;
    throw new MetaMasterError(
      "ManifestShrank",
      `${this.#directory}/${this.#name} ends at ${offset + got}, but it held ${offset + target.length} bytes when it was measured.`,
    );
  }
}
