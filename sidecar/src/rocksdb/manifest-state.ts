import { MetaMasterError } from "../base/errors.ts";
import { blobFileName, tableFileName } from "./file-names.ts";
import type { ManifestUnit } from "./manifest-cursor.ts";
import type { AddedTable, VersionEdit } from "./version-edit.ts";

/** The first values that a MANIFEST recorded for these numbers. */
interface FirstNumbers {
  nextFileNumber: number | undefined;
  minLogNumberToKeep: number;
  /** By column family. */
  readonly logNumbers: Map<number, number>;
}

/** The header and the footer around the blobs (db/blob/blob_file_meta.cc, GetBlobFileSize). */
const BLOB_FRAME_BYTES = 30 + 32;

interface LiveBlob {
  /** The size of the file, in bytes. */
  readonly size: number;
  readonly blobs: bigint;
  readonly garbage: bigint;
}

/** A column family and its live tables, by their file number. */
export interface ColumnFamilyState {
  readonly id: number;
  readonly name: string;
  readonly comparator: string | undefined;
  /** The column family does not need WALs with smaller numbers. */
  readonly logNumber: number;
  readonly tables: ReadonlyMap<number, AddedTable>;
}

interface MutableColumnFamily extends ColumnFamilyState {
  comparator: string | undefined;
  logNumber: number;
  readonly tables: Map<number, AddedTable>;
  readonly blobs: Map<number, LiveBlob>;
}

function sameKeys(
  left: ReadonlyMap<number, unknown>,
  right: ReadonlyMap<number, unknown>,
): boolean {
  return left.size === right.size && [...left.keys()].every((key) => right.has(key));
}

const COLUMN_FAMILIES_MAX = 1_000_000;

function newColumnFamily(id: number, name: string): MutableColumnFamily {
  return { id, name, comparator: undefined, logNumber: 0, tables: new Map(), blobs: new Map() };
}

/**
 * The state of a database after some edits of its MANIFEST (db/version_edit_handler.cc,
 * db/version_builder.cc).
 */
export class ManifestState {
  readonly #file: string;
  readonly #columnFamilies = new Map<number, MutableColumnFamily>([
    [0, newColumnFamily(0, "default")],
  ]);
  #minLogNumberToKeep = 0;
  #previousLogNumber = 0;
  #nextFileNumber = 0;
  #lastSequence = 0n;
  #largestColumnFamily = 0;
  #lastFlushEnd = 0;
  #bypassedWal = 0;
  #first: FirstNumbers = {
    nextFileNumber: undefined,
    minLogNumberToKeep: 0,
    logNumbers: new Map(),
  };

  constructor(file: string) {
    this.#file = file;
  }

  /** Returns an independent copy, so that edits to either state don't change the other. */
  copy(): ManifestState {
    const copy = new ManifestState(this.#file);
    for (const [id, family] of this.#columnFamilies) {
      const tables = new Map(family.tables);
      const blobs = new Map(family.blobs);
      copy.#columnFamilies.set(id, { ...family, tables, blobs });
    }
    copy.#minLogNumberToKeep = this.#minLogNumberToKeep;
    copy.#previousLogNumber = this.#previousLogNumber;
    copy.#nextFileNumber = this.#nextFileNumber;
    copy.#lastSequence = this.#lastSequence;
    copy.#largestColumnFamily = this.#largestColumnFamily;
    copy.#lastFlushEnd = this.#lastFlushEnd;
    copy.#bypassedWal = this.#bypassedWal;
    copy.#first = { ...this.#first, logNumbers: new Map(this.#first.logNumbers) };
    return copy;
  }

  /** Returns the next file number and the WAL numbers that this MANIFEST recorded first. */
  get first(): Readonly<FirstNumbers> {
    return this.#first;
  }

  /**
   * Returns the MANIFEST offset after the last edit, or its atomic group, that has set a log
   * number, as a flush does. 0 if there is none.
   */
  get lastFlushEnd(): number {
    return this.#lastFlushEnd;
  }

  /**
   * Returns the number of the last WAL that was bypassed by writes with `disableWAL`, or 0. Such a
   * WAL was empty at two flushes in a row: RocksDB begins a new WAL for a flush unless the current
   * one is empty (db/db_impl/db_impl_write.cc, SwitchMemtable).
   */
  get bypassedWal(): number {
    return this.#bypassedWal;
  }

  /** Returns the number of the oldest WAL that RocksDB keeps, or 0 if no edit has recorded it. */
  get minLogNumberToKeep(): number {
    return this.#minLogNumberToKeep;
  }

  /** Returns the last `prev_log_number` that an edit has recorded, or 0. */
  get previousLogNumber(): number {
    return this.#previousLogNumber;
  }

  /** Returns the next unused file number, as the MANIFEST has last recorded it. */
  get nextFileNumber(): number {
    return this.#nextFileNumber;
  }

  /** Returns the last sequence number that the MANIFEST has recorded. WALs may have later ones. */
  get lastSequence(): bigint {
    return this.#lastSequence;
  }

  /** Returns the largest id that a column family has or had. */
  get largestColumnFamily(): number {
    return this.#largestColumnFamily;
  }

  /** Returns the column families that exist now, by their id. */
  get columnFamilies(): ReadonlyMap<number, ColumnFamilyState> {
    return this.#columnFamilies;
  }

  /**
   * Returns the number of the first WAL that a copy of the database needs, which is the oldest that
   * RocksDB keeps (db/db_impl/db_impl_files.cc, FindObsoleteFiles).
   *
   * RocksDB records this number with the first flush. Until then all `present` WALs are needed too:
   * with two-phase commit RocksDB deletes none, because prepared transactions may exist only
   * there.
   */
  oldestWalToKeep(present: Iterable<number> = []): number {
    if (this.#minLogNumberToKeep > 0) return this.#minLogNumberToKeep;
    return Math.min(this.#oldestUnflushedWal(), ...present);
  }

  /**
   * Returns the number of the first WAL that RocksDB's recovery reads without two-phase commit
   * (db/db_impl/db_impl_open.cc). Recovery skips WALs that every column family has flushed.
   */
  oldestWalToReplay(): number {
    return Math.max(this.#minLogNumberToKeep, this.#oldestUnflushedWal());
  }

  /** Whether each of these column families has flushed its rows of the WAL, or was dropped. */
  hasFlushed(wal: number, families: Iterable<number>): boolean {
    return [...families].every((id) => {
      const family = this.#columnFamilies.get(id);
      return family === undefined ? id <= this.#largestColumnFamily : family.logNumber > wal;
    });
  }

  /** Whether both states have the same column families, with the same log numbers and files. */
  hasSameContents(other: ManifestState): boolean {
    const ours = this.#columnFamilies;
    const theirs = other.#columnFamilies;
    return (
      ours.size === theirs.size &&
      [...ours.values()].every((family) => {
        const known = theirs.get(family.id);
        return (
          known?.name === family.name &&
          known.comparator === family.comparator &&
          known.logNumber === family.logNumber &&
          sameKeys(known.tables, family.tables) &&
          sameKeys(known.blobs, family.blobs)
        );
      })
    );
  }

  /** Returns the number of the oldest WAL that some column family has not flushed yet. */
  #oldestUnflushedWal(): number {
    let floor = Number.POSITIVE_INFINITY;
    for (const family of this.#columnFamilies.values()) floor = Math.min(floor, family.logNumber);
    return Number.isFinite(floor) ? floor : 0;
  }

  /** Yields the live tables of all column families. */
  *tables(): IterableIterator<AddedTable> {
    for (const family of this.#columnFamilies.values()) yield* family.tables.values();
  }

  /**
   * Yields the live blob files (db/version_builder.cc, SaveBlobFilesTo). A file is live if a table
   * refers to it. It is also live if it is newer than such a file and not all garbage.
   */
  *blobFiles(): IterableIterator<{ readonly number: number; readonly size: number }> {
    for (const family of this.#columnFamilies.values()) {
      const linked = new Set<number>();
      for (const table of family.tables.values()) {
        if (table.oldestBlobFile !== undefined) linked.add(table.oldestBlobFile);
      }
      let oldest = Number.POSITIVE_INFINITY;
      for (const number of linked) if (family.blobs.has(number)) oldest = Math.min(oldest, number);
      for (const [number, blob] of family.blobs) {
        if (number >= oldest && (linked.has(number) || blob.garbage < blob.blobs)) {
          yield { number, size: blob.size };
        }
      }
    }
  }

  /**
   * Returns the names of all live table and blob files. Throws `FilesElsewhere` if a table is in
   * another directory (db_paths, cf_paths).
   */
  liveFiles(): string[] {
    const names: string[] = [];
    for (const table of this.tables()) {
      if (table.pathId !== 0) {
        throw new MetaMasterError(
          "FilesElsewhere",
          `${this.#file} has table ${table.number} in path ${table.pathId} of db_paths or cf_paths`,
        );
      }
      names.push(tableFileName(table.number));
    }
    for (const { number } of this.blobFiles()) names.push(blobFileName(number));
    return names;
  }

  /**
   * Applies a MANIFEST edit, or an atomic group of edits, to this state. Throws `ManifestCorrupt`
   * if an edit contradicts the state, for example by adding a table twice, and may then have
   * applied a part. The deletion of a table that is not live is ignored.
   */
  apply(unit: ManifestUnit): void {
    for (const edit of unit.edits) this.#applyEdit(edit, unit.end);
  }

  /** Applies one edit to this state. `end` is the MANIFEST offset after the edit's unit. */
  #applyEdit(edit: VersionEdit, end: number): void {
    if (edit.addedColumnFamily !== undefined) {
      this.#addColumnFamily(edit.columnFamily, edit.addedColumnFamily, end);
    }
    const family = this.#columnFamilies.get(edit.columnFamily);
    if (family === undefined) {
      this.#throwCorrupt(`an edit of the unknown column family ${edit.columnFamily}`, end);
    }
    if (edit.droppedColumnFamily) {
      if (family.id === 0) this.#throwCorrupt("the default column family is dropped", end);
      this.#columnFamilies.delete(family.id);
    } else {
      this.#applyToColumnFamily(family, edit, end);
    }

    if (edit.previousLogNumber !== undefined) this.#previousLogNumber = edit.previousLogNumber;
    this.#minLogNumberToKeep = Math.max(this.#minLogNumberToKeep, edit.minLogNumberToKeep ?? 0);
    const largest = Math.max(edit.columnFamily, edit.maxColumnFamily ?? 0);
    this.#largestColumnFamily = Math.max(this.#largestColumnFamily, largest);
    if (edit.nextFileNumber !== undefined) this.#nextFileNumber = edit.nextFileNumber;
    if (edit.lastSequence !== undefined) this.#lastSequence = edit.lastSequence;
    if (edit.logNumber !== undefined) this.#lastFlushEnd = end;
    this.#noteFirstNumbers(edit);
  }

  /** Stores the edit's file and WAL numbers in `first`, unless an earlier edit has set them. */
  #noteFirstNumbers(edit: VersionEdit): void {
    const { nextFileNumber, columnFamily, logNumber } = edit;
    this.#first.nextFileNumber ??= nextFileNumber;
    if (logNumber === undefined || this.#first.logNumbers.has(columnFamily)) return;
    this.#first.logNumbers.set(columnFamily, logNumber);
    if (columnFamily === 0) this.#first.minLogNumberToKeep = edit.minLogNumberToKeep ?? 0;
  }

  /**
   * Adds an empty column family, except for the default one, which always exists. Throws
   * `ManifestCorrupt` for a duplicate or for too many.
   */
  #addColumnFamily(id: number, name: string, end: number): void {
    if (this.#columnFamilies.has(id) && id !== 0) {
      this.#throwCorrupt(`column family ${id} is added twice`, end);
    }
    if (this.#columnFamilies.size >= COLUMN_FAMILIES_MAX) {
      this.#throwCorrupt("too many column families", end);
    }
    if (id !== 0) this.#columnFamilies.set(id, newColumnFamily(id, name));
  }

  /**
   * Applies an edit's comparator, log number, tables and blob files to its column family, and
   * updates `bypassedWal`. Throws `ManifestCorrupt` if the edit adds a file twice, or reports
   * garbage in an unknown blob file.
   */
  #applyToColumnFamily(family: MutableColumnFamily, edit: VersionEdit, end: number): void {
    if (edit.comparator !== undefined) family.comparator = edit.comparator;
    const isFlush = edit.addedTables.length > 0 && edit.deletedTables.length === 0;
    if (isFlush && edit.logNumber === family.logNumber) this.#bypassedWal = family.logNumber;
    if (edit.logNumber !== undefined) family.logNumber = Math.max(family.logNumber, edit.logNumber);

    for (const { number } of edit.deletedTables) family.tables.delete(number);
    for (const table of edit.addedTables) {
      if (family.tables.has(table.number)) {
        this.#throwCorrupt(`table ${table.number} is added twice`, end);
      }
      family.tables.set(table.number, table);
    }

    for (const { number, blobs, bytes } of edit.addedBlobs) {
      if (family.blobs.has(number)) this.#throwCorrupt(`blob file ${number} is added twice`, end);
      family.blobs.set(number, { size: Number(bytes) + BLOB_FRAME_BYTES, blobs, garbage: 0n });
    }
    for (const { number, blobs } of edit.blobGarbage) {
      const blob = family.blobs.get(number);
      if (blob === undefined) this.#throwCorrupt(`garbage in the unknown blob file ${number}`, end);
      family.blobs.set(number, { ...blob, garbage: blob.garbage + blobs });
    }
  }

  /** Throws `ManifestCorrupt` for the edit that ends at offset `end`. */
  #throwCorrupt(what: string, end: number): never {
    throw new MetaMasterError(
      "ManifestCorrupt",
      `${this.#file}, edit that ends at offset ${end}: ${what}`,
      {
        details: { file: this.#file, offset: end },
      },
    );
  }
}
