import { comesFrom, dependentFiles } from "../../rocksdb/classify-edit.ts";
import { ManifestCursor } from "../../rocksdb/manifest-cursor.ts";
import { ManifestState } from "../../rocksdb/manifest-state.ts";
import type { AddedTable, VersionEdit } from "../../rocksdb/version-edit.ts";
import type { GapReason } from "./change.ts";
import type { NewSequences, SequenceRange } from "./wal-coverage.ts";

/** What the tables of one group mean for the stream. */
export interface Arrivals {
  gap: GapReason | undefined;
  /** Each is a gap too, unless the WALs cover it at the end of the group. */
  readonly sequences: NewSequences[];
  /** The MANIFEST before, if the group begins a new one. */
  readonly former: ManifestChanges | undefined;
}

/** Reads one MANIFEST of the log from its start, and finds the tables with new rows. */
export class ManifestChanges {
  readonly state: ManifestState;
  /** The sequence numbers of ingested tables. No WAL has them, but each was a gap already. */
  readonly ingested: SequenceRange[] = [];
  /** Those of the first copy, and of each flush and ingestion since. */
  readonly flushed: SequenceRange[] = [];
  readonly #cursor: ManifestCursor;
  /** The column families whose first edit with a log number was read. */
  readonly #begun = new Set<number>();

  constructor(file: string) {
    this.state = new ManifestState(file);
    this.#cursor = new ManifestCursor(file);
  }

  /** Reads the next bytes of the file. */
  read(bytes: Uint8Array, arrivals: Arrivals | undefined): void {
    for (const unit of this.#cursor.feed(bytes)) {
      for (const edit of unit.edits) {
        // A MANIFEST begins with a copy of each column family's files, which sets its log number.
        const isCopy = edit.logNumber !== undefined && !this.#begun.has(edit.columnFamily);
        if (isCopy) this.#begun.add(edit.columnFamily);
        if (isCopy && arrivals?.former !== undefined) checkCopy(edit, arrivals.former, arrivals);
        else if (edit.addedTables.length > 0) this.#checkEdit(edit, arrivals);
        this.#noteFlushed(edit, isCopy);
        this.state.apply({ ...unit, edits: [edit] });
      }
    }
    const problem = this.#cursor.problem();
    if (problem !== undefined) throw problem;
  }

  #noteFlushed(edit: VersionEdit, isCopy: boolean): void {
    const { addedTables, deletedTables, addedColumnFamily, lastSequence = 0n } = edit;
    if (isCopy) {
      const last = addedColumnFamily === undefined ? Number(lastSequence) : 0;
      this.flushed.push({ first: 0, last: Math.max(last, lastSequenceOf(addedTables)) });
    } else if (deletedTables.length === 0) {
      for (const { smallestSequence: first, largestSequence: last } of addedTables)
        this.flushed.push({ first: Number(first), last: Number(last) });
    }
  }

  #checkEdit(edit: VersionEdit, arrivals: Arrivals | undefined): void {
    const { state, flushed } = this;
    if (edit.logNumber === undefined && edit.deletedTables.length === 0) {
      for (const { smallestSequence: first, largestSequence: last } of edit.addedTables)
        if (first === last) this.ingested.push({ first: Number(first), last: Number(last) });
    }
    if (arrivals === undefined) return;
    const walCovers = (oldestWal: number, first: bigint, last: bigint): true => {
      const range = { first: Number(first), last: Number(last) };
      arrivals.sequences.push({ of: "flush", oldestWal, ...range, flushed });
      return true;
    };
    if (dependentFiles(edit, { state, walCovers }) !== undefined)
      arrivals.gap ??= edit.logNumber === undefined ? "ingested" : "notInWal";
  }
}

/** The log may lack the last edits of the former MANIFEST. Then the copy has other tables. */
function checkCopy(edit: VersionEdit, former: ManifestChanges, arrivals: Arrivals): void {
  const { state, flushed } = former;
  const family = state.columnFamilies.get(edit.columnFamily);
  const known: readonly AddedTable[] = [...(family?.tables.values() ?? [])];
  const numbers = new Set(edit.addedTables.map(({ number }) => number));
  const removed = known.filter(({ number }) => !numbers.has(number));
  const added = edit.addedTables.filter(({ number }) => family?.tables.has(number) !== true);
  if (removed.length === 0 && added.length === 0) return;
  const oldestWal = family?.logNumber ?? 0;
  if ((edit.logNumber ?? 0) < oldestWal) arrivals.gap ??= "replaced";
  const flushedBefore = Number(state.lastSequence);
  const newest = Math.max(Number(edit.lastSequence ?? 0n), lastSequenceOf(added));
  if (newest > flushedBefore) {
    const range = { first: flushedBefore + 1, last: newest };
    arrivals.sequences.push({ of: "manifest", oldestWal: 0, ...range, flushed });
  }
  if ((edit.logNumber ?? 0) > oldestWal) {
    // It was flushed, and a compaction may have set the sequence numbers of those rows to 0.
    const last = Math.max(newest, flushedBefore);
    arrivals.sequences.push({ of: "compaction", oldestWal, first: last + 1, last, flushed });
  }
  const newestKnown = lastSequenceOf(known);
  for (const table of added) {
    if (comesFrom(table, removed)) continue;
    const [first, last] = [Number(table.smallestSequence), Number(table.largestSequence)];
    // An ingested table that overlaps with no other has the sequence number 0.
    if (last === 0) arrivals.gap ??= "ingested";
    else if (first > newestKnown)
      arrivals.sequences.push({ of: "flush", oldestWal, first, last, flushed });
    else arrivals.sequences.push({ of: "compaction", oldestWal, first: last, last, flushed });
  }
}

function lastSequenceOf(tables: readonly AddedTable[]): number {
  return tables.reduce((last, table) => Math.max(last, Number(table.largestSequence)), 0);
}
