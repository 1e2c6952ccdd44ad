import type { FamilyRow } from "./encode-batch.ts";
import type { TableMetadata } from "./encode-edit.ts";
import type { Row } from "./table-file.ts";

export interface Table extends TableMetadata {
  readonly rows: readonly Row[];
}

export interface Family {
  readonly name: string;
  logNumber: number;
  tables: Map<number, Table>;
  memtable: FamilyRow[];
  /** The immutable memtable that is being flushed. */
  immutable: FamilyRow[];
}

/**
 * The oldest WAL with rows that are in no table. Rows that were prepared first stand in the WAL of
 * their prepare record.
 */
export function oldestWalOf(families: Iterable<Family>): number {
  let oldest = Infinity;
  for (const { logNumber, memtable, immutable } of families) {
    oldest = Math.min(oldest, logNumber);
    for (const rows of [memtable, immutable]) {
      for (const { preparedIn } of rows) oldest = Math.min(oldest, preparedIn ?? oldest);
    }
  }
  return oldest;
}

/** The order of rows in a table. */
export function byKey(a: Row, b: Row): number {
  return a.key < b.key ? -1 : a.key > b.key ? 1 : a.sequence - b.sequence;
}

/** `rows` are sorted. */
export function tableOf(
  file: Pick<Table, "number" | "level" | "size" | "blob">,
  rows: readonly Row[],
): Table {
  const sequences = rows.map(({ sequence }) => sequence);
  return {
    ...file,
    smallest: rows[0]?.key ?? "",
    largest: rows.at(-1)?.key ?? "",
    firstSequence: Math.min(...sequences),
    lastSequence: Math.max(...sequences),
    rows,
  };
}

export interface CompactionSize {
  /** So many of the oldest tables are replaced. */
  readonly inputs: number;
  /** Fewer if there are fewer rows. */
  readonly outputs: number;
  /** Added to each output. */
  readonly tableBytes: number;
}

/** The newest row of each key that `keep` accepts, divided into at most `outputs` tables. */
export function mergedRows(
  tables: readonly Table[],
  keep: (key: string) => boolean,
  outputs: number,
): Row[][] {
  const newest = new Map<string, Row>();
  for (const row of tables.flatMap(({ rows }) => rows)) {
    if (keep(row.key) && (newest.get(row.key)?.sequence ?? -1) < row.sequence) {
      newest.set(row.key, row);
    }
  }
  const rows = [...newest.values()].toSorted(byKey);
  const count = Math.min(outputs, rows.length);
  const startOf = (index: number): number => Math.floor((index * rows.length) / count);
  return Array.from({ length: count }, (_, index) =>
    rows.slice(startOf(index), startOf(index + 1)),
  );
}
