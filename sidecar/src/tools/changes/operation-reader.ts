import { MetaMasterError } from "../../base/errors.ts";
import { batchLayouts, type BatchLayout } from "../../rocksdb/batch-layouts.ts";

/** Returned instead of an offset if the bytes end inside an operation. */
export const INCOMPLETE = -1;

const layouts = Array.from({ length: 256 }, (_, tag) => batchLayouts.get(tag));

/**
 * Reads one operation of a WriteBatch into its own fields. Unlike `walkBatch` it needs neither the
 * whole batch nor an object for each operation.
 */
export class OperationReader {
  readonly #file: string;
  layout: BatchLayout = layouts[0]!;
  columnFamily = 0;
  /**
   * The offsets of the operation's first string (key) and last string (value), which may be the
   * same.
   */
  keyStart = 0;
  keyEnd = 0;
  valueStart = 0;
  valueEnd = 0;
  /** After `INCOMPLETE`: the operation has at least this many bytes. */
  wantedBytes = 0;
  #number = 0;

  constructor(file: string) {
    this.#file = file;
  }

  /**
   * Parses the operation at `start` into this reader's fields, and returns the offset after it. If
   * it continues beyond `end`, this sets `wantedBytes` and returns `INCOMPLETE`. Throws
   * `WriteBatchUnsupported` for an unknown tag.
   */
  read(bytes: Uint8Array, start: number, end: number): number {
    const layout = layouts[bytes[start]!];
    if (layout === undefined) {
      const message = `${this.#file} has a batch with the unknown tag ${bytes[start]}.`;
      throw new MetaMasterError("WriteBatchUnsupported", message);
    }

    this.layout = layout;
    this.wantedBytes = end - start + 1;
    let at = start + 1;
    this.columnFamily = 0;
    if (layout.family) {
      at = this.#readVarint(bytes, at, end);
      if (at === INCOMPLETE) return at;
      this.columnFamily = this.#number;
    }

    for (let index = 0; index < layout.strings; index++) {
      const from = this.#readVarint(bytes, at, end);
      if (from === INCOMPLETE) return from;
      at = from + this.#number;
      if (at > end) {
        this.wantedBytes = at - start;
        return INCOMPLETE;
      }
      this.valueStart = from;
      this.valueEnd = at;
      if (index > 0) continue;
      this.keyStart = from;
      this.keyEnd = at;
    }
    return at;
  }

  /** Builds the error `WriteBatchCorrupt` for this WAL. `what` completes "has a batch with". */
  corrupt(what: string): MetaMasterError {
    return new MetaMasterError("WriteBatchCorrupt", `${this.#file} has a batch with ${what}.`);
  }

  /**
   * Reads a varint32 into `#number`, and returns the offset after it, or `INCOMPLETE`. Throws if it
   * exceeds 32 bits.
   */
  #readVarint(bytes: Uint8Array, start: number, end: number): number {
    let value = 0;
    for (let at = start, factor = 1; at < end; at++, factor *= 128) {
      const byte = bytes[at]!;
      if (at - start === 4 && byte > 0x0f) throw this.corrupt("a length above 32 bits");
      value += (byte & 0x7f) * factor;
      if (byte >= 0x80) continue;
      this.#number = value;
      return at + 1;
    }
    return INCOMPLETE;
  }
}
