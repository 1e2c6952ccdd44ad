/**
 * Finds the tables that may bring rows into a database without a WAL, as an ingestion or a write
 * with `disableWAL` does. The change stream can't show such rows, so it must report a gap. The same
 * goes for rows that RocksDB removes by itself, with a compaction filter or with whole tables.
 *
 * Each MANIFEST begins with one edit per column family that lists all its existing tables. This
 * file calls that edit the "copy".
 */
import { comesFrom, dependentFiles, removesTables } from "../../rocksdb/classify-edit.ts";
import { ManifestCursor } from "../../rocksdb/manifest-cursor.ts";
import { ManifestState, type ColumnFamilyState } from "../../rocksdb/manifest-state.ts";
import type { AddedTable, VersionEdit } from "../../rocksdb/version-edit.ts";
import type { GapReason } from "./change.ts";
import type { NewSequences, SequenceRange } from "./wal-coverage.ts";

/** Collects what the tables that one group of entries adds mean for the stream. */
export interface NewTableFindings {
  /** The reason for a gap that is already certain. */
  gap: GapReason | undefined;
  /**
   * The sequence numbers of the new tables. They cause a gap too, unless the WALs cover them at the
   * end of the group.
   */
  readonly sequences: NewSequences[];
  /** Whether tables were removed in a way that may be `DeleteFilesInRange` or `DeleteFile`. */
  hasDroppedTables: boolean;
  /** The names of the column families whose tables were rewritten by a compaction. */
  readonly compacted: Set<string>;
  /** The names of the column families in which a compaction removed tables and wrote none. */
  readonly compactedToNothing: Set<string>;
  /** The previous MANIFEST, if the group begins a new one. */
  readonly former: ManifestChanges | undefined;
}

/** Reads one MANIFEST of the log from its start, and finds the tables with new rows. */
export class ManifestChanges {
  readonly state: ManifestState;
  /** The sequence numbers of ingested tables. No WAL has them, but each was a gap already. */
  readonly ingested: SequenceRange[] = [];
  /**
   * The sequence numbers that are in tables: those of the initial copy, and of each flush and
   * ingestion since.
   */
  readonly flushed: SequenceRange[] = [];
  readonly #cursor: ManifestCursor;
  /** The column families whose first edit with a log number was read. */
  readonly #begun = new Set<number>();

  constructor(file: string) {
    this.state = new ManifestState(file);
    this.#cursor = new ManifestCursor(file);
  }

  /**
   * Applies the next bytes of the MANIFEST to `state`. If `arrivals` is given, it records there the
   * new tables that may cause a gap in the stream. Throws if the file is damaged.
   */
  read(bytes: Uint8Array, arrivals: NewTableFindings | undefined): void {
    for (const unit of this.#cursor.feed(bytes)) {
      for (const edit of unit.edits) {
        // A MANIFEST begins with a copy of each column family's files, which sets its log number.
        const isCopy = edit.logNumber !== undefined && !this.#begun.has(edit.columnFamily);
        if (isCopy) this.#begun.add(edit.columnFamily);
        if (isCopy && arrivals?.former !== undefined) {
          recordManifestDifferences(edit, arrivals.former, arrivals);
        } else if (edit.addedTables.length > 0) {
          this.#recordAddedTables(edit, arrivals);
        }
        if (arrivals !== undefined && removesTables(edit)) {
          const family = this.state.columnFamilies.get(edit.columnFamily);
          if (family !== undefined && isCompactionWithoutOutput(edit)) {
            arrivals.compactedToNothing.add(family.name);
          } else {
            recordRemovedTables(family, edit.addedTables, arrivals);
          }
        }
        this.#noteFlushed(edit, isCopy);
        this.state.apply({ ...unit, edits: [edit] });
      }
    }

    const problem = this.#cursor.problem();
    if (problem !== undefined) throw problem;
  }

  /**
   * Adds to `flushed` the sequence numbers that an edit puts into tables. For the MANIFEST's
   * initial list of tables (`isCopy`) the range begins at 0. A compaction adds nothing.
   */
  #noteFlushed(edit: VersionEdit, isCopy: boolean): void {
    const { addedTables, deletedTables, addedColumnFamily, lastSequence = 0n } = edit;
    if (isCopy) {
      const last = addedColumnFamily === undefined ? Number(lastSequence) : 0;
      this.flushed.push({ first: 0, last: Math.max(last, lastSequenceOf(addedTables)) });
    } else if (deletedTables.length === 0) {
      for (const { smallestSequence: first, largestSequence: last } of addedTables) {
        this.flushed.push({ first: Number(first), last: Number(last) });
      }
    }
  }

  /**
   * Examines an edit that adds tables, and remembers the sequence numbers of ingested ones. In
   * `arrivals` it records the flushed ranges that the WALs must cover, or a gap if the rows can't
   * have come from a WAL.
   */
  #recordAddedTables(edit: VersionEdit, arrivals: NewTableFindings | undefined): void {
    const { state, flushed } = this;
    if (edit.logNumber === undefined && edit.deletedTables.length === 0) {
      for (const { smallestSequence: first, largestSequence: last } of edit.addedTables) {
        if (first === last) this.ingested.push({ first: Number(first), last: Number(last) });
      }
    }

    if (arrivals === undefined) return;
    // Answer yes for now. The group's WALs are not read yet, so the range is checked at its end.
    const walCovers = (oldestWal: number, first: bigint, last: bigint): true => {
      const range = { first: Number(first), last: Number(last) };
      arrivals.sequences.push({ of: "flush", oldestWal, ...range, flushed });
      return true;
    };
    if (dependentFiles(edit, { state, walCovers }) !== undefined) {
      arrivals.gap ??= edit.logNumber === undefined ? "ingested" : "notInWal";
    }
  }
}

/**
 * Compares a column family's tables at the start of a new MANIFEST with those in the `former` one.
 * They differ if the log lacks the last edits of the former MANIFEST. Each difference that may hide
 * rows is recorded in `arrivals`, as a gap or as sequence numbers that the WALs must cover.
 */
function recordManifestDifferences(
  edit: VersionEdit,
  former: ManifestChanges,
  arrivals: NewTableFindings,
): void {
  const { state, flushed } = former;
  const family = state.columnFamilies.get(edit.columnFamily);
  const known: readonly AddedTable[] = [...(family?.tables.values() ?? [])];
  const numbers = new Set(edit.addedTables.map(({ number }) => number));
  const removed = known.filter(({ number }) => !numbers.has(number));
  const added = edit.addedTables.filter(({ number }) => family?.tables.has(number) !== true);
  if (removed.length === 0 && added.length === 0) return;
  if (removed.length > 0) recordRemovedTables(family, added, arrivals);

  const oldestWal = family?.logNumber ?? 0;
  if ((edit.logNumber ?? 0) < oldestWal) arrivals.gap ??= "replaced";
  const flushedBefore = Number(state.lastSequence);
  const newest = Math.max(Number(edit.lastSequence ?? 0n), lastSequenceOf(added));
  if (newest > flushedBefore) {
    const range = { first: flushedBefore + 1, last: newest };
    arrivals.sequences.push({ of: "manifest", oldestWal: 0, ...range, flushed });
  }
  if ((edit.logNumber ?? 0) > oldestWal) {
    // The column family was flushed, and a compaction may have set the sequence numbers of those
    // rows to 0.
    const last = Math.max(newest, flushedBefore);
    arrivals.sequences.push({ of: "compaction", oldestWal, first: last + 1, last, flushed });
  }

  const newestKnown = lastSequenceOf(known);
  for (const table of added) {
    if (comesFrom(table, removed)) continue;
    const first = Number(table.smallestSequence);
    const last = Number(table.largestSequence);
    // An ingested table that overlaps with no other has the sequence number 0.
    if (last === 0) {
      arrivals.gap ??= "ingested";
    } else if (first > newestKnown) {
      arrivals.sequences.push({ of: "flush", oldestWal, first, last, flushed });
    } else {
      arrivals.sequences.push({ of: "compaction", oldestWal, first: last, last, flushed });
    }
  }
}

/**
 * Returns whether the edit only removes tables, and only a compaction can have made it.
 * `DeleteFilesInRange` leaves level 0 alone, and `DeleteFile` removes a single table
 * (db/db_impl/db_impl.cc).
 */
function isCompactionWithoutOutput({ addedTables, deletedTables }: VersionEdit): boolean {
  const hasLevelZero = deletedTables.some(({ level }) => level === 0);
  return addedTables.length === 0 && deletedTables.length > 1 && hasLevelZero;
}

/**
 * Records in `arrivals` that a column family has lost tables, and got `added` in their place. FIFO
 * compaction and `DeleteFilesInRange` add none. Neither does an ordinary compaction that finds only
 * deleted rows, and the MANIFEST doesn't always tell these apart.
 */
function recordRemovedTables(
  family: ColumnFamilyState | undefined,
  added: readonly AddedTable[],
  arrivals: NewTableFindings,
): void {
  if (added.length === 0) arrivals.hasDroppedTables = true;
  else if (family !== undefined) arrivals.compacted.add(family.name);
}

/** Returns the largest sequence number in the tables, or 0 if there are none. */
function lastSequenceOf(tables: readonly AddedTable[]): number {
  return tables.reduce((last, table) => Math.max(last, Number(table.largestSequence)), 0);
}
