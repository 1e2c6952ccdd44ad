import { MetaMasterError } from "../../base/errors.ts";
import type { BatchRecordKind } from "../../rocksdb/batch-layouts.ts";
import { ByteReader } from "../../rocksdb/byte-reader.ts";
import type { ColumnFamilyState } from "../../rocksdb/manifest-state.ts";
import type { Change, RowChange, WideColumn } from "./change.ts";
import { isSelected, matchesKey, matchesRange, type ChangeFilter } from "./change-filter.ts";
import type { OperationReader } from "./operation-reader.ts";

/** What all changes of a database in one slot have in common. */
export interface ChangeOrigin {
  readonly slot: number;
  readonly wallTimeMs: number;
  readonly database: string;
}

/** Describes the user timestamps at the end of a batch's keys. */
export interface Timestamps {
  /** Their size in bytes by column family ID, as the WAL records it since RocksDB 8.3. */
  readonly sizes: ReadonlyMap<number, number>;
  /** The timestamp of the commit replaces those in the keys. */
  readonly commit?: Buffer | undefined;
}

const rowOps: ReadonlyMap<BatchRecordKind, RowChange["op"]> = new Map([
  ["put", "put"],
  ["putEntity", "put"],
  ["timedPut", "put"],
  ["delete", "delete"],
  ["singleDelete", "delete"],
  ["merge", "merge"],
  ["deleteRange", "deleteRange"],
]);

/** `TimedPut` appends the time of the write to the value. */
const WRITE_TIME_BYTES = 8;
const WIDE_COLUMN_VERSION = 1;

interface Family {
  readonly name: string;
  readonly isBytewise: boolean;
  /** The size of user timestamps according to the comparator, for a WAL that doesn't record it. */
  readonly timestampBytes: number;
}

/** Turns the operations of one database in one slot into changes, and filters them. */
export class SlotRows {
  readonly #origin: ChangeOrigin;
  readonly #filter: ChangeFilter;
  readonly #states: ReadonlyMap<number, ColumnFamilyState>;
  /** The cached column families by ID. The value is null if one is dropped or not selected. */
  readonly #families = new Map<number, Family | null>();
  /**
   * The array whose `buffer` and `byteOffset` are cached below, because reading its `buffer` takes
   * longer than making a view.
   */
  #viewed: Uint8Array | undefined;
  #memory: ArrayBufferLike = new ArrayBuffer(0);
  #offset = 0;

  constructor(
    origin: ChangeOrigin,
    filter: ChangeFilter,
    families: ReadonlyMap<number, ColumnFamilyState>,
  ) {
    this.#origin = origin;
    this.#filter = filter;
    this.#states = families;
  }

  /**
   * Builds the change for the operation that was just read from `bytes`. Its key and value are
   * views of `bytes`. Returns undefined if the filter rejects the operation, or if its column
   * family is dropped. Throws if the operation is corrupt or unsupported.
   */
  changeOf(
    operation: OperationReader,
    bytes: Uint8Array,
    sequence: number,
    timestamps: Timestamps,
  ): Change | undefined {
    const { layout, columnFamily: id, keyStart, keyEnd, valueStart, valueEnd } = operation;
    const op = rowOps.get(layout.kind);
    if (op === undefined) return this.#nonRowChange(operation, bytes);
    const family = this.#family(id);
    if (family === null || !isSelected(this.#filter.ops, op)) return undefined;

    const stampBytes = timestamps.sizes.get(id) ?? family.timestampBytes;
    const stampStart = keyEnd - stampBytes;
    const isRange = op === "deleteRange";
    if (stampStart < keyStart || (isRange && valueEnd - stampBytes < valueStart)) {
      throw operation.corrupt("a key that is shorter than its timestamp");
    }

    if (!isRange && !matchesKey(this.#filter, bytes, keyStart, stampStart)) return undefined;
    const key = this.#view(bytes, keyStart, stampStart);
    const end = isRange ? this.#view(bytes, valueStart, valueEnd - stampBytes) : undefined;
    if (end !== undefined && family.isBytewise && !matchesRange(this.#filter, key, end)) {
      return undefined;
    }

    const isWide = layout.kind === "putEntity";
    const value = this.#rowValue(op, operation, bytes);
    const { slot, wallTimeMs, database } = this.#origin;
    return {
      op,
      slot,
      wallTimeMs,
      database,
      columnFamily: family.name,
      sequence,
      key,
      value: isWide ? undefined : value,
      end,
      columns: isWide && value !== undefined ? columnsOf(value, operation) : undefined,
      timestamp:
        stampBytes === 0 ? undefined : (timestamps.commit ?? this.#view(bytes, stampStart, keyEnd)),
    };
  }

  /**
   * Returns a view of the value of a put or merge, without the time that `TimedPut` appends.
   * Returns undefined for deletes.
   */
  #rowValue(
    op: RowChange["op"],
    operation: OperationReader,
    bytes: Uint8Array,
  ): Buffer | undefined {
    const { layout, valueStart, valueEnd } = operation;
    const valueBytes = valueEnd - valueStart - (layout.kind === "timedPut" ? WRITE_TIME_BYTES : 0);
    if (valueBytes < 0) throw operation.corrupt("a value that is shorter than its time");
    return op === "put" || op === "merge"
      ? this.#view(bytes, valueStart, valueStart + valueBytes)
      : undefined;
  }

  /**
   * Handles an operation that is not a row. Returns a change for log data that passes the filter,
   * and otherwise undefined. Throws `WriteBatchUnsupported` for a reference to a blob file.
   */
  #nonRowChange(
    { layout, keyStart, keyEnd }: OperationReader,
    bytes: Uint8Array,
  ): Change | undefined {
    if (layout.kind === "blobIndex") {
      const message = `The database ${this.#origin.database} has a batch that refers to a blob file.`;
      throw new MetaMasterError("WriteBatchUnsupported", message);
    }
    const { ops, columnFamilies, key, prefix } = this.#filter;
    if (layout.kind !== "logData" || !isSelected(ops, "logData")) return undefined;
    if ((columnFamilies ?? key ?? prefix) !== undefined) return undefined;
    return { op: "logData", ...this.#origin, value: this.#view(bytes, keyStart, keyEnd) };
  }

  /**
   * Looks up and caches a column family. Returns null if it is dropped, or the filter doesn't
   * select it.
   */
  #family(id: number): Family | null {
    let family = this.#families.get(id);
    if (family !== undefined) return family;
    const state = this.#states.get(id);
    const isShown = state !== undefined && isSelected(this.#filter.columnFamilies, state.name);
    family = isShown ? familyOf(state) : null;
    this.#families.set(id, family);
    return family;
  }

  /** Returns a `Buffer` for a range of `bytes`, without a copy. */
  #view(bytes: Uint8Array, start: number, end: number): Buffer {
    if (bytes !== this.#viewed) {
      this.#viewed = bytes;
      this.#memory = bytes.buffer;
      this.#offset = bytes.byteOffset;
    }
    return Buffer.from(this.#memory, this.#offset + start, end - start);
  }
}

/**
 * Derives from a column family's comparator whether its keys sort bytewise, and the size of their
 * timestamps. It knows the names of RocksDB's own comparators (util/comparator.cc).
 */
function familyOf({ name, comparator = "leveldb.BytewiseComparator" }: ColumnFamilyState): Family {
  return {
    name,
    isBytewise: /^leveldb\.BytewiseComparator(\.u64ts)?$/.test(comparator),
    timestampBytes: comparator.endsWith(".u64ts") ? 8 : 0,
  };
}

/**
 * Decodes the value of a `PutEntity` into its wide columns, and throws if it is incomplete or of a
 * newer version. It has a version, a count, each name with the size of its value, and then all
 * values (db/wide/wide_column_serialization.h).
 */
function columnsOf(entity: Buffer, operation: OperationReader): WideColumn[] {
  const input = new ByteReader(entity);
  const version = input.varint32();
  if (version !== undefined && version > WIDE_COLUMN_VERSION) {
    throw new MetaMasterError(
      "WriteBatchUnsupported",
      `A WAL has wide columns of version ${version}.`,
    );
  }

  const present = <T>(field: T | undefined): T => {
    if (field === undefined) throw operation.corrupt("incomplete wide columns");
    return field;
  };
  const take = (size: number): Buffer => {
    const { buffer, byteOffset, length } = present(input.take(size));
    return Buffer.from(buffer, byteOffset, length);
  };

  const index: { readonly name: Buffer; readonly size: number }[] = [];
  for (let left = present(input.varint32()); left > 0; left--) {
    index.push({ name: take(present(input.varint32())), size: present(input.varint32()) });
  }
  return index.map(({ name, size }) => ({ name, value: take(size) }));
}
