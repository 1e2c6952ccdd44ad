import { crc32c, maskCrc } from "../crc32c.ts";

/** `ChecksumType` in include/rocksdb/table.h. */
export const ChecksumType = { none: 0, crc32c: 1, xxHash: 2, xxHash64: 3, xxh3: 4 } as const;

/** Computes one checksum after the other (`ComputeBuiltinChecksum` in table/format.cc). */
export interface BlockChecksum {
  /** Adds bytes to the current checksum. */
  add(bytes: Uint8Array): void;
  /** Adds the last bytes, at least one. Returns the checksum, unsigned, and starts the next one. */
  finish(bytes: Uint8Array): number;
}

interface XxHash {
  update(bytes: Uint8Array): unknown;
  digest(): number | bigint;
  reset(): void;
}

const XXH3_LAST_BYTE_FACTOR = 0x6b9083d9;

/**
 * Creates a calculator for block checksums of one `ChecksumType`, and loads the xxHash library if
 * needed. For `none` every checksum is 0, which is what RocksDB stores.
 */
export async function blockChecksum(type: number): Promise<BlockChecksum> {
  if (type === ChecksumType.none) return { add: () => undefined, finish: () => 0 };
  if (type === ChecksumType.crc32c) return maskedCrc32c();
  const { Xxh32, Xxh64, xxh3 } = await import("@node-rs/xxhash");
  if (type === ChecksumType.xxHash) return low32Bits(new Xxh32());
  if (type === ChecksumType.xxHash64) return low32Bits(new Xxh64());
  const hash = low32Bits(xxh3.Xxh3.withSeed());
  return {
    ...hash,
    finish: (bytes) =>
      (hash.finish(bytes.subarray(0, -1)) ^ Math.imul(bytes.at(-1)!, XXH3_LAST_BYTE_FACTOR)) >>> 0,
  };
}

/** Creates a calculator for CRC32C checksums in the masked form that RocksDB stores. */
function maskedCrc32c(): BlockChecksum {
  let crc = 0;
  return {
    add: (bytes) => {
      crc = crc32c(bytes, 0, bytes.length, crc);
    },
    finish: (bytes) => {
      const whole = crc32c(bytes, 0, bytes.length, crc);
      crc = 0;
      return maskCrc(whole);
    },
  };
}

/** Creates a calculator whose checksums are the low 32 bits of `hash`. */
function low32Bits(hash: XxHash): BlockChecksum {
  return {
    add: (bytes) => {
      hash.update(bytes);
    },
    finish: (bytes) => {
      hash.update(bytes);
      const digest = hash.digest();
      hash.reset();
      return Number(BigInt.asUintN(32, BigInt(digest)));
    },
  };
}

/**
 * Returns the value that RocksDB stores for the checksum of the block at `offset`. Since
 * format_version 6 it also depends on that offset and on `context`, a number from the file's footer
 * (`ChecksumModifierForContext` in table/format.h). `context` is 0 in older files.
 */
export function inContext(checksum: number, context: number, offset: number): number {
  if (context === 0) return checksum;
  return (checksum + (context ^ (offset + Math.floor(offset / 2 ** 32)))) >>> 0;
}
