/** Reads little-endian and varint fields. Returns undefined where the bytes end too early. */
export class ByteReader {
  readonly #bytes: Uint8Array;
  readonly #end: number;
  #at: number;

  constructor(bytes: Uint8Array, start: number = 0, end: number = bytes.length) {
    this.#bytes = bytes;
    this.#at = start;
    this.#end = end;
  }

  /** Returns the index of the next byte in the underlying array. */
  get position(): number {
    return this.#at;
  }

  /** Returns how many bytes are left to read. */
  get remaining(): number {
    return this.#end - this.#at;
  }

  /** Reads one byte. Undefined at the end. */
  byte(): number | undefined {
    return this.#at < this.#end ? this.#bytes[this.#at++] : undefined;
  }

  /** Reads an unsigned little-endian integer of 32 bits. Undefined if too few bytes are left. */
  fixed32(): number | undefined {
    if (this.remaining < 4) return undefined;
    const value = readUint32(this.#bytes, this.#at);
    this.#at += 4;
    return value;
  }

  /** Reads an unsigned little-endian integer of 64 bits. Undefined if too few bytes are left. */
  fixed64(): bigint | undefined {
    if (this.remaining < 8) return undefined;
    const value = readUint64(this.#bytes, this.#at);
    this.#at += 8;
    return value;
  }

  /** Reads a varint of up to 5 bytes. Undefined if it is incomplete or above 2^32 - 1. */
  varint32(): number | undefined {
    const value = this.#varint(5);
    return value === undefined || value > 0xffffffff ? undefined : value;
  }

  /** Reads a varint of up to 10 bytes. Undefined if it is incomplete or above 2^53 - 1. */
  safeVarint64(): number | undefined {
    const value = this.#varint(10);
    return value === undefined || value > Number.MAX_SAFE_INTEGER ? undefined : value;
  }

  /** Reads a varint of up to 10 bytes. Undefined if it is incomplete or above 2^64 - 1. */
  varint64(): bigint | undefined {
    const start = this.#at;
    const rounded = this.#varint(10);
    if (rounded === undefined) return undefined;
    if (rounded <= Number.MAX_SAFE_INTEGER) return BigInt(rounded);
    let value = 0n;
    for (let at = this.#at - 1; at >= start; at--) {
      value = (value << 7n) | BigInt(this.#bytes[at]! & 0x7f);
    }
    return value >> 64n === 0n ? value : undefined;
  }

  /**
   * Reads a varint, which is rounded from 2^53 on. Undefined if it doesn't end within `bytesMax`.
   */
  #varint(bytesMax: number): number | undefined {
    const end = Math.min(this.#end, this.#at + bytesMax);
    let value = 0;
    for (let factor = 1; this.#at < end; factor *= 0x80) {
      const byte = this.#bytes[this.#at++]!;
      value += (byte & 0x7f) * factor;
      if (byte < 0x80) return value;
    }
    return undefined;
  }

  /** Reads the next `length` bytes as a view. Undefined if too few are left. */
  take(length: number): Uint8Array | undefined {
    if (length > this.remaining) return undefined;
    const start = this.#at;
    this.#at += length;
    return this.#bytes.subarray(start, start + length);
  }

  /** Reads a varint32 length, and then that many bytes as a view. Undefined if too few are left. */
  lengthPrefixed(): Uint8Array | undefined {
    const length = this.varint32();
    return length === undefined ? undefined : this.take(length);
  }

  /**
   * Consumes a string with a varint32 length, and returns a new reader of its content, which costs
   * much less than a view. Undefined if too few bytes are left.
   */
  field(): ByteReader | undefined {
    const length = this.varint32();
    if (length === undefined || length > this.remaining) return undefined;
    this.#at += length;
    return new ByteReader(this.#bytes, this.#at - length, this.#at);
  }

  /** Skips a string with a varint32 length. Returns false if too few bytes are left. */
  skipLengthPrefixed(): boolean {
    const length = this.varint32();
    if (length === undefined || length > this.remaining) return false;
    this.#at += length;
    return true;
  }
}

/** Reads an unsigned little-endian integer of 32 bits. The caller checks the bounds. */
export function readUint32(bytes: Uint8Array, at: number): number {
  return (
    (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)) >>> 0
  );
}

function readUint64(bytes: Uint8Array, at: number): bigint {
  return (BigInt(readUint32(bytes, at + 4)) << 32n) | BigInt(readUint32(bytes, at));
}
