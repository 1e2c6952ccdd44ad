import { BATCH_HEADER_BYTES, batchLayouts, type BatchRecordKind } from "./batch-layouts.ts";

// The bits of an entry in `tags`. The lowest two hold the number of strings.
const STRINGS = 3;
const FAMILY = 4;
const BLOB = 8;
const COUNTED = 16;
const LASTING = 32;
const UNKNOWN = 0xff;
const VARINT_SHIFT_MAX = 28;
/** The longest name of a transaction (`PessimisticTransaction::SetName`). */
const NAME_BYTES_MAX = 512;

/** The layout of every tag in one byte, for speed. */
const tags = new Uint8Array(256).fill(UNKNOWN);
for (const [tag, { kind, strings, family, counted }] of batchLayouts) {
  const flags = (family ? FAMILY : 0) | (counted ? COUNTED : 0);
  const isLasting = kind === "put" || kind === "delete" || kind === "putEntity";
  tags[tag] = strings | flags | (kind === "blobIndex" ? BLOB : 0) | (isLasting ? LASTING : 0);
}

/**
 * What the scanner reads next: a tag, a column family id, a string's length, or a transaction's
 * name.
 */
const phase = { tag: 0, family: 1, length: 2, name: 3 } as const;

/**
 * A step of a two-phase commit. The first step has the kind `prepare` with the write-committed
 * policy, and `otherPolicy` with write-prepared or write-unprepared.
 */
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

/** Why a write batch can't be replicated. */
export type BatchFault = "blobReference" | "unknownTag" | "malformed";

/**
 * Scans write batches for operations that can't be replicated, and for the steps of two-phase
 * commits. It skips keys and values. For each batch call `begin`, then `feed` with fragments of any
 * size, and then `end`.
 */
export class BatchScanner {
  #phase: number = phase.tag;
  /** How many bytes of the next fragment still belong to the header, a key or a value. */
  #skip = BATCH_HEADER_BYTES;
  /** Remaining strings of the current operation. */
  #strings = 0;
  /** The varint that is being read. `#shift` is the number of its bits so far. */
  #value = 0;
  #shift = 0;
  /** The transaction whose operations are being read. */
  #preparing: TransactionMarker | undefined;
  /** The marker whose name is the last string of the current operation. */
  #named: TransactionMarker | undefined;
  #nameBytes = 0;
  #markers: TransactionMarker[] = [];
  /** The tag for which `feed` has last returned `unknownTag`. */
  unknownTag = 0;
  /** The column family of the last operation. */
  #family = 0;
  #isLasting = false;
  readonly #families = new Set<number>();
  /** The column family that was last added to `#families`. A lookup per operation is too slow. */
  #noted = -1;

  /** Returns the column families of the operations in all batches so far. */
  get families(): ReadonlySet<number> {
    return this.#families;
  }

  /**
   * Returns the column family of the last operation, if a flush is sure to write that operation to
   * a table. Otherwise undefined: a `SingleDelete`, a merge or a range deletion may leave nothing.
   */
  get lastingFamily(): number | undefined {
    return this.#isLasting ? this.#family : undefined;
  }

  /** Returns the two-phase commit markers that were found so far in the current batch. */
  get markers(): readonly TransactionMarker[] {
    return this.#markers;
  }

  /** Resets the scanner for a new batch, but keeps `families`. */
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

  /** Scans bytes[start, end), the next fragment of the batch. Returns the first fault, if any. */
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
        if ((known & COUNTED) === 0) this.#recordMarker(batchLayouts.get(tag)!.kind);
        else this.#beginOperation(known);
        this.#strings = known & STRINGS;
        if ((known & FAMILY) !== 0) this.#phase = phase.family;
        else if (this.#strings > 0) this.#phase = phase.length;
        continue;
      }

      const byte = bytes[at++]!;
      if (this.#phase === phase.name) {
        this.#appendNameByte(byte);
        continue;
      }

      // The byte belongs to a varint: a column family id or the length of a string.
      if (byte >= 0x80 || this.#shift > 0) {
        this.#value += (byte & 0x7f) * 2 ** this.#shift;
        this.#shift += 7;
        if (byte >= 0x80) {
          if (this.#shift > VARINT_SHIFT_MAX) return "malformed";
          continue;
        }
      } else {
        this.#value = byte;
      }
      at += this.#applyVarint();
    }
    this.#skip = at - end;
    return undefined;
  }

  /** Returns `malformed` if the bytes so far stop inside an operation, and otherwise undefined. */
  end(): BatchFault | undefined {
    return this.#skip === 0 && this.#phase === phase.tag && this.#shift === 0
      ? undefined
      : "malformed";
  }

  /**
   * Applies the varint that was just read, a column family id or a string's length, and moves to
   * the next phase. Returns the number of bytes to skip.
   */
  #applyVarint(): number {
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

  /** Records the start of an operation on keys. `layout` is its entry in `tags`. */
  #beginOperation(layout: number): void {
    this.#family = 0;
    if ((layout & FAMILY) === 0) this.#noteFamily();
    this.#isLasting = (layout & LASTING) !== 0;
    if (this.#preparing !== undefined) this.#preparing.operations++;
  }

  /** Adds the column family of the current operation to `families`. */
  #noteFamily(): void {
    if (this.#family === this.#noted) return;
    this.#noted = this.#family;
    this.#families.add(this.#family);
  }

  /** Records a step of a two-phase commit in `markers`, and ignores other kinds of records. */
  #recordMarker(record: BatchRecordKind): void {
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

  /** Appends a byte to the transaction's name, and ends the operation after the last one. */
  #appendNameByte(byte: number): void {
    this.#named!.name += String.fromCodePoint(byte);
    if (--this.#nameBytes === 0) this.#endOperation();
  }

  /** Makes the scanner expect the tag of the next operation. */
  #endOperation(): void {
    this.#phase = phase.tag;
    this.#named = undefined;
  }
}
