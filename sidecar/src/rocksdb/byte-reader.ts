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

  get position(): number {
    return this.#at;
  }

  get remaining(): number {
    return this.#end - this.#at;
  }

  byte(): number | undefined {
    return this.#at < this.#end ? this.#bytes[this.#at++] : undefined;
  }

  fixed32(): number | undefined {
    if (this.remaining < 4) return undefined;
    const value = readUint32(this.#bytes, this.#at);
    this.#at += 4;
    return value;
  }

  fixed64(): bigint | undefined {
    if (this.remaining < 8) return undefined;
    const value = readUint64(this.#bytes, this.#at);
    this.#at += 8;
    return value;
  }

  /** At most 5 bytes, at most 2^32 - 1. */
  varint32(): number | undefined {
    const value = this.#varint(5);
    return value === undefined || value > 0xffffffff ? undefined : value;
  }

  /** Like `varint64`, at most 2^53 - 1. */
  safeVarint64(): number | undefined {
    const value = this.#varint(10);
    return value === undefined || value > Number.MAX_SAFE_INTEGER ? undefined : value;
  }

  /** At most 10 bytes, at most 2^64 - 1. */
  varint64(): bigint | undefined {
    const start = this.#at;
    const rounded = this.#varint(10);
    if (rounded === undefined) return undefined;
    if (rounded <= Number.MAX_SAFE_INTEGER) return BigInt(rounded);
    let value = 0n;
    for (let at = this.#at - 1; at >= start; at--)
      value = (value << 7n) | BigInt(this.#bytes[at]! & 0x7f);
    return value >> 64n === 0n ? value : undefined;
  }

  /** Exact below 2^53. */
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

  /** A view of the next `length` bytes. */
  take(length: number): Uint8Array | undefined {
    if (length > this.remaining) return undefined;
    const start = this.#at;
    this.#at += length;
    return this.#bytes.subarray(start, start + length);
  }

  /** A view of a string with a varint32 length. */
  lengthPrefixed(): Uint8Array | undefined {
    const length = this.varint32();
    return length === undefined ? undefined : this.take(length);
  }

  /** A reader of a string with a varint32 length. It costs much less than a view. */
  field(): ByteReader | undefined {
    const length = this.varint32();
    if (length === undefined || length > this.remaining) return undefined;
    this.#at += length;
    return new ByteReader(this.#bytes, this.#at - length, this.#at);
  }

  /** Like `lengthPrefixed` without the view. Returns false where the bytes end too early. */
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
