import type { FilterEffect } from "./compaction-filters.ts";
import type { ManifestUnit } from "./manifest-cursor.ts";
import type { ManifestState } from "./manifest-state.ts";
import type { AddedTable, VersionEdit } from "./version-edit.ts";

/**
 * Whether later WAL data can be shipped before a MANIFEST unit.
 *
 * `deferrable`: yes. The WALs contain the same data, so the old MANIFEST with these WALs recovers
 * to the same state. `dependent`: no, or we can't be sure. The MANIFEST up to this unit, and its
 * tables, must commit together with the WAL data.
 *
 * The rules follow from RocksDB's sources:
 *
 * - A flush (db/flush_job.cc, `PickMemTable`) deletes nothing, sets prev_log_number to 0, and sets
 *   the log number of the column family to the WAL of the next memtable (`GetNextLogNumber`). The
 *   WALs from the former log number on contain its rows, except those written with disableWAL. Such
 *   rows use sequence numbers that no WAL record has, so the records of these WALs must cover all
 *   sequence numbers of the table. Records in older WALs don't count: recovery skips them, and a
 *   database that was opened without its last rows uses their numbers again. If the WAL is empty,
 *   RocksDB does not start a new one (db/db_impl/db_impl_write.cc, SwitchMemtable,
 *   `creating_new_log`) and the log number stays the same. Then no WAL contains the rows:
 *   dependent.
 * - A flush applies merge operands, and the result has the number of the newest one
 *   (db/merge_helper.cc, `MergeUntil`). So a table can contain rows with smaller numbers than its
 *   smallest one, and the WALs must also cover the numbers since the end of the older WALs.
 * - A compaction (db/compaction/compaction_job.cc, `InstallCompactionResults`) sets no log number and
 *   deletes its inputs. Its outputs have no higher sequence number than the inputs, and the
 *   smallest of their epoch numbers. A table that only moves to another level is deleted and added
 *   again.
 * - An ingestion (db/external_sst_file_ingestion_job.cc) sets no log number. Its tables have a new
 *   epoch number, and a sequence number that no WAL has, or 0. It may also delete tables
 *   (`atomic_replace_range`), so only epoch and sequence numbers distinguish it from a compaction.
 * - Deletions without an added table (DeleteFilesInRange, FIFO, a compaction without output) drop
 *   data that is still in the WALs: dependent. They need no table upload.
 * - A compaction filter removes or changes rows without a WAL record, so a client would see them come
 *   back: dependent. A filter's factory may also choose to filter flushes
 *   (`ShouldFilterTableFileCreation`). A harmless filter (compaction-filters.ts) matters only
 *   together with a merge operator, because a later merge would be applied to the old value.
 */
export type Classification =
  | { readonly kind: "deferrable" }
  | {
      readonly kind: "dependent";
      readonly reason: string;
      /** Set if the unit would be deferrable, were these filters declared harmless. */
      readonly filters?: readonly string[];
    };

/** What `classify` needs to know about the database. */
export interface ClassifyContext {
  /** The MANIFEST before the unit. */
  readonly state: ManifestState;
  /**
   * Whether the WALs from number `oldestWal` on have records of all sequence numbers of the range,
   * and of those between the older WALs and the range (see `SequenceCoverage`).
   */
  readonly walCovers: (oldestWal: number, first: bigint, last: bigint) => boolean;
  /** The column families that have a compaction filter, by name. */
  readonly filtered?: ReadonlyMap<string, FilterEffect>;
}

const DEFERRABLE: Classification = { kind: "deferrable" };

/**
 * Decides whether later WAL data can be shipped before a MANIFEST edit or atomic group of edits.
 * Returns `deferrable` if recovery gives the same data without these edits, as after an ordinary
 * flush or compaction, and otherwise `dependent` with a reason. `Classification` has the rules and
 * their sources.
 */
export function classify(unit: ManifestUnit, context: ClassifyContext): Classification {
  for (const edit of unit.edits) {
    const reason =
      alwaysDependent(edit, context) ??
      dependentFiles(edit, context) ??
      filtersMerges(edit, context);
    if (reason !== undefined) return { kind: "dependent", reason };
  }

  const filters = [...new Set(unit.edits.flatMap((edit) => visibleFilters(edit, context)))];
  if (filters.length === 0) return DEFERRABLE;
  return { kind: "dependent", reason: "a compaction filter may have removed rows", filters };
}

/** Whether a compaction filter can have run for this edit. */
export function mayBeFiltered(edit: VersionEdit): boolean {
  return removesTables(edit) || isFlush(edit);
}

/** Whether the edit records a flush that has written a table. */
function isFlush({ addedTables, logNumber }: VersionEdit): boolean {
  return addedTables.length > 0 && logNumber !== undefined;
}

/** Whether the edit removes a table from the database, and doesn't just move it to another level. */
export function removesTables({ addedTables, deletedTables }: VersionEdit): boolean {
  const added = new Set(addedTables.map(({ number }) => number));
  return deletedTables.some(({ number }) => !added.has(number));
}

/** Returns a reason if the edit is a compaction whose filter can change the result of a merge. */
function filtersMerges(edit: VersionEdit, context: ClassifyContext): string | undefined {
  if (effectOn(edit, context)?.affectsMerges !== true || !removesTables(edit)) return undefined;
  return "a compaction filter may have changed rows that a merge builds on";
}

/** Returns the filters that may have run for this edit, and whose removals a client could notice. */
function visibleFilters(edit: VersionEdit, context: ClassifyContext): readonly string[] {
  const effect = effectOn(edit, context);
  const isFiltered = removesTables(edit) || (isFlush(edit) && effect?.mayFilterFlushes === true);
  return isFiltered ? (effect?.visible ?? []) : [];
}

/** Returns the effect of the filters in the edit's column family, if it has any. */
function effectOn(
  { columnFamily }: VersionEdit,
  { state, filtered }: ClassifyContext,
): FilterEffect | undefined {
  const name = state.columnFamilies.get(columnFamily)?.name;
  return name === undefined ? undefined : filtered?.get(name);
}

/**
 * Returns why an edit must commit together with later WAL data whatever its files are, for example
 * because it adds a column family. Undefined if there is no such reason.
 */
function alwaysDependent(edit: VersionEdit, { state }: ClassifyContext): string | undefined {
  if (edit.addedColumnFamily !== undefined) {
    return `column family ${edit.addedColumnFamily} is added`;
  }
  if (edit.droppedColumnFamily) return `column family ${edit.columnFamily} is dropped`;
  if (edit.comparator !== undefined) return "a comparator is set";
  if (edit.databaseId !== undefined) return "the database's id is set";
  // RocksDB repeats it after the copy that a new MANIFEST begins with.
  if ((edit.maxColumnFamily ?? 0) > state.largestColumnFamily) {
    return "the largest column family number grows";
  }
  if ((edit.previousLogNumber ?? 0) !== 0) return "a previous log number is set";
  if (edit.fullHistoryTimestampLow) return "the history's low timestamp is set";
  if (edit.persistTimestamps !== undefined) return "the persistence of timestamps is set";
  if (edit.subcompactionProgress) return "progress of a subcompaction";
  if (edit.ignoredTags.length > 0) return `unknown tags ${edit.ignoredTags.join(", ")}`;
  return undefined;
}

/**
 * Returns why the files that an edit adds or deletes may change the data in a way that the WALs
 * don't show. Undefined if they can't, as after an ordinary flush or compaction.
 */
export function dependentFiles(edit: VersionEdit, context: ClassifyContext): string | undefined {
  const family = context.state.columnFamilies.get(edit.columnFamily);
  if (family === undefined) return `an edit of the unknown column family ${edit.columnFamily}`;

  if (edit.addedTables.length === 0) {
    if (edit.deletedTables.length > 0) return "tables are deleted, and none is added";
    if (edit.addedBlobs.length > 0) return "blob files are added without a table";
    return undefined;
  }
  if (edit.deletedTables.length === 0) return dependentFlush(edit, family.logNumber, context);

  // The edit adds and deletes tables, so check that it is a compaction.
  if (edit.logNumber !== undefined) {
    return "tables are added and deleted, and the log number is set";
  }
  const inputs: AddedTable[] = [];
  for (const { number } of edit.deletedTables) {
    const input = family.tables.get(number);
    if (input === undefined) return `it deletes table ${number}, which is not live`;
    inputs.push(input);
  }
  const foreign = edit.addedTables.find((table) => !comesFrom(table, inputs));
  return foreign === undefined
    ? undefined
    : `table ${foreign.number} does not come from the tables it replaces`;
}

/**
 * Returns why the tables that an edit adds may have rows that are in no WAL, or undefined if the
 * WALs have them all. `logNumber` is that of the column family before the edit.
 */
function dependentFlush(
  edit: VersionEdit,
  logNumber: number,
  context: ClassifyContext,
): string | undefined {
  if (edit.logNumber === undefined) {
    return "tables are added without a log number (an ingestion or import)";
  }
  if (edit.logNumber <= logNumber) {
    return "a flush with the same log number: no WAL contains its rows";
  }
  for (const table of edit.addedTables) {
    if (!context.walCovers(logNumber, table.smallestSequence, table.largestSequence)) {
      return `table ${table.number} has sequence numbers up to ${table.largestSequence}, and not all are in WALs`;
    }
  }
  return undefined;
}

/**
 * Whether a compaction of `inputs` can have produced `output`, by their sequence and epoch numbers.
 */
export function comesFrom(output: AddedTable, inputs: readonly AddedTable[]): boolean {
  if (inputs.some((input) => input.number === output.number)) return true;
  if (!inputs.some((input) => output.largestSequence <= input.largestSequence)) return false;
  // Before epoch numbers (RocksDB 7.9), only compactions delete and add tables.
  return (
    output.epoch === undefined ||
    inputs.some((input) => input.epoch === undefined || output.epoch! <= input.epoch)
  );
}
