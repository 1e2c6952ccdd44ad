import { crc32c, maskCrc } from "./crc32c.ts";
import { readUint32 } from "./byte-reader.ts";
import {
  BLOCK_BYTES,
  HEADER_BYTES,
  IGNORABLE_TYPE_BIT,
  RECYCLABLE_HEADER_BYTES,
  headerBytes,
  isDataType,
  isRecyclableType,
  recordType,
  type RecordState,
  type Rejection,
  type TornCause,
} from "./record-framing.ts";

const NO_BYTES = new Uint8Array(0);

/**
 * Receives the records of a `RecordReader`. The payload is bytes[start, end), which is valid only
 * during the call. A method that returns a rejection stops the reader for good.
 */
export interface RecordSink {
  /**
   * Receives a fragment of a logical record, with a valid checksum. It ends at file offset
   * `endOffset`.
   */
  data(
    bytes: Uint8Array,
    start: number,
    end: number,
    first: boolean,
    last: boolean,
    endOffset: number,
  ): Rejection | undefined;
  /** Receives a record that describes the file (types 9 and up), at file offset `offset`. */
  special(
    type: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    offset: number,
  ): Rejection | undefined;
}

/** Where a reader starts, and what is known about the file before that offset. */
export interface RecordReaderStart {
  /** The end of a logical record, or 0. */
  readonly offset: number;
  readonly recycled: boolean;
  /** The file has a data record in the legacy format. */
  readonly legacy: boolean;
}

const CLEAN: RecordState = { kind: "clean" };
const NEEDS_MORE = 0;
const STOPPED = -1;

/**
 * Reads the records of a growing WAL or MANIFEST, and checks the CRC and order of every fragment.
 * It keeps at most one incomplete fragment (32 KiB).
 *
 * Call `feed` with the file's bytes from `nextOffset` on, in pieces of any size. If they are not a
 * valid record (yet), `nextOffset` goes back to the start of the fragment.
 */
export class RecordReader {
  readonly #sink: RecordSink;
  /** The low 32 bits of the WAL's number. Undefined for a MANIFEST, which is never recycled. */
  readonly #logNumber: number | undefined;
  /** The incomplete fragment. */
  readonly #held: Uint8Array = new Uint8Array(BLOCK_BYTES);
  #heldBytes = 0;
  /** The file offset of the next, or of the incomplete, fragment. */
  #offset: number;
  #wholeEnd: number;
  #recycled: boolean;
  #legacy: boolean;
  #inRecord = false;
  #recordStart = 0;
  #recordBytes = 0;
  #state: RecordState = CLEAN;
  /** The current chunk and its file offset, to look ahead. */
  #chunk: Uint8Array = new Uint8Array(0);
  #chunkOffset = 0;

  constructor(sink: RecordSink, logNumber: number | undefined, start?: RecordReaderStart) {
    this.#sink = sink;
    this.#logNumber = logNumber === undefined ? undefined : logNumber % 2 ** 32;
    this.#offset = start?.offset ?? 0;
    this.#wholeEnd = this.#offset;
    this.#recycled = start?.recycled ?? false;
    this.#legacy = start?.legacy ?? false;
  }

  /** Returns the file offset of the bytes that `feed` expects next. */
  get nextOffset(): number {
    return this.#offset + this.#heldBytes;
  }

  /** Returns the file offset after the last complete logical record. */
  get wholeEnd(): number {
    return this.#wholeEnd;
  }

  /** Returns how the bytes so far end: cleanly, inside a record, or at invalid data. */
  get state(): RecordState {
    return this.#state;
  }

  /** Whether a recyclable record was seen, so that RocksDB may overwrite the file in place. */
  get recycled(): boolean {
    return this.#recycled;
  }

  /** Whether a data record without a log number was seen, so that this is not a recycled WAL. */
  get legacy(): boolean {
    return this.#legacy;
  }

  /**
   * Drops an incomplete fragment, so that the next `feed` starts with it. At the end of a recycled
   * file it may be old content that the writer will overwrite.
   */
  rewind(): void {
    this.#heldBytes = 0;
  }

  /**
   * Parses the file's bytes from `nextOffset` on, passes each valid fragment to the sink, and
   * updates `state`. Does nothing once the state is `unsupported`, or `corrupt` and `final`. Any
   * other state is judged anew.
   */
  feed(chunk: Uint8Array): void {
    if (this.#isFinal()) return;

    this.#state = CLEAN;
    this.#chunk = chunk;
    this.#chunkOffset = this.nextOffset;
    this.#consume(chunk);

    if (this.#state === CLEAN && (this.#heldBytes > 0 || this.#inRecord)) {
      const offset = this.#inRecord ? this.#recordStart : this.#offset;
      this.#state = {
        kind: "torn",
        cause: "partial",
        offset,
        reason: "the record is not complete",
      };
    }
    this.#chunk = NO_BYTES;
  }

  /** Whether the reader has stopped for good, because reading again can't change its verdict. */
  #isFinal(): boolean {
    return (
      this.#state.kind === "unsupported" || (this.#state.kind === "corrupt" && this.#state.final)
    );
  }

  /**
   * Passes the fragments in `chunk` to the sink until one is invalid. Keeps an incomplete last
   * fragment for the next call.
   */
  #consume(chunk: Uint8Array): void {
    let at = 0;
    while (at < chunk.length) {
      const blockLeft = BLOCK_BYTES - (this.#offset % BLOCK_BYTES);
      // Skip the padding at the end of a block.
      if (blockLeft < HEADER_BYTES) {
        const skipped = Math.min(blockLeft, chunk.length - at);
        this.#offset += skipped;
        at += skipped;
        continue;
      }

      // Complete the fragment that an earlier chunk began.
      if (this.#heldBytes > 0) {
        at += this.#topUp(chunk, at);
        if (this.#heldBytes < this.#bytesNeeded(this.#held, 0, this.#heldBytes)) continue;
        const consumed = this.#readFragment(this.#held, 0, this.#heldBytes);
        this.#heldBytes = 0;
        if (consumed === STOPPED) return;
        this.#offset += consumed;
        continue;
      }

      const consumed = this.#readFragment(chunk, at, chunk.length - at);
      if (consumed === STOPPED) return;
      if (consumed === NEEDS_MORE) {
        this.#held.set(chunk.subarray(at));
        this.#heldBytes = chunk.length - at;
        return;
      }
      this.#offset += consumed;
      at += consumed;
    }
  }

  /**
   * Copies missing bytes of the incomplete fragment from `chunk`. Returns how many it has copied.
   */
  #topUp(chunk: Uint8Array, at: number): number {
    const missing = this.#bytesNeeded(this.#held, 0, this.#heldBytes) - this.#heldBytes;
    const moved = Math.max(0, Math.min(missing, chunk.length - at));
    this.#held.set(chunk.subarray(at, at + moved), this.#heldBytes);
    this.#heldBytes += moved;
    return moved;
  }

  /**
   * Returns how many bytes are needed to judge the current fragment, of which `have` are present.
   * That is only a header at first, and the whole fragment once the header gives a valid length.
   */
  #bytesNeeded(bytes: Uint8Array, start: number, have: number): number {
    if (have < HEADER_BYTES) return HEADER_BYTES;
    const length = bytes[start + 4]! | (bytes[start + 5]! << 8);
    const type = bytes[start + 6]!;
    const blockLeft = BLOCK_BYTES - (this.#offset % BLOCK_BYTES);
    if (type === recordType.zero && length === 0) {
      return blockLeft < RECYCLABLE_HEADER_BYTES ? blockLeft : HEADER_BYTES;
    }
    const total = headerBytes(type) + length;
    return total > blockLeft ? HEADER_BYTES : total;
  }

  /**
   * Checks the current fragment, and passes it to the sink. Returns its length, `NEEDS_MORE` if it
   * is incomplete, or `STOPPED` after setting `state` if it is invalid or rejected.
   */
  #readFragment(bytes: Uint8Array, start: number, have: number): number {
    if (have < this.#bytesNeeded(bytes, start, have)) return NEEDS_MORE;

    const blockLeft = BLOCK_BYTES - (this.#offset % BLOCK_BYTES);
    const length = bytes[start + 4]! | (bytes[start + 5]! << 8);
    const type = bytes[start + 6]!;
    if (type === recordType.zero && length === 0) return this.#handleZeros(bytes, start, blockLeft);

    const header = headerBytes(type);
    const total = header + length;
    if (total > blockLeft) return this.#stop("length", "a record that is longer than its block", 0);
    if (header === RECYCLABLE_HEADER_BYTES) {
      const stopped = this.#checkLogNumber(bytes, start, total);
      if (stopped !== undefined) return stopped;
    }
    if (maskCrc(crc32c(bytes, start + 6, start + total)) !== readUint32(bytes, start)) {
      return this.#stop("checksum", "a record with a wrong checksum", total);
    }
    if (header === HEADER_BYTES && this.#recycled && isDataType(type)) {
      return this.#stop("type", "a record without a log number in a recycled WAL", total);
    }

    return this.#deliver(type, bytes, start + header, start + total) ? total : STOPPED;
  }

  /**
   * Checks that a recyclable fragment belongs to this WAL, and returns undefined if so. Otherwise
   * sets `state` and returns `STOPPED`. Also marks the file as recycled, if it can be.
   */
  #checkLogNumber(bytes: Uint8Array, start: number, total: number): number | undefined {
    if (this.#logNumber === undefined || this.#legacy) {
      return this.#stop("type", "a record of a recycled WAL in another file", total);
    }
    this.#recycled = true;
    if (readUint32(bytes, start + HEADER_BYTES) === this.#logNumber) return undefined;
    return this.#stop("type", "a record of the WAL that the file was before", total);
  }

  /**
   * Handles zeros in the place of a header. Returns their length if they are padding, which
   * recycled WALs have in the last 7 to 10 bytes of a block. Other zeros are unwritten space, for
   * which it sets `state` and returns `STOPPED`.
   */
  #handleZeros(bytes: Uint8Array, start: number, blockLeft: number): number {
    if (this.#recycled && blockLeft < RECYCLABLE_HEADER_BYTES) {
      if (bytes.subarray(start, start + blockLeft).every((byte) => byte === 0)) return blockLeft;
    }
    return this.#stop("zeros", "zeros instead of a record", 0);
  }

  /** Passes a verified fragment to the sink. If it is rejected, sets `state` and returns false. */
  #deliver(type: number, bytes: Uint8Array, start: number, end: number): boolean {
    const fragmentEnd = this.#offset + headerBytes(type) + (end - start);
    const rejection = isDataType(type)
      ? this.#deliverData(type, bytes, start, end, fragmentEnd)
      : this.#deliverSpecial(type, bytes, start, end, fragmentEnd);
    if (rejection === undefined) return true;

    const offset = this.#inRecord ? this.#recordStart : this.#offset;
    this.#state =
      rejection.kind === "unsupported"
        ? { kind: "unsupported", offset, reason: rejection.reason, feature: rejection.feature }
        : { kind: "corrupt", offset, reason: rejection.reason, final: true };
    return false;
  }

  /**
   * Passes a data fragment to the sink, and advances `wholeEnd` if it completes a record. Returns a
   * rejection if the fragment is out of order or the sink rejects it.
   */
  #deliverData(
    type: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    fragmentEnd: number,
  ): Rejection | undefined {
    const position = type >= recordType.recyclableFull ? type - 4 : type;
    const first = position === recordType.full || position === recordType.first;
    const last = position === recordType.full || position === recordType.last;

    // Old writers may leave an empty First fragment at the end of a block (db/log_reader.cc,
    // ReadRecord).
    if (first && this.#inRecord && this.#recordBytes > 0) {
      return corrupt("a record that starts inside another");
    }
    if (!first && !this.#inRecord) return corrupt("a record without a start");

    if (type < recordType.recyclableFull) this.#legacy = true;
    if (first) {
      this.#inRecord = true;
      this.#recordStart = this.#offset;
      this.#recordBytes = 0;
    }
    this.#recordBytes += end - start;

    const rejection = this.#sink.data(bytes, start, end, first, last, fragmentEnd);
    if (rejection === undefined && last) {
      this.#inRecord = false;
      this.#wholeEnd = fragmentEnd;
    }
    return rejection;
  }

  /**
   * Passes a record that describes the file to the sink, and advances `wholeEnd`. Returns a
   * rejection instead if it interrupts a data record or the sink rejects it.
   */
  #deliverSpecial(
    type: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    fragmentEnd: number,
  ): Rejection | undefined {
    if (this.#inRecord) return corrupt(`a record of type ${type} inside another record`);
    const rejection = this.#sink.special(type, bytes, start, end, this.#offset);
    if (rejection === undefined) this.#wholeEnd = fragmentEnd;
    return rejection;
  }

  /**
   * Sets `state` for an invalid fragment, and returns `STOPPED`. The state is `corrupt` if valid
   * records follow, and otherwise `recycled` or `torn`. `total` is the length of the fragment, or 0
   * if its length is invalid too.
   */
  #stop(cause: TornCause, reason: string, total: number): number {
    const offset = this.#offset;
    const endsHole = cause === "zeros" && this.#validRecordEndsZeros(offset);
    if (endsHole || this.#validRecordFollows(offset, total)) {
      this.#state = {
        kind: "corrupt",
        offset,
        reason: `${reason}, with valid records after it`,
        final: false,
      };
    } else if (this.#recycled) {
      this.#state = { kind: "recycled", offset, reason };
    } else {
      this.#state = { kind: "torn", cause, offset, reason };
    }
    return STOPPED;
  }

  /**
   * Whether the current chunk has a valid record after the invalid fragment at `offset`. Like
   * RocksDB, it looks right after that fragment and at the start of each later block.
   */
  #validRecordFollows(offset: number, total: number): boolean {
    const nextBlock = (Math.floor(offset / BLOCK_BYTES) + 1) * BLOCK_BYTES;
    if (total > 0 && offset + total + HEADER_BYTES <= nextBlock && this.#validAt(offset + total)) {
      return true;
    }
    const chunkEnd = this.#chunkOffset + this.#chunk.length;
    for (let block = nextBlock; block < chunkEnd; block += BLOCK_BYTES) {
      if (this.#validAt(block)) return true;
    }
    return false;
  }

  /**
   * Whether a valid record directly follows the zeros at `offset`. Such a hole appears when a file
   * is truncated under its writer, which continues at its old offset.
   */
  #validRecordEndsZeros(offset: number): boolean {
    let at = Math.max(0, offset - this.#chunkOffset);
    while (this.#chunk[at] === 0) at++;
    // The checksum may begin with zeros.
    return [0, 1, 2, 3, 4].some((zeros) => this.#validAt(this.#chunkOffset + at - zeros));
  }

  /** Whether the current chunk has a whole, valid data fragment of this file at the file offset. */
  #validAt(offset: number): boolean {
    const start = offset - this.#chunkOffset;
    const have = this.#chunk.length - start;
    if (start < 0 || have < HEADER_BYTES) return false;

    const type = this.#chunk[start + 6]!;
    const length = this.#chunk[start + 4]! | (this.#chunk[start + 5]! << 8);
    const total = headerBytes(type) + length;
    if (!isDataType(type) || total > have || total > BLOCK_BYTES - (offset % BLOCK_BYTES)) {
      return false;
    }

    if (isRecyclableType(type) ? this.#legacy : this.#recycled) return false;
    if (
      isRecyclableType(type) &&
      readUint32(this.#chunk, start + HEADER_BYTES) !== this.#logNumber
    ) {
      return false;
    }

    return (
      maskCrc(crc32c(this.#chunk, start + 6, start + total)) === readUint32(this.#chunk, start)
    );
  }
}

function corrupt(reason: string): Rejection {
  return { kind: "corrupt", reason };
}

/** Returns the rejection for an unknown record type, or undefined if readers may skip the type. */
export function unknownType(type: number): Rejection | undefined {
  if ((type & IGNORABLE_TYPE_BIT) !== 0) return undefined;
  return { kind: "unsupported", reason: `a record of the unknown type ${type}` };
}

/**
 * Returns offset and reason if a file's end is `torn` at invalid bytes. Undefined for any other
 * state, including a record that is only incomplete, and invalid bytes at the end of a recycled
 * WAL.
 *
 * Zeros are invalid too, because RocksDB preallocates a WAL or MANIFEST without changing its size.
 * They are excused within the first `foundBytes`, which may be older than a power failure. Such a
 * failure often leaves zeros, and RocksDB skips them when it opens the database.
 */
export function unreadableEnd(state: RecordState, foundBytes: number): string | undefined {
  if (state.kind !== "torn" || state.cause === "partial") return undefined;
  if (state.cause === "zeros" && state.offset < foundBytes) return undefined;
  return `offset ${state.offset}: ${state.reason}`;
}

/**
 * Returns offset and reason if a file has invalid bytes after its first `foundBytes`, and otherwise
 * undefined. Those were written while this process was running, so no power failure has left them.
 * They hide a record that the master has written completely.
 */
export function hiddenRecord(state: RecordState, foundBytes: number): string | undefined {
  const isInvalid =
    state.kind === "corrupt" || (state.kind === "torn" && state.cause !== "partial");
  return isInvalid && state.offset >= foundBytes
    ? `offset ${state.offset}: ${state.reason}`
    : undefined;
}
