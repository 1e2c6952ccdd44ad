import { MetaMasterError } from "../../base/errors.ts";
import { BATCH_HEADER_BYTES } from "../../rocksdb/batch-layouts.ts";
import { readUint32 } from "../../rocksdb/byte-reader.ts";
import type { Change } from "./change.ts";
import { INCOMPLETE, OperationReader } from "./operation-reader.ts";
import type { SlotRows, Timestamps } from "./slot-rows.ts";
import type { LateCommit, WalCoverage } from "./wal-coverage.ts";

/** A transaction that is prepared, and neither committed nor rolled back. */
export interface Prepared {
  readonly wal: number;
  readonly timestampSizes: ReadonlyMap<number, number>;
  /** Whole operations, as they are in the batch. Decoded, they would take much more memory. */
  readonly chunks: Uint8Array[];
  rows: number;
}

/** Collects the changes of a database in one slot, until the reader takes them. */
export class SlotOutput {
  readonly rows: SlotRows;
  /** A commit came whose rows are unknown. */
  hasUnknownCommit = false;
  #changes: Change[] = [];
  #earlier: Iterable<Change[]>[] = [];

  constructor(rows: SlotRows) {
    this.rows = rows;
  }

  add(change: Change | undefined): void {
    if (change !== undefined) this.#changes.push(change);
  }

  /** `batches` is read only while the reader takes them. */
  addLazily(batches: Iterable<Change[]>): void {
    this.#earlier.push([this.#changes], batches);
    this.#changes = [];
  }

  *take(): Generator<Change[], void, void> {
    const all = [...this.#earlier, [this.#changes]];
    this.#earlier = [];
    this.#changes = [];
    for (const batches of all) for (const batch of batches) if (batch.length > 0) yield batch;
  }
}

/**
 * Decodes the batches of one WAL from pieces of any size, and keeps at most one operation. The
 * primary has checked each batch, so its first rows can be passed on before its end is read.
 */
export class BatchDecoder {
  readonly timestampSizes = new Map<number, number>();
  /** Undefined while the WAL is read only for its state. */
  output: SlotOutput | undefined;
  readonly #file: string;
  readonly #coverage: WalCoverage;
  /** By name, for all WALs of the database. */
  readonly #prepared: Map<string, Prepared>;
  readonly #operation: OperationReader;
  readonly #timestamps: Timestamps = { sizes: this.timestampSizes };
  /** The header or the operation that continues in the next piece. */
  #partial: Buffer | undefined;
  #partialBytes = 0;
  #hasHeader = false;
  #first = 0;
  #next = 0;
  #headerCount = 0;
  #counted = 0;
  #commits = 0;
  #oldestPrepare = Infinity;
  #preparing: Prepared | undefined;

  constructor(file: string, coverage: WalCoverage, prepared: Map<string, Prepared>) {
    this.#file = file;
    this.#coverage = coverage;
    this.#prepared = prepared;
    this.#operation = new OperationReader(file);
  }

  /** Changes are views of `bytes`, which must not change afterwards. */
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

  endBatch(): void {
    if (!this.#hasHeader || this.#partial !== undefined || this.#preparing !== undefined)
      throw this.#operation.corrupt("an incomplete end");
    if (this.#counted !== this.#headerCount)
      throw this.#operation.corrupt(`${this.#counted} instead of ${this.#headerCount} operations`);
    this.#coverage.add(this.#first, this.#next - 1, this.#lateCommit());
    this.#hasHeader = false;
  }

  #lateCommit(): LateCommit | undefined {
    if (this.#commits === 0 || this.#oldestPrepare >= this.#coverage.number) return undefined;
    return { preparedIn: this.#oldestPrepare, isAlone: this.#commits === 1 && this.#counted === 0 };
  }

  #decode(bytes: Uint8Array, start: number, end: number): void {
    let at = start;
    if (!this.#hasHeader) {
      if (end - at < BATCH_HEADER_BYTES) return this.#keep(bytes, at, end, BATCH_HEADER_BYTES);
      this.#begin(bytes, at);
      at += BATCH_HEADER_BYTES;
    }
    const operation = this.#operation;
    let preparedFrom = at;
    while (at < end) {
      const next = operation.read(bytes, at, end);
      if (next === INCOMPLETE) {
        this.#keep(bytes, at, end, operation.wantedBytes);
        break;
      }
      const { kind, counted } = operation.layout;
      if (counted || kind === "logData") this.#row(bytes);
      else {
        this.#holdPrepared(bytes, preparedFrom, at);
        this.#marker(bytes);
        preparedFrom = next;
      }
      at = next;
    }
    this.#holdPrepared(bytes, preparedFrom, at);
  }

  #begin(bytes: Uint8Array, at: number): void {
    this.#first = readUint32(bytes, at + 4) * 2 ** 32 + readUint32(bytes, at);
    if (this.#first > 2 ** 52)
      throw new MetaMasterError(
        "WriteBatchUnsupported",
        `${this.#file} has a sequence number above 2^52.`,
      );
    this.#next = this.#first;
    this.#headerCount = readUint32(bytes, at + 8);
    this.#counted = 0;
    this.#commits = 0;
    this.#oldestPrepare = Infinity;
    this.#hasHeader = true;
  }

  #keep(bytes: Uint8Array, start: number, end: number, wantedBytes: number): void {
    this.#partial = Buffer.allocUnsafe(wantedBytes);
    this.#partial.set(bytes.subarray(start, end));
    this.#partialBytes = end - start;
  }

  #holdPrepared(bytes: Uint8Array, start: number, end: number): void {
    if (this.#preparing === undefined || end === start) return;
    const chunk = bytes.subarray(start, end);
    // A view would keep the whole entry in memory.
    const isOwn = chunk.length === bytes.buffer.byteLength;
    this.#preparing.chunks.push(isOwn ? chunk : Buffer.from(chunk));
  }

  #row(bytes: Uint8Array): void {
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

  #marker(bytes: Uint8Array): void {
    const { layout, keyStart, keyEnd, valueStart, valueEnd } = this.#operation;
    const { kind } = layout;
    if (kind === "noop") return;
    if (kind === "beginPersistedPrepare") throw this.#otherPolicy("write-prepared");
    if (kind === "beginUnprepare") throw this.#otherPolicy("write-unprepared");
    const preparing = this.#preparing;
    if ((preparing !== undefined) !== (kind === "endPrepare"))
      throw this.#operation.corrupt(`a misplaced ${kind}`);
    if (kind === "beginPrepare") {
      const { timestampSizes } = this;
      this.#preparing = { wal: this.#coverage.number, timestampSizes, chunks: [], rows: 0 };
      return;
    }
    // The name is the last string.
    const name = Buffer.from(bytes.subarray(valueStart, valueEnd)).toString("latin1");
    const prepared = this.#prepared.get(name);
    this.#prepared.delete(name);
    this.#preparing = undefined;
    if (preparing !== undefined) this.#prepared.set(name, preparing);
    else if (kind === "commit") this.#commit(prepared, undefined);
    else if (kind === "commitWithTimestamp")
      this.#commit(prepared, Buffer.from(bytes.subarray(keyStart, keyEnd)));
  }

  #commit(prepared: Prepared | undefined, commit: Buffer | undefined): void {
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
    const batches = this.#rowsOf(prepared, output.rows, sequence, commit);
    if (prepared.chunks.length > 1) output.addLazily(batches);
    else for (const batch of batches) for (const change of batch) output.add(change);
  }

  *#rowsOf(
    { chunks, timestampSizes: sizes }: Prepared,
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

  #otherPolicy(policy: string): MetaMasterError {
    return new MetaMasterError(
      "WritePolicyUnsupported",
      `${this.#file} has a transaction of the ${policy} policy, so its changes can't be shown.`,
      { details: { file: this.#file } },
    );
  }
}
