import { isDeepStrictEqual } from "node:util";
import type { ManifestPosition } from "../../disk/database/covered-manifests.ts";
import { unreadableEnd } from "../../../rocksdb/record-reader.ts";
import { hasCode, MetaMasterError } from "../../../base/errors.ts";
import type { FileHandle } from "../../../base/file-system.ts";
import { classify } from "../../../rocksdb/classify-edit.ts";
import { blobFileName, tableFileName } from "../../../rocksdb/file-names.ts";
import { ManifestCursor, type ManifestUnit } from "../../../rocksdb/manifest-cursor.ts";
import { ManifestState } from "../../../rocksdb/manifest-state.ts";
import type { DatabaseDeps } from "../../disk/database/local-database.ts";
import { MANIFEST_STEP_BYTES } from "../../disk/database/parsed-manifests.ts";
import { CutOutdated, type ManifestStat } from "./cut.ts";

/** A table or blob file of the MANIFEST; the size of a blob file is not in it. */
export interface LiveFile {
  readonly name: string;
  readonly size: number;
  /** Undefined for a blob file. */
  readonly columnFamily?: number;
}

/** WAL up to the same cut as the MANIFEST. */
export interface CutWal {
  /** Does the image have the MANIFEST, or a part of it? */
  readonly isManifestShipped: boolean;
  /** `SequenceCoverage.covers` for the records that were read so far. */
  covers(oldestWal: number, first: bigint, last: bigint): boolean;
  /** Reads the rest of the cut. */
  readAhead(): Promise<void>;
}

/** Follows a database's MANIFEST, and the next one when it rolls over. */
export class ManifestTracker {
  readonly #deps: DatabaseDeps;
  readonly #directory: string;
  #name = "";
  #inode = 0n;
  #handle: FileHandle | undefined;
  #cursor = new ManifestCursor("");
  #state = new ManifestState("");
  #lastDependentEnd = 0;
  /** What the next MANIFEST must begin with, so that its edits can be classified. */
  #expected: ManifestState | undefined;
  /** While the beginning of a MANIFEST is compared with it. */
  #comparedWith: ManifestState | undefined;
  #continuesFormer = false;
  /** The state of the MANIFEST before this one. */
  #former: ManifestState | undefined;
  /** Its tables that this MANIFEST has not named. */
  #droppedTables = new Set<number>();
  /** Grows with every MANIFEST that is begun. */
  generation = 0;

  constructor(deps: DatabaseDeps, directory: string) {
    this.#deps = deps;
    this.#directory = directory;
  }

  /** The MANIFEST that was followed last; "" before the first. */
  get name(): string {
    return this.#name;
  }

  /** After the last whole edit. */
  get state(): ManifestState {
    return this.#state;
  }

  /** The oldest WAL that was not flushed when this MANIFEST was begun. */
  get firstOldestWal(): number {
    const { minLogNumberToKeep, logNumbers } = this.#state.first;
    // An idle column family keeps the number of a WAL that is long gone.
    return Math.max(minLogNumberToKeep, Math.min(...logNumbers.values()));
  }

  /** Does it lack a flush that the MANIFEST before it had? */
  get beganOlder(): boolean {
    return [...this.#state.first.logNumbers].some(([id, logNumber]) => {
      const former = this.#former?.columnFamilies.get(id);
      return former !== undefined && logNumber < former.logNumber;
    });
  }

  /** Does it have all sequence numbers and tables of the MANIFEST before it? */
  get reachesFormer(): boolean {
    return (
      this.#droppedTables.size === 0 &&
      this.#state.lastSequence >= (this.#former?.lastSequence ?? 0n)
    );
  }

  /** Why the last edit can't be read although it has its full length. */
  get unreadableEnd(): string | undefined {
    return unreadableEnd(this.#cursor.state);
  }

  /** After the last whole edit or atomic group. */
  get wholeEnd(): number {
    return this.#cursor.wholeEnd;
  }

  /** WALs with smaller numbers are no part of the database, whose directory has those `present`. */
  minimumWal(present: Iterable<number>): number {
    return this.#state.oldestWalToKeep(present);
  }

  /**
   * Call it before the master starts, after the MANIFEST was followed to its end. RocksDB begins
   * the next one with a copy of this one's state, and appends edits from there.
   */
  expectSuccessor(): void {
    this.#expected = this.#state;
  }

  /**
   * Did this MANIFEST begin with the expected state, and has it no dependent edits since? Then the
   * former one and the new WAL recover to the same data.
   */
  get continuesFormer(): boolean {
    return this.#continuesFormer && this.#lastDependentEnd === 0;
  }

  /** Is it another MANIFEST than the one followed so far? */
  isNew(stat: ManifestStat): boolean {
    return stat.name !== this.#name || stat.inode !== this.#inode;
  }

  /** Is it another file under the name that was followed so far? */
  isReplaced(stat: ManifestStat): boolean {
    return (
      stat.name === this.#name && (stat.inode !== this.#inode || stat.size < this.#cursor.wholeEnd)
    );
  }

  /** The first file number that was free when this MANIFEST was begun. */
  get firstFreeNumber(): number {
    return this.#state.first.nextFileNumber ?? 0;
  }

  /** Reads the next MANIFEST from its beginning, whatever its name is. */
  restart(): void {
    this.#name = "";
    this.#former = undefined;
  }

  /**
   * Reads up to the size of the cut. Without `wal`, all edits count as dependent, and so do those
   * of a new MANIFEST that does not continue the former one.
   */
  async follow(stat: ManifestStat, wal: CutWal | undefined, signal: AbortSignal): Promise<void> {
    const isNew = this.isNew(stat);
    if (isNew) await this.#begin(stat, signal);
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
        if (isUnknown || (await this.#isDependent(unit, wal))) this.#lastDependentEnd = unit.end;
        this.#state.apply(unit);
        // The old MANIFEST got another edit, which the image may lack.
        if (this.#expected === this.#state) this.#expected = undefined;
        if (isCompared) this.#compare(unit);
        for (const { addedTables } of unit.edits)
          for (const { number } of addedTables) this.#droppedTables.delete(number);
      }
      const problem = this.#cursor.problem();
      if (problem !== undefined) throw problem;
      if (this.#cursor.nextOffset <= offset) break;
      this.#deps.manifests.hasGrown(this.#cursor.file);
    }
  }

  /** For a MANIFEST that the master has left, and may have deleted. False if it can't be read. */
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

  /** Is there an edit after `offset` that must commit together with the WAL? */
  hasDependentAfter(offset: number): boolean {
    return this.#lastDependentEnd > offset;
  }

  hasFlushAfter(offset: number): boolean {
    return this.#state.lastFlushEnd > offset;
  }

  /** Throws `FilesElsewhere` (invalid) if tables lie in other directories. */
  liveFiles(): LiveFile[] {
    // Checks what can't be replicated.
    this.#state.liveFiles();
    const files: LiveFile[] = [];
    for (const { id: columnFamily, tables } of this.#state.columnFamilies.values()) {
      for (const { number, size } of tables.values())
        files.push({ name: tableFileName(number), size, columnFamily });
    }
    for (const { number, size } of this.#state.blobFiles())
      files.push({ name: blobFileName(number), size });
    return files;
  }

  /** Those of the tables and blob files. */
  liveNumbers(): Set<number> {
    return new Set(
      [...this.#state.tables(), ...this.#state.blobFiles()].map(({ number }) => number),
    );
  }

  get position(): ManifestPosition {
    const lastSequence = String(this.#state.lastSequence);
    return { name: this.#name, inode: String(this.#inode), end: this.wholeEnd, lastSequence };
  }

  /**
   * Reads a MANIFEST of which an earlier run has found that it has no dependent edit up to `known`.
   * True if it has only compactions after that. A flush counts as dependent, because its WAL is
   * gone. `isShipped`: the image has a part of this MANIFEST, not only an earlier one.
   */
  async resume(
    stat: ManifestStat,
    { known, isShipped }: { readonly known: ManifestPosition; readonly isShipped: boolean },
    signal: AbortSignal,
  ): Promise<boolean> {
    if (stat.name !== known.name || stat.size < known.end) return false;
    // The whole file is parsed already, and usually decides.
    await this.follow(stat, undefined, signal);
    if (this.hasFlushAfter(known.end)) return false;
    if (this.wholeEnd !== known.end) {
      this.restart();
      await this.follow({ ...stat, size: known.end }, undefined, signal);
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

  async close(): Promise<void> {
    const handle = this.#handle;
    this.#handle = undefined;
    await handle?.close();
  }

  async #begin(stat: ManifestStat, signal: AbortSignal): Promise<void> {
    await this.close();
    const path = `${this.#directory}/${stat.name}`;
    const file = await this.#open(path);
    this.#handle = file;
    this.generation++;
    // A MANIFEST that began older is no measure for the next one.
    if (this.#name !== "" && !this.beganOlder) this.#former = this.#state;
    this.#droppedTables = new Set([...(this.#former?.tables() ?? [])].map(({ number }) => number));
    this.#name = stat.name;
    this.#inode = stat.inode;
    this.#cursor = new ManifestCursor(path);
    this.#state = new ManifestState(path);
    this.#lastDependentEnd = 0;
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
   * Checks whether the copy of the former state, with which a new MANIFEST begins, is complete
   * after this unit. The copy deletes no table and adds no new one.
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

  /** RocksDB deletes a MANIFEST after it has written the next one. */
  async #open(path: string): Promise<FileHandle> {
    try {
      return await this.#deps.fs.open(path, "read");
    } catch (error) {
      throw hasCode(error, "FileNotFound") ? new CutOutdated(`${path} is gone`) : error;
    }
  }

  async #isDependent(unit: ManifestUnit, wal: CutWal): Promise<boolean> {
    const context = {
      state: this.#state,
      walCovers: (oldestWal: number, first: bigint, last: bigint) =>
        wal.covers(oldestWal, first, last),
    };
    if (classify(unit, context).kind === "deferrable") return false;
    // The master may have flushed rows before we read them in the WAL.
    await wal.readAhead();
    return classify(unit, context).kind === "dependent";
  }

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
