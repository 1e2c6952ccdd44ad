import { MetaMasterError } from "../../base/errors.ts";
import { readUint32 } from "../../rocksdb/byte-reader.ts";
import { BLOCK_BYTES, recordType, type Rejection } from "../../rocksdb/record-framing.ts";
import { RecordReader, unknownType } from "../../rocksdb/record-reader.ts";
import { walProblem } from "../../rocksdb/wal-problem.ts";
import { BatchDecoder, type PreparedTransaction, type SlotOutput } from "./batch-decoder.ts";
import type { Change } from "./change.ts";
import { RecordInflater } from "./record-inflater.ts";
import { WalCoverage } from "./wal-coverage.ts";

/** A small decompressed record counts as this much, because it is a view of a larger buffer. */
const RECORD_BYTES_MIN = 512;
/** The size of one item in a record of timestamp sizes: a u32 column family ID and a u16 size. */
const TIMESTAMP_SIZE_BYTES = 6;

/** Decodes one WAL into changes. It must get all bytes from the start of the file, in order. */
export class WalChanges {
  readonly coverage: WalCoverage;
  readonly #file: string;
  readonly #records: RecordReader;
  readonly #decoder: BatchDecoder;
  /** Decompresses the records. Undefined unless the WAL is compressed. */
  #inflater: RecordInflater | undefined;
  #compressed: { readonly bytes: Uint8Array; readonly isLast: boolean }[] = [];
  #slice: Uint8Array | undefined;
  #size = 0;

  constructor(file: string, number: number, prepared: Map<string, PreparedTransaction>) {
    this.#file = file;
    this.coverage = new WalCoverage(number);
    this.#decoder = new BatchDecoder(file, this.coverage, prepared);
    this.#records = new RecordReader(
      {
        data: (bytes, start, end, _first, last) => this.#handleFragment(bytes, start, end, last),
        special: (type, bytes, start, end) =>
          this.#handleSpecialRecord(type, bytes.subarray(start, end)),
      },
      number,
    );
  }

  /**
   * Decodes the next bytes of the WAL, and yields their changes in batches. Without `output` it
   * yields nothing, and only tracks sequence numbers and prepared transactions.
   */
  async *read(
    bytes: Uint8Array,
    output: SlotOutput | undefined,
  ): AsyncGenerator<Change[], void, void> {
    this.#decoder.output = output;
    for (let at = 0; at < bytes.length;) {
      // Read one WAL block at a time. No fragment spans two blocks, and the changes of one block
      // make a small batch.
      const slice = bytes.subarray(at, at + BLOCK_BYTES - (this.#size % BLOCK_BYTES));
      at += slice.length;
      this.#feed(slice);
      if (this.#inflater !== undefined) yield* this.#inflate(this.#inflater, output);
      for (const batch of output?.take() ?? []) yield batch;
    }
    this.#decoder.output = undefined;
  }

  /**
   * Passes the next bytes to the record reader, which calls `#handleFragment` and
   * `#handleSpecialRecord`. Throws if they are not valid WAL records.
   */
  #feed(slice: Uint8Array): void {
    this.#slice = slice;
    this.#records.feed(slice);
    this.#slice = undefined;
    this.#size += slice.length;

    const problem = walProblem(this.#file, this.#records.state);
    if (problem !== undefined) throw problem;
    if (this.#records.nextOffset === this.#size) return;
    const message = `${this.#file} in the log has no valid record at offset ${this.#records.nextOffset}.`;
    throw new MetaMasterError("WalRecordCorrupt", message, { details: { file: this.#file } });
  }

  /**
   * Passes one fragment of a WAL record to the batch decoder, and ends the batch after the last
   * one. In a compressed WAL it queues the fragment for `#inflate` instead.
   */
  #handleFragment(bytes: Uint8Array, start: number, end: number, isLast: boolean): undefined {
    // Copy bytes that are in the reader's own buffer, which it reuses for the next fragment that
    // spans two slices.
    const copy = bytes === this.#slice ? undefined : Buffer.from(bytes.subarray(start, end));
    if (this.#inflater !== undefined) {
      this.#compressed.push({ bytes: copy ?? bytes.subarray(start, end), isLast });
      return;
    }

    if (copy === undefined) this.#decoder.feed(bytes, start, end);
    else this.#decoder.feed(copy, 0, copy.length);
    if (isLast) this.#decoder.endBatch();
  }

  /**
   * Decompresses and decodes the queued fragments, and yields the changes from `output` as they
   * accumulate. The last changes may remain in `output`.
   */
  async *#inflate(
    inflater: RecordInflater,
    output: SlotOutput | undefined,
  ): AsyncGenerator<Change[], void, void> {
    const fragments = this.#compressed;
    this.#compressed = [];
    let decodedBytes = 0;
    for (const { bytes, isLast } of fragments) {
      const record = inflater.push(bytes, isLast);
      if (record === "large") {
        for await (const chunk of inflater.drain(isLast)) {
          this.#decoder.feed(chunk, 0, chunk.length);
          yield* output?.take() ?? [];
        }
      } else if (record !== "incomplete") {
        for (let at = 0; at < record.length; at += BLOCK_BYTES) {
          const end = Math.min(at + BLOCK_BYTES, record.length);
          this.#decoder.feed(record, at, end);
          decodedBytes += Math.max(end - at, RECORD_BYTES_MIN);
          if (decodedBytes < BLOCK_BYTES) continue;
          decodedBytes = 0;
          yield* output?.take() ?? [];
        }
      }
      if (isLast) this.#decoder.endBatch();
    }
  }

  /**
   * Handles a WAL record that turns on compression or gives the sizes of user timestamps. Returns a
   * rejection for any other type. The body is not validated, because the primary has checked it.
   */
  #handleSpecialRecord(type: number, body: Uint8Array): Rejection | undefined {
    if (type === recordType.setCompression) {
      if (readUint32(body, 0) !== 0) this.#inflater = new RecordInflater(this.#file);
      return undefined;
    }

    if (type !== recordType.timestampSizes && type !== recordType.recyclableTimestampSizes) {
      return unknownType(type);
    }
    for (let at = 0; at + TIMESTAMP_SIZE_BYTES <= body.length; at += TIMESTAMP_SIZE_BYTES) {
      this.#decoder.timestampSizes.set(readUint32(body, at), body[at + 4]! | (body[at + 5]! << 8));
    }
    return undefined;
  }
}
