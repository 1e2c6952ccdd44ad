import { BATCH_HEADER_BYTES, batchLayouts, type BatchRecordKind } from "./batch-layouts.ts";

const STRINGS = 3;
const FAMILY = 4;
const BLOB = 8;
const COUNTED = 16;
const LASTING = 32;
const UNKNOWN = 0xff;
const VARINT_SHIFT_MAX = 28;
/** See `PessimisticTransaction::SetName`. */
const NAME_BYTES_MAX = 512;

/** The layout of every tag in one byte, for speed. */
const tags = new Uint8Array(256).fill(UNKNOWN);
for (const [tag, { kind, strings, family, counted }] of batchLayouts) {
  const flags = (family ? FAMILY : 0) | (counted ? COUNTED : 0);
  const isLasting = kind === "put" || kind === "delete" || kind === "putEntity";
  tags[tag] = strings | flags | (kind === "blobIndex" ? BLOB : 0) | (isLasting ? LASTING : 0);
}

const phase = { tag: 0, family: 1, length: 2, name: 3 } as const;

/** A step of a two-phase commit. Only write-committed has `prepare`, the others `otherPolicy`. */
export interface TransactionMarker {
  readonly kind: "prepare" | "otherPolicy" | "commit" | "rollback";
  /** The xid, one character for each byte. */
  name: string;
  /** The number of prepared operations. */
  operations: number;
  /** `BatchScanner.lastingFamily` at the end of the prepared operations. */
  lastingFamily?: number | undefined;
}

const markerKinds: Partial<Record<BatchRecordKind, TransactionMarker["kind"]>> = {
  beginPrepare: "prepare",
  beginPersistedPrepare: "otherPolicy",
  beginUnprepare: "otherPolicy",
  commit: "commit",
  commitWithTimestamp: "commit",
  rollback: "rollback",
};

export type BatchFault = "blobReference" | "unknownTag" | "malformed";

/**
 * Finds operations that can't be replicated, and the steps of two-phase commits. A batch may come
 * in fragments of any size. Skips keys and values. One instance scans many batches, one after the
 * other.
 */
export class BatchScanner {
  #phase: number = phase.tag;
  /** Bytes to skip. */
  #skip = BATCH_HEADER_BYTES;
  /** Remaining strings of the current operation. */
  #strings = 0;
  #value = 0;
  #shift = 0;
  /** The transaction whose operations are being read. */
  #preparing: TransactionMarker | undefined;
  /** The marker whose name is the last string of the current operation. */
  #named: TransactionMarker | undefined;
  #nameBytes = 0;
  #markers: TransactionMarker[] = [];
  unknownTag = 0;
  /** The column family of the last operation. */
  #family = 0;
  #isLasting = false;
  readonly #families = new Set<number>();
  /** The last one that was added. A lookup for each operation would be too slow. */
  #noted = -1;

  /** The column families of the operations in all batches so far. */
  get families(): ReadonlySet<number> {
    return this.#families;
  }

  /**
   * The column family of the last operation, if a flush is sure to write that operation to a table.
   * A `SingleDelete`, a merge or a range may leave nothing.
   */
  get lastingFamily(): number | undefined {
    return this.#isLasting ? this.#family : undefined;
  }

  /** The markers found so far in the current batch. */
  get markers(): readonly TransactionMarker[] {
    return this.#markers;
  }

  begin(): void {
    if (this.#markers.length > 0) this.#markers = [];
    this.#preparing = undefined;
    this.#named = undefined;
    this.#isLasting = false;
    this.#phase = phase.tag;
    this.#skip = BATCH_HEADER_BYTES;
    this.#value = 0;
    this.#shift = 0;
  }

  feed(bytes: Uint8Array, start: number, end: number): BatchFault | undefined {
    let at = start + this.#skip;
    while (at < end) {
      if (this.#phase === phase.tag) {
        const tag = bytes[at++]!;
        const known = tags[tag]!;
        if (known === UNKNOWN) {
          this.unknownTag = tag;
          return "unknownTag";
        }
        if ((known & BLOB) !== 0) return "blobReference";
        if ((known & COUNTED) === 0) this.#marker(batchLayouts.get(tag)!.kind);
        else this.#operation(known);
        this.#strings = known & STRINGS;
        if ((known & FAMILY) !== 0) this.#phase = phase.family;
        else if (this.#strings > 0) this.#phase = phase.length;
        continue;
      }
      const byte = bytes[at++]!;
      if (this.#phase === phase.name) {
        this.#nameByte(byte);
        continue;
      }
      if (byte >= 0x80 || this.#shift > 0) {
        this.#value += (byte & 0x7f) * 2 ** this.#shift;
        this.#shift += 7;
        if (byte >= 0x80) {
          if (this.#shift > VARINT_SHIFT_MAX) return "malformed";
          continue;
        }
      } else this.#value = byte;
      at += this.#number();
    }
    this.#skip = at - end;
    return undefined;
  }

  /** A batch must end at the end of an operation. */
  end(): BatchFault | undefined {
    return this.#skip === 0 && this.#phase === phase.tag && this.#shift === 0
      ? undefined
      : "malformed";
  }

  /** Handles a complete varint. Returns the number of bytes to skip. */
  #number(): number {
    const value = this.#value;
    this.#value = 0;
    this.#shift = 0;
    if (this.#phase === phase.family) {
      this.#family = value;
      this.#noteFamily();
      this.#phase = this.#strings > 0 ? phase.length : phase.tag;
      return 0;
    }
    if (--this.#strings > 0) return value;
    if (this.#named !== undefined && value > 0 && value <= NAME_BYTES_MAX) {
      this.#phase = phase.name;
      this.#nameBytes = value;
      return 0;
    }
    this.#endOperation();
    return value;
  }

  #operation(layout: number): void {
    this.#family = 0;
    if ((layout & FAMILY) === 0) this.#noteFamily();
    this.#isLasting = (layout & LASTING) !== 0;
    if (this.#preparing !== undefined) this.#preparing.operations++;
  }

  #noteFamily(): void {
    if (this.#family === this.#noted) return;
    this.#noted = this.#family;
    this.#families.add(this.#family);
  }

  #marker(record: BatchRecordKind): void {
    if (record === "endPrepare") {
      if (this.#preparing !== undefined) this.#preparing.lastingFamily = this.lastingFamily;
      this.#named = this.#preparing;
      this.#preparing = undefined;
    }
    const kind = markerKinds[record];
    if (kind === undefined) return;
    const marker = { kind, name: "", operations: 0 };
    this.#markers.push(marker);
    if (kind === "prepare") this.#preparing = marker;
    else if (kind !== "otherPolicy") this.#named = marker;
  }

  #nameByte(byte: number): void {
    this.#named!.name += String.fromCodePoint(byte);
    if (--this.#nameBytes === 0) this.#endOperation();
  }

  #endOperation(): void {
    this.#phase = phase.tag;
    this.#named = undefined;
  }
}
