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
    for (const rows of [memtable, immutable])
      for (const { preparedIn } of rows) oldest = Math.min(oldest, preparedIn ?? oldest);
  }
  return oldest;
}

/** The order of rows in a table. */
export function byKey(a: Row, b: Row): number {
  return a.key < b.key ? -1 : a.key > b.key ? 1 : a.sequence - b.sequence;
}
