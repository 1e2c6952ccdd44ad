import { createHash } from "node:crypto";
import type { Digest } from "./entry.ts";

/** "MMLE": MetaMaster log entry. */
export const MAGIC = 0x454c4d4d;
/**
 * The size of the fixed start of an entry. Its fields are little-endian: magic u32, version u16,
 * reserved u16, header bytes u32, raw body bytes u32, compressed body bytes u32.
 */
export const PREFIX_BYTES = 20;
export const DIGEST_BYTES = 32;

/**
 * The fields of the prefix. `body` is the size before compression, and `packed` the size after it.
 */
export interface FrameSizes {
  readonly version: number;
  readonly header: number;
  readonly body: number;
  readonly packed: number;
}

/** Writes an entry's magic number, version and sizes into the first `PREFIX_BYTES` of `bytes`. */
export function writePrefix(bytes: Buffer, { version, header, body, packed }: FrameSizes): void {
  bytes.writeUInt32LE(MAGIC, 0);
  bytes.writeUInt16LE(version, 4);
  bytes.writeUInt16LE(0, 6);
  bytes.writeUInt32LE(header, 8);
  bytes.writeUInt32LE(body, 12);
  bytes.writeUInt32LE(packed, 16);
}

/**
 * Computes both sha256 digests of an entry in one pass. `digest` covers `content`, and is stored
 * after it. `chain` covers the whole object, which is `content` followed by `digest`.
 */
export function digestsOf(content: Uint8Array): {
  readonly digest: Buffer;
  readonly chain: Digest;
} {
  const hash = createHash("sha256").update(content);
  const digest = hash.copy().digest();
  return { digest, chain: hash.update(digest).digest("hex") };
}
