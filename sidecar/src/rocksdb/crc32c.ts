import { crc32c as nativeCrc32c } from "@node-rs/crc32";

/**
 * Smaller inputs are faster in JavaScript: 810 MB/s instead of 489 MB/s native for 128 bytes.
 * Native code reaches 3.3 GB/s for megabytes.
 */
const NATIVE_FROM_BYTES = 600;
const CASTAGNOLI_REFLECTED = 0x82f63b78;
const MASK_DELTA = 0xa282ead8;
const X_TO_THE_8 = 0x00800000;

const tables = buildTables();

/** Builds the lookup tables of the slicing-by-8 algorithm: eight of 256 entries in one array. */
function buildTables(): Int32Array {
  const table = new Int32Array(8 * 256);
  for (let byte = 0; byte < 256; byte++) {
    let crc = byte;
    for (let bit = 0; bit < 8; bit++) {
      crc = (crc & 1) === 1 ? (crc >>> 1) ^ CASTAGNOLI_REFLECTED : crc >>> 1;
    }
    table[byte] = crc;
  }
  for (let index = 256; index < table.length; index++) {
    const before = table[index - 256]!;
    table[index] = (before >>> 8) ^ table[before & 0xff]!;
  }
  return table;
}

/** Computes `crc32c` in JavaScript, eight bytes at a time. */
function sliced(bytes: Uint8Array, start: number, end: number, before: number): number {
  const t = tables;
  let crc = ~before;
  let at = start;
  for (; at + 8 <= end; at += 8) {
    const low =
      crc ^ (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24));
    crc =
      t[1792 + (low & 0xff)]! ^
      t[1536 + ((low >>> 8) & 0xff)]! ^
      t[1280 + ((low >>> 16) & 0xff)]! ^
      t[1024 + (low >>> 24)]! ^
      t[768 + bytes[at + 4]!]! ^
      t[512 + bytes[at + 5]!]! ^
      t[256 + bytes[at + 6]!]! ^
      t[bytes[at + 7]!]!;
  }
  for (; at < end; at++) crc = (crc >>> 8) ^ t[(crc ^ bytes[at]!) & 0xff]!;
  return ~crc >>> 0;
}

/**
 * Computes the unsigned CRC32C (Castagnoli) of bytes[start, end). `before` is the CRC of the
 * preceding bytes.
 */
export function crc32c(
  bytes: Uint8Array,
  start: number = 0,
  end: number = bytes.length,
  before: number = 0,
): number {
  return end - start < NATIVE_FROM_BYTES
    ? sliced(bytes, start, end, before)
    : nativeCrc32c(bytes.subarray(start, end), before) >>> 0;
}

/** Continues a CRC32C with more bytes. `crc` is that of the first part, and begins at 0. */
export function extendCrc(crc: number, bytes: Uint8Array): number {
  return crc32c(bytes, 0, bytes.length, crc);
}

/**
 * Computes the CRC32C of two joined parts like `extendCrc`, if only the CRC32C and the length of
 * the second part are known. Appending n bytes multiplies the first CRC by x^(8n), modulo the
 * polynomial.
 */
export function combineCrc(first: number, second: number, secondBytes: number): number {
  let product = first;
  let power = X_TO_THE_8;
  for (let left = secondBytes; left > 0; left = Math.floor(left / 2)) {
    if (left % 2 === 1) product = multiply(product, power);
    power = multiply(power, power);
  }
  return (product ^ second) >>> 0;
}

/** Multiplies two polynomials over GF(2), modulo that of CRC32C. The highest bit is x^0. */
function multiply(left: number, right: number): number {
  let product = 0;
  let shifted = right;
  for (let bits = left | 0; bits !== 0; bits <<= 1) {
    if (bits < 0) product ^= shifted;
    shifted = (shifted & 1) === 1 ? (shifted >>> 1) ^ CASTAGNOLI_REFLECTED : shifted >>> 1;
  }
  return product;
}

/**
 * Converts a CRC32C to the form that it has in RocksDB's files. RocksDB stores checksums masked,
 * because the data may contain other checksums (util/crc32c.h).
 */
export function maskCrc(crc: number): number {
  return (((crc >>> 15) | (crc << 17)) + MASK_DELTA) >>> 0;
}
