import { crc32c as nativeCrc32c } from "@node-rs/crc32";

const CASTAGNOLI_REFLECTED = 0x82f63b78;
const MASK_DELTA = 0xa282ead8;
const X_TO_THE_8 = 0x00800000;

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
  return nativeCrc32c(bytes.subarray(start, end), before) >>> 0;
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
