import type { MetaMasterError } from "../base/errors.ts";
import { BATCH_HEADER_BYTES } from "./batch-layouts.ts";
import { BatchScanner, type BatchFault } from "./batch-scanner.ts";
import { ByteReader, readUint32 } from "./byte-reader.ts";
import { recordType, type RecordState, type Rejection } from "./record-framing.ts";
import { RecordReader, unknownType } from "./record-reader.ts";
import { SequenceCounter } from "./sequence-counter.ts";
import { walProblem } from "./wal-problem.ts";
import { sequenceOf, WalRecords } from "./wal-records.ts";
import { WHOLE_FRAME_BYTES_MAX, startOfRecord } from "./zstd-record.ts";

/** The largest upper half of a sequence number. kMaxSequenceNumber is 2^56 - 1 (db/dbformat.h). */
const SEQUENCE_HIGH_MAX = 0x00ffffff;
const COLUMN_FAMILIES_WITH_TIMESTAMPS_MAX = 100_000;
/** The number, size and last sequence number of the previous WAL (track_and_verify_wals). */
const PREDECESSOR_BYTES = 3 * 8;

/** How the records of a WAL are compressed. */
export type WalCompression = "none" | "zstd";
/**
 * The compressions of a WAL, by RocksDB's number. See include/rocksdb/compression_type.h. RocksDB
 * supports only zstd for WALs.
 */
const compressionTypes: ReadonlyMap<number, WalCompression> = new Map([
  [0, "none"],
  [7, "zstd"],
]);

/** The WAL that a `WalCursor` reads. */
export interface WalCursorOptions {
  /** The number in the WAL's name. Every record of a recycled WAL contains its low 32 bits. */
  readonly fileNumber: number;
  /** The path, for errors. */
  readonly file: string;
  /** Shared by the cursors of one database, because a transaction may span several WALs. */
  readonly sequenceCounter?: SequenceCounter;
}

/** The state of a cursor, to continue at `wholeEnd`. Can be stored as JSON. */
export interface WalCursorSnapshot {
  readonly fileNumber: number;
  readonly file: string;
  readonly wholeEnd: number;
  readonly compression: WalCompression;
  readonly compressionRecordSeen: boolean;
  readonly recycled: boolean;
  readonly legacy: boolean;
  /** The timestamp sizes of column families, from the WAL. */
  readonly timestampSizes: readonly (readonly [columnFamily: number, size: number])[];
  readonly batches: number;
  /** The sequence number of the last record, as a decimal string. */
  readonly lastSequence: string | undefined;
}

/** The last batch of a WAL that uses sequence numbers, or may do so. */
export interface LastBatch {
  readonly wal: number;
  /** Its first sequence number. */
  readonly sequence: bigint;
  /** False if it is unknown how many numbers it uses. */
  readonly isCounted: boolean;
  /** See `BatchScanner.lastingFamily`. For a commit, that of the prepared operations. */
  readonly lastingFamily: number | undefined;
}

/** The records that one call of `WalCursor.feed` has completed. */
export interface WalFeed {
  readonly records: WalRecords;
  /**
   * The index of the first record with a smaller sequence number than the one before it. A normal
   * WAL has none, so the caller should take a checkpoint.
   */
  readonly wentBackAt: number | undefined;
}

/**
 * Parses a growing WAL: checks each write batch, and reports its end and its sequence numbers. The
 * caller feeds it the file's bytes. See `RecordReader` for offsets and states.
 */
export class WalCursor {
  readonly fileNumber: number;
  readonly file: string;
  readonly #reader: RecordReader;
  readonly #timestampSizes = new Map<number, number>();
  readonly #batchHeader = new Uint8Array(BATCH_HEADER_BYTES);
  #headerBytes = 0;
  /** The payload size of the current logical record. */
  #payloadBytes = 0;
  readonly #scan = new BatchScanner();
  readonly #sequenceCounter: SequenceCounter;
  /** False if only the beginning of the current record was scanned. */
  #isScanned = true;
  #knowsFamilies = true;
  /** The start of the current compressed record, at most WHOLE_FRAME_BYTES_MAX. */
  #frame: Uint8Array[] = [];
  #frameBytes = 0;
  #compression: WalCompression = "none";
  #compressionRecordSeen = false;
  #batches = 0;
  /** With `#lastHigh`, the two 32-bit halves of the last batch's sequence number. */
  #lastLow = 0;
  #lastHigh = 0;
  /** The sequence numbers that the last batch uses, as far as they are known. */
  #lastUsed = 0;
  /** The fields of `lastBatch`. An object for each record would be too slow. */
  readonly #numbered = {
    low: 0,
    high: -1,
    isCounted: false,
    family: undefined as number | undefined,
  };
  #records = new WalRecords();
  #wentBackAt: number | undefined;

  /** Creates a cursor at the start of the WAL, or at the saved state `from`. */
  constructor(options: WalCursorOptions, from?: WalCursorSnapshot) {
    this.fileNumber = options.fileNumber;
    this.file = options.file;
    this.#sequenceCounter = options.sequenceCounter ?? new SequenceCounter();
    const start =
      from === undefined
        ? undefined
        : { offset: from.wholeEnd, recycled: from.recycled, legacy: from.legacy };
    this.#reader = new RecordReader(
      {
        data: (bytes, at, end, first, last, endOffset) =>
          this.#addFragment(bytes, at, end, first, last, endOffset),
        special: (type, bytes, at, end, offset) =>
          this.#readSpecialRecord(type, bytes, at, end, offset),
      },
      options.fileNumber,
      start,
    );
    if (from === undefined) return;

    this.#knowsFamilies = false;
    this.#compression = from.compression;
    this.#compressionRecordSeen = from.compressionRecordSeen;
    this.#batches = from.batches;
    for (const [columnFamily, size] of from.timestampSizes) {
      this.#timestampSizes.set(columnFamily, size);
    }
    const last = BigInt(from.lastSequence ?? 0);
    this.#lastLow = Number(last & 0xffffffffn);
    this.#lastHigh = Number(last >> 32n);
  }

  /**
   * Creates a cursor that continues at the `wholeEnd` of a saved state. It has a new
   * `SequenceCounter`, which knows no earlier transaction, and its `families` stay unknown.
   */
  static resume(snapshot: WalCursorSnapshot): WalCursor {
    return new WalCursor(snapshot, snapshot);
  }

  /**
   * Returns the file offset of the bytes that `feed` expects next. It goes back after bytes that
   * are not a valid record.
   */
  get nextOffset(): number {
    return this.#reader.nextOffset;
  }

  /** Returns the file offset after the last complete logical record. */
  get wholeEnd(): number {
    return this.#reader.wholeEnd;
  }

  /** Returns how the bytes so far end: cleanly, inside a record, or at invalid data. */
  get state(): RecordState {
    return this.#reader.state;
  }

  /** True if RocksDB may overwrite the file in place for a later WAL: copy it, don't link it. */
  get recycled(): boolean {
    return this.#reader.recycled;
  }

  /** Returns the compression that the WAL's first record declares, or `none`. */
  get compression(): WalCompression {
    return this.#compression;
  }

  /** Returns the number of complete batches since the start of the file. */
  get batches(): number {
    return this.#batches;
  }

  /** Returns the sequence number with which the last complete batch begins, if there is a batch. */
  get lastSequence(): bigint | undefined {
    return this.#batches === 0 ? undefined : sequenceOf(this.#lastLow, this.#lastHigh);
  }

  /**
   * Returns the last batch that this cursor has read and that uses sequence numbers, or may do so.
   */
  get lastBatch(): LastBatch | undefined {
    const { low, high, isCounted, family: lastingFamily } = this.#numbered;
    if (high < 0) return undefined;
    const sequence = sequenceOf(low, high);
    return { wal: this.fileNumber, sequence, isCounted, lastingFamily };
  }

  /**
   * Returns the column families that have rows in the records so far. Undefined if they are
   * unknown: the cursor was resumed, or a record was not scanned to its end or is a step of a
   * two-phase commit.
   */
  get families(): ReadonlySet<number> | undefined {
    return this.#knowsFamilies ? this.#scan.families : undefined;
  }

  /**
   * Parses the file's bytes from `nextOffset` on, and returns the records that they complete.
   * Damage doesn't throw: check `problem` afterwards.
   */
  feed(bytes: Uint8Array): WalFeed {
    this.#records = new WalRecords();
    this.#wentBackAt = undefined;
    this.#reader.feed(bytes);
    return { records: this.#records, wentBackAt: this.#wentBackAt };
  }

  /**
   * Drops an incomplete fragment, so that the next `feed` starts with it. Call it at the end of the
   * file, where a recycled WAL may have old content that the writer will overwrite.
   */
  rewind(): void {
    this.#reader.rewind();
  }

  /** Returns the cursor's state as plain data, from which `resume` can continue. */
  snapshot(): WalCursorSnapshot {
    return {
      fileNumber: this.fileNumber,
      file: this.file,
      wholeEnd: this.wholeEnd,
      compression: this.#compression,
      compressionRecordSeen: this.#compressionRecordSeen,
      recycled: this.recycled,
      legacy: this.#reader.legacy,
      timestampSizes: [...this.#timestampSizes],
      batches: this.#batches,
      lastSequence: this.lastSequence?.toString(),
    };
  }

  /** Returns an error if the bytes so far are corrupt or unsupported, and otherwise undefined. */
  problem(): MetaMasterError | undefined {
    return walProblem(this.file, this.state);
  }

  /**
   * Scans a fragment of a write batch, and records the batch after its last fragment. Returns a
   * rejection if the batch is corrupt or can't be replicated.
   */
  #addFragment(
    bytes: Uint8Array,
    start: number,
    end: number,
    first: boolean,
    last: boolean,
    endOffset: number,
  ): Rejection | undefined {
    if (first) {
      this.#headerBytes = 0;
      this.#payloadBytes = 0;
      this.#frame = [];
      this.#frameBytes = 0;
    }
    this.#payloadBytes += end - start;

    if (this.#compression === "zstd") {
      const rejection = this.#keepFrame(bytes, start, end, last);
      if (rejection !== undefined) return rejection;
    } else {
      if (first) this.#scan.begin();
      this.#keepHeader(bytes, start, end);
      const fault = this.#scan.feed(bytes, start, end) ?? (last ? this.#scan.end() : undefined);
      if (fault !== undefined && this.#headerBytes === BATCH_HEADER_BYTES) {
        return this.#rejectionFor(fault);
      }
    }
    return last ? this.#finish(endOffset) : undefined;
  }

  /** Copies bytes into `#batchHeader` until the header of the current batch is complete. */
  #keepHeader(bytes: Uint8Array, start: number, end: number): void {
    for (let at = start; at < end && this.#headerBytes < BATCH_HEADER_BYTES; at++) {
      this.#batchHeader[this.#headerBytes++] = bytes[at]!;
    }
  }

  /**
   * Collects a fragment of a compressed record. After the last one, decompresses and scans the
   * batch, or only its beginning if it is large. Returns a rejection if the scan finds a fault. A
   * damaged frame leaves the batch header incomplete, which `#finish` rejects.
   */
  #keepFrame(bytes: Uint8Array, start: number, end: number, last: boolean): Rejection | undefined {
    const kept = bytes.subarray(
      start,
      Math.min(end, start + WHOLE_FRAME_BYTES_MAX - this.#frameBytes),
    );
    this.#frameBytes += kept.length;
    // The bytes are only valid during this call, so we copy what we keep.
    this.#frame.push(last ? kept : kept.slice());
    if (!last) return undefined;

    const frame = this.#frame.length === 1 ? kept : Buffer.concat(this.#frame);
    this.#frame = [];
    const record = startOfRecord(frame, this.#frameBytes === this.#payloadBytes);
    if (record === undefined) return undefined;
    this.#keepHeader(record.bytes, 0, record.bytes.length);
    if (this.#headerBytes < BATCH_HEADER_BYTES) return undefined;

    this.#scan.begin();
    this.#isScanned = record.whole;
    const fault =
      this.#scan.feed(record.bytes, 0, record.bytes.length) ??
      (record.whole ? this.#scan.end() : undefined);
    return fault === undefined ? undefined : this.#rejectionFor(fault);
  }

  /** Says why a write batch can't be replicated: it is corrupt, or uses an unsupported feature. */
  #rejectionFor(fault: BatchFault): Rejection {
    switch (fault) {
      case "blobReference":
        return {
          kind: "unsupported",
          feature: "blobReference",
          reason: "a batch that refers to a blob file",
        };
      case "unknownTag":
        return {
          kind: "unsupported",
          feature: "batchTag",
          reason: `a batch with an operation of the unknown tag ${this.#scan.unknownTag}`,
        };
      case "malformed":
      default:
        return { kind: "corrupt", reason: "a batch that ends inside an operation" };
    }
  }

  /**
   * Records a complete batch: counts its sequence numbers, and adds it to the result of `feed`. If
   * it begins with a number that the batch before it seemed to use, the `SequenceCounter` is marked
   * as unreliable for good. Returns a rejection if its header is invalid.
   */
  #finish(endOffset: number): Rejection | undefined {
    if (this.#headerBytes < BATCH_HEADER_BYTES) {
      const what =
        this.#compression === "zstd"
          ? "a compressed record without a readable batch header"
          : "a record that is too short for a batch";
      return { kind: "corrupt", reason: what };
    }

    const low = readUint32(this.#batchHeader, 0);
    const high = readUint32(this.#batchHeader, 4);
    const count = readUint32(this.#batchHeader, 8);
    if (high > SEQUENCE_HIGH_MAX) {
      return { kind: "corrupt", reason: "a batch with a sequence number above 2^56" };
    }

    const back = high < this.#lastHigh || (high === this.#lastHigh && low < this.#lastLow);
    if (back) this.#wentBackAt ??= this.#records.length;
    const step = (high - this.#lastHigh) * 2 ** 32 + low - this.#lastLow;
    if (!back && step < this.#lastUsed) this.#sequenceCounter.distrust();
    this.#lastLow = low;
    this.#lastHigh = high;
    this.#batches++;

    if (!this.#isScanned || this.#scan.markers.length > 0) this.#knowsFamilies = false;
    const used = this.#isScanned
      ? this.#sequenceCounter.countBatch(count, this.#scan.markers)
      : this.#sequenceCounter.countPartlyScannedBatch(count, this.#scan.markers);
    // After a gap, a commit may be counted with an older transaction of the same name.
    this.#lastUsed = this.#scan.markers.length > 0 ? 0 : (used ?? 0);
    if (used !== 0) this.#noteNumbered(used !== undefined);
    this.#records.push(endOffset, low, high, count, used);
    return undefined;
  }

  /** Stores the batch that was just read as `lastBatch`. */
  #noteNumbered(isCounted: boolean): void {
    const numbered = this.#numbered;
    numbered.low = this.#lastLow;
    numbered.high = this.#lastHigh;
    numbered.isCounted = isCounted;
    if (!this.#isScanned) numbered.family = undefined;
    else if (this.#scan.markers.length === 0) numbered.family = this.#scan.lastingFamily;
    else numbered.family = isCounted ? this.#sequenceCounter.committedFamily : undefined;
  }

  /**
   * Handles a record that describes the WAL: its compression, timestamp sizes or predecessor.
   * Returns a rejection if the record is invalid, or is unknown and may not be skipped.
   */
  #readSpecialRecord(
    type: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    offset: number,
  ): Rejection | undefined {
    const body = new ByteReader(bytes, start, end);
    switch (type) {
      case recordType.setCompression:
        return this.#setCompression(body, offset);
      case recordType.timestampSizes:
      case recordType.recyclableTimestampSizes:
        return this.#setTimestampSizes(body);
      case recordType.predecessorWal:
      case recordType.recyclablePredecessorWal:
        if (body.remaining >= PREDECESSOR_BYTES) return undefined;
        return { kind: "corrupt", reason: "a predecessor record that is too short" };
      default:
        return unknownType(type);
    }
  }

  /**
   * Sets the WAL's compression from its first record. Returns a rejection if the record is
   * misplaced or invalid, or the compression is unknown.
   */
  #setCompression(body: ByteReader, offset: number): Rejection | undefined {
    if (this.#compressionRecordSeen) {
      return { kind: "corrupt", reason: "a second compression record" };
    }
    if (offset !== 0) {
      return { kind: "corrupt", reason: "a compression record that is not the first" };
    }

    const type = body.fixed32();
    if (type === undefined) {
      return { kind: "corrupt", reason: "a compression record that is too short" };
    }
    const compression = compressionTypes.get(type);
    if (compression === undefined) {
      return { kind: "unsupported", reason: `WAL compression of type ${type}` };
    }

    this.#compression = compression;
    this.#compressionRecordSeen = true;
    return undefined;
  }

  /** Stores the timestamp sizes of column families from a record, or returns why it is rejected. */
  #setTimestampSizes(body: ByteReader): Rejection | undefined {
    if (body.remaining % 6 !== 0) {
      return { kind: "corrupt", reason: "a timestamp size record with a wrong length" };
    }
    while (body.remaining > 0) {
      const columnFamily = body.fixed32()!;
      const size = body.byte()! | (body.byte()! << 8);
      if (size === 0 || this.#timestampSizes.has(columnFamily)) {
        return {
          kind: "corrupt",
          reason: `an invalid or second timestamp size, ${size}, for column family ${columnFamily}`,
        };
      }
      this.#timestampSizes.set(columnFamily, size);
      if (this.#timestampSizes.size > COLUMN_FAMILIES_WITH_TIMESTAMPS_MAX) {
        return {
          kind: "unsupported",
          reason: `more than ${COLUMN_FAMILIES_WITH_TIMESTAMPS_MAX} column families with timestamps`,
        };
      }
    }
    return undefined;
  }
}
