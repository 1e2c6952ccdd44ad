import { MetaMasterError } from "../../base/errors.ts";
import { BATCH_HEADER_BYTES } from "../../rocksdb/batch-layouts.ts";
import { readUint32 } from "../../rocksdb/byte-reader.ts";
import type { Change } from "./change.ts";
import { INCOMPLETE, OperationReader } from "./operation-reader.ts";
import type { SlotRows, Timestamps } from "./slot-rows.ts";
import type { LateCommit, WalCoverage } from "./wal-coverage.ts";

/** A transaction that is prepared, and neither committed nor rolled back. */
export interface PreparedTransaction {
  /** The number of the WAL that has its prepare record. */
  readonly wal: number;
  readonly timestampSizes: ReadonlyMap<number, number>;
  /** Whole operations, as they are in the batch. Decoded, they would take much more memory. */
  readonly chunks: Uint8Array[];
  rows: number;
}

/** Collects the changes of a database in one slot, until the reader takes them. */
export class SlotOutput {
  readonly rows: SlotRows;
  /** A transaction was committed whose prepare record was not seen, so its rows are unknown. */
  hasUnknownCommit = false;
  #changes: Change[] = [];
  #earlier: Iterable<Change[]>[] = [];

  constructor(rows: SlotRows) {
    this.rows = rows;
  }

  /** Queues a change, and ignores undefined. */
  add(change: Change | undefined): void {
    if (change !== undefined) this.#changes.push(change);
  }

  /** Queues batches after the changes so far, without iterating over them until `take` does. */
  addLazily(batches: Iterable<Change[]>): void {
    this.#earlier.push([this.#changes], batches);
    this.#changes = [];
  }

  /** Empties the queue, and yields its changes in order, as non-empty batches. */
  *take(): Generator<Change[], void, void> {
    const all = [...this.#earlier, [this.#changes]];
    this.#earlier = [];
    this.#changes = [];
    for (const batches of all) for (const batch of batches) if (batch.length > 0) yield batch;
  }
}

/**
 * Decodes the WriteBatches of one WAL into changes. The bytes may arrive in pieces of any size, and
 * at most one incomplete operation is buffered. The primary has checked each batch, so its first
 * rows can be passed on before its end is read. The rows of a prepared transaction are held back
 * until its commit.
 */
export class BatchDecoder {
  /** The size of the user timestamps in keys, by column family ID. */
  readonly timestampSizes = new Map<number, number>();
  /**
   * Receives the changes. Undefined while the WAL is read only for its sequence numbers and
   * transactions.
   */
  output: SlotOutput | undefined;
  readonly #file: string;
  readonly #coverage: WalCoverage;
  /** The prepared transactions by name. All WALs of the database share this map. */
  readonly #prepared: Map<string, PreparedTransaction>;
  readonly #operation: OperationReader;
  readonly #timestamps: Timestamps = { sizes: this.timestampSizes };
  /** The header or the operation that continues in the next piece. */
  #partial: Buffer | undefined;
  #partialBytes = 0;
  #hasHeader = false;
  /** The sequence number at which the current batch begins. */
  #first = 0;
  /** The sequence number of the next row. */
  #next = 0;
  #headerCount = 0;
  #counted = 0;
  #commits = 0;
  /**
   * The oldest WAL in which a transaction was prepared that this batch commits, or -1 if unknown.
   */
  #oldestPrepare = Infinity;
  #preparing: PreparedTransaction | undefined;

  constructor(file: string, coverage: WalCoverage, prepared: Map<string, PreparedTransaction>) {
    this.#file = file;
    this.#coverage = coverage;
    this.#prepared = prepared;
    this.#operation = new OperationReader(file);
  }

  /**
   * Decodes the next bytes of a WriteBatch, and adds their changes to `output`. An incomplete
   * operation is kept for the next call. The changes are views of `bytes`, which must not change
   * afterwards.
   */
  feed(bytes: Uint8Array, start: number, end: number): void {
    let at = start;
    while (this.#partial !== undefined) {
      const partial = this.#partial;
      const moved = Math.min(partial.length - this.#partialBytes, end - at);
      partial.set(bytes.subarray(at, at + moved), this.#partialBytes);
      this.#partialBytes += moved;
      at += moved;
      if (this.#partialBytes < partial.length) return;
      this.#partial = undefined;
      this.#decode(partial, 0, partial.length);
    }

    if (at < end) this.#decode(bytes, at, end);
  }

  /**
   * Finishes the current WriteBatch, and records its sequence numbers in the WAL's coverage. Throws
   * `WriteBatchCorrupt` if it is incomplete, or has another number of operations than its header
   * says.
   */
  endBatch(): void {
    if (!this.#hasHeader || this.#partial !== undefined || this.#preparing !== undefined) {
      throw this.#operation.corrupt("an incomplete end");
    }
    if (this.#counted !== this.#headerCount) {
      throw this.#operation.corrupt(`${this.#counted} instead of ${this.#headerCount} operations`);
    }

    this.#coverage.add(this.#first, this.#next - 1, this.#lateCommit());
    this.#hasHeader = false;
  }

  /**
   * Describes the current batch if it commits a transaction that was prepared in an older or
   * unknown WAL. Returns undefined otherwise.
   */
  #lateCommit(): LateCommit | undefined {
    if (this.#commits === 0 || this.#oldestPrepare >= this.#coverage.number) return undefined;
    return { preparedIn: this.#oldestPrepare, isAlone: this.#commits === 1 && this.#counted === 0 };
  }

  /**
   * Processes the batch header, if it is still due, and all whole operations in the range. It keeps
   * an incomplete rest for the next `feed`.
   */
  #decode(bytes: Uint8Array, start: number, end: number): void {
    let at = start;
    if (!this.#hasHeader) {
      if (end - at < BATCH_HEADER_BYTES) {
        return this.#keepPartial(bytes, at, end, BATCH_HEADER_BYTES);
      }
      this.#begin(bytes, at);
      at += BATCH_HEADER_BYTES;
    }

    const operation = this.#operation;
    let preparedFrom = at;
    while (at < end) {
      const next = operation.read(bytes, at, end);
      if (next === INCOMPLETE) {
        this.#keepPartial(bytes, at, end, operation.wantedBytes);
        break;
      }
      const { kind, counted } = operation.layout;
      if (counted || kind === "logData") {
        this.#handleRow(bytes);
      } else {
        this.#holdPrepared(bytes, preparedFrom, at);
        this.#handleMarker(bytes);
        preparedFrom = next;
      }
      at = next;
    }
    this.#holdPrepared(bytes, preparedFrom, at);
  }

  /**
   * Reads the header of a WriteBatch at `at`, and resets the counters for it. Throws
   * `WriteBatchUnsupported` for a sequence number above 2^52.
   */
  #begin(bytes: Uint8Array, at: number): void {
    this.#first = readUint32(bytes, at + 4) * 2 ** 32 + readUint32(bytes, at);
    if (this.#first > 2 ** 52) {
      throw new MetaMasterError(
        "WriteBatchUnsupported",
        `${this.#file} has a sequence number above 2^52.`,
      );
    }

    this.#next = this.#first;
    this.#headerCount = readUint32(bytes, at + 8);
    this.#counted = 0;
    this.#commits = 0;
    this.#oldestPrepare = Infinity;
    this.#hasHeader = true;
  }

  /**
   * Copies the start of an incomplete header or operation into a buffer of `wantedBytes`, which
   * later calls of `feed` fill up.
   */
  #keepPartial(bytes: Uint8Array, start: number, end: number, wantedBytes: number): void {
    this.#partial = Buffer.allocUnsafe(wantedBytes);
    this.#partial.set(bytes.subarray(start, end));
    this.#partialBytes = end - start;
  }

  /**
   * Saves a range of encoded operations in the transaction that is being prepared, if there is one.
   */
  #holdPrepared(bytes: Uint8Array, start: number, end: number): void {
    if (this.#preparing === undefined || end === start) return;
    const chunk = bytes.subarray(start, end);
    // Copy a part of a larger buffer, because a view would keep the whole entry in memory.
    const isOwn = chunk.length === bytes.buffer.byteLength;
    this.#preparing.chunks.push(isOwn ? chunk : Buffer.from(chunk));
  }

  /**
   * Handles the row or log data that was just read: counts it, adds its change to `output`, and
   * advances the sequence number. Inside a transaction that is being prepared, it only counts.
   */
  #handleRow(bytes: Uint8Array): void {
    const operation = this.#operation;
    const used = operation.layout.counted ? 1 : 0;
    this.#counted += used;
    if (operation.layout.kind === "merge") this.#coverage.hasMerges = true;
    if (this.#preparing !== undefined) {
      this.#preparing.rows += used;
      return;
    }
    this.output?.add(this.output.rows.changeOf(operation, bytes, this.#next, this.#timestamps));
    this.#next += used;
  }

  /**
   * Handles the two-phase commit marker that was just read. It begins or stores a prepared
   * transaction, emits its rows at a commit, or discards it at a rollback. Throws for a misplaced
   * marker, and for any write policy but write-committed.
   */
  #handleMarker(bytes: Uint8Array): void {
    const { layout, keyStart, keyEnd, valueStart, valueEnd } = this.#operation;
    const { kind } = layout;
    if (kind === "noop") return;
    if (kind === "beginPersistedPrepare") throw this.#unsupportedPolicyError("write-prepared");
    if (kind === "beginUnprepare") throw this.#unsupportedPolicyError("write-unprepared");

    const preparing = this.#preparing;
    if ((preparing !== undefined) !== (kind === "endPrepare")) {
      throw this.#operation.corrupt(`a misplaced ${kind}`);
    }
    if (kind === "beginPrepare") {
      const { timestampSizes } = this;
      this.#preparing = { wal: this.#coverage.number, timestampSizes, chunks: [], rows: 0 };
      return;
    }

    // The transaction's name is the marker's last string.
    const name = Buffer.from(bytes.subarray(valueStart, valueEnd)).toString("latin1");
    const prepared = this.#prepared.get(name);
    this.#prepared.delete(name);
    this.#preparing = undefined;
    if (preparing !== undefined) {
      this.#prepared.set(name, preparing);
    } else if (kind === "commit") {
      this.#commit(prepared, undefined);
    } else if (kind === "commitWithTimestamp") {
      this.#commit(prepared, Buffer.from(bytes.subarray(keyStart, keyEnd)));
    }
  }

  /**
   * Gives the rows of a committed transaction their sequence numbers, and adds them to `output`. If
   * `prepared` is unknown, it sets `output.hasUnknownCommit` instead. `commit` is the commit's
   * timestamp, if any.
   */
  #commit(prepared: PreparedTransaction | undefined, commit: Buffer | undefined): void {
    const { output } = this;
    const sequence = this.#next;
    this.#commits++;
    this.#oldestPrepare = Math.min(this.#oldestPrepare, prepared?.wal ?? -1);
    this.#next += prepared?.rows ?? 0;

    if (output === undefined) return;
    if (prepared === undefined) {
      output.hasUnknownCommit = true;
      return;
    }

    const batches = this.#takeRows(prepared, output.rows, sequence, commit);
    if (prepared.chunks.length > 1) output.addLazily(batches);
    else for (const batch of batches) for (const change of batch) output.add(change);
  }

  /**
   * Decodes a prepared transaction into changes that are numbered from `first`. It yields one batch
   * per chunk, and removes that chunk from the transaction.
   */
  *#takeRows(
    { chunks, timestampSizes: sizes }: PreparedTransaction,
    rows: SlotRows,
    first: number,
    commit: Buffer | undefined,
  ): Generator<Change[], void, void> {
    const operation = new OperationReader(this.#file);
    const timestamps = { sizes, commit };
    let sequence = first;
    for (let chunk = chunks.shift(); chunk !== undefined; chunk = chunks.shift()) {
      const changes: Change[] = [];
      for (let at = 0; at < chunk.length;) {
        at = operation.read(chunk, at, chunk.length);
        const change = rows.changeOf(operation, chunk, sequence, timestamps);
        if (change !== undefined) changes.push(change);
        if (operation.layout.counted) sequence++;
      }
      yield changes;
    }
  }

  #unsupportedPolicyError(policy: string): MetaMasterError {
    return new MetaMasterError(
      "WritePolicyUnsupported",
      `${this.#file} has a transaction of the ${policy} policy, so its changes can't be shown.`,
      { details: { file: this.#file } },
    );
  }
}
