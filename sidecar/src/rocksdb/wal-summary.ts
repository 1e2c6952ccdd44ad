import { messageOf } from "../base/errors.ts";
import type { BatchRecordKind } from "./batch-layouts.ts";
import { recordType, recycledPadding } from "./record-framing.ts";
import { RecordReader, type RecordSink } from "./record-reader.ts";
import { walkBatch } from "./write-batch.ts";
import { decompressRecord, isFrame } from "./zstd-record.ts";

const RECORD_BYTES_MAX = 64 * 1024 * 1024;
const COLUMN_FAMILIES_MAX = 1000;

type Kinds = Partial<Record<BatchRecordKind, number>>;

/** Statistics about the operations in a byte range of a WAL. */
export interface WalSummary {
  readonly batches: number;
  /** The number of operations, from the headers of the batches. */
  readonly operations: number;
  readonly sequences: { readonly first: bigint; readonly last: bigint } | undefined;
  readonly compressed: boolean;
  /** All records by kind, including those that headers don't count. */
  readonly kinds: Kinds;
  /** Operations by column family, ascending by id; at most COLUMN_FAMILIES_MAX. */
  readonly columnFamilies: readonly {
    readonly id: number;
    readonly operations: number;
    readonly kinds: Kinds;
  }[];
  /** The number of operations in column families that didn't fit into `columnFamilies`. */
  readonly otherColumnFamilies: number;
  /** Why the summary does not cover the whole range. Undefined if it does. */
  readonly incomplete: string | undefined;
}

/** A byte range of a WAL. */
export interface WalPiece {
  /** The path, for errors. */
  readonly file: string;
  readonly number: number;
  /** The file offset of the bytes, which is the end of a record. */
  readonly offset: number;
  readonly bytes: Uint8Array;
}

/**
 * Counts the operations in a byte range of a WAL. Invalid data does not throw: see `incomplete`.
 */
export function summarizeWal({ file, number, offset, bytes }: WalPiece): WalSummary {
  const counter = new Counter(file);
  const reader = new RecordReader(counter, number, {
    offset,
    recycled: startsInPadding(offset, bytes),
    legacy: false,
  });
  reader.feed(bytes);
  const { state } = reader;
  const stopped =
    state.kind === "clean" ? undefined : `${file}, offset ${state.offset}: ${state.reason}`;
  return counter.summary(counter.incomplete ?? stopped);
}

/** Whether `bytes` at file offset `offset` begin with padding that only a recycled WAL has. */
function startsInPadding(offset: number, bytes: Uint8Array): boolean {
  const left = recycledPadding(offset);
  return left > 0 && bytes.length >= left && bytes.subarray(0, left).every((byte) => byte === 0);
}

/** Adds up the records of a `RecordReader` to a `WalSummary`. */
class Counter implements RecordSink {
  readonly #file: string;
  #pieces: Uint8Array[] = [];
  #batches = 0;
  #operations = 0;
  #first: bigint | undefined;
  #last = 0n;
  #compressed = false;
  readonly #kinds: Kinds = {};
  readonly #families = new Map<number, { operations: number; kinds: Kinds }>();
  #others = 0;
  incomplete: string | undefined;

  constructor(file: string) {
    this.#file = file;
  }

  /**
   * Collects a fragment, and counts the batch after its last one. The first batch that can't be
   * read is noted in `incomplete`.
   */
  data(
    bytes: Uint8Array,
    start: number,
    end: number,
    first: boolean,
    last: boolean,
    endOffset: number,
  ): undefined {
    if (first) this.#pieces = [];
    this.#pieces.push(last ? bytes.subarray(start, end) : bytes.slice(start, end));
    if (!last) return;

    const stored = this.#pieces.length === 1 ? this.#pieces[0]! : Buffer.concat(this.#pieces);
    this.#pieces = [];
    const where = `${this.#file}, record that ends at ${endOffset}`;
    try {
      this.#countBatch(this.#decodePayload(stored, where), where);
    } catch (error) {
      this.incomplete ??= `${where}: ${messageOf(error)}`;
    }
  }

  /** Notes that the WAL is compressed if this is a compression record, and ignores other types. */
  special(type: number): undefined {
    this.#compressed ||= type === recordType.setCompression;
  }

  /** Returns the counts so far. `incomplete` says why they don't cover all bytes. */
  summary(incomplete: string | undefined): WalSummary {
    const families = [...this.#families].toSorted(([left], [right]) => left - right);
    return {
      batches: this.#batches,
      operations: this.#operations,
      sequences: this.#first === undefined ? undefined : { first: this.#first, last: this.#last },
      compressed: this.#compressed,
      kinds: this.#kinds,
      columnFamilies: families.map(([id, family]) => ({ id, ...family })),
      otherColumnFamilies: this.#others,
      incomplete,
    };
  }

  /**
   * Returns the write batch in a record. If the record is a zstd frame, decompresses it and notes
   * that the WAL is compressed. Throws if that frame is damaged.
   *
   * Only the start of a WAL declares its compression, so later records are judged by zstd's magic
   * number. The sequence number of an uncompressed batch may look like that number, too.
   */
  #decodePayload(stored: Uint8Array, where: string): Uint8Array {
    if (!isFrame(stored)) return stored;
    try {
      const payload = decompressRecord(stored, RECORD_BYTES_MAX);
      this.#compressed = true;
      return payload;
    } catch (error) {
      if (this.#compressed || !isBatch(stored, where)) throw error;
      return stored;
    }
  }

  /**
   * Adds a batch's operations and sequence numbers to the counts. Throws if the batch is invalid.
   */
  #countBatch(payload: Uint8Array, where: string): void {
    const summary = walkBatch(payload, where, ({ kind, columnFamily, counted }) => {
      this.#kinds[kind] = (this.#kinds[kind] ?? 0) + 1;
      if (counted) this.#countInFamily(columnFamily, kind);
    });

    const { sequence, count, sequencesUsed } = summary;
    this.#batches++;
    this.#operations += count;
    this.#first ??= sequence;
    const used = sequencesUsed ?? count;
    const last = used === 0 ? sequence : sequence + BigInt(used) - 1n;
    if (last > this.#last) this.#last = last;
  }

  /** Counts one operation for its column family, or among the others if too many are listed. */
  #countInFamily(id: number, kind: BatchRecordKind): void {
    let family = this.#families.get(id);
    if (family === undefined) {
      if (this.#families.size >= COLUMN_FAMILIES_MAX) {
        this.#others++;
        return;
      }
      family = { operations: 0, kinds: {} };
      this.#families.set(id, family);
    }
    family.operations++;
    family.kinds[kind] = (family.kinds[kind] ?? 0) + 1;
  }
}

/** Whether `payload` is a valid, uncompressed write batch. */
function isBatch(payload: Uint8Array, where: string): boolean {
  try {
    walkBatch(payload, where);
    return true;
  } catch {
    return false;
  }
}
