import { promisify } from "node:util";
import { inflateRaw, zstdDecompress } from "node:zlib";
import { ByteReader } from "../byte-reader.ts";

/** `CompressionType` in include/rocksdb/compression_type.h. */
const Compression = {
  none: 0,
  snappy: 1,
  zlib: 2,
  lz4: 4,
  lz4hc: 5,
  zstd: 7,
  earlyZstd: 0x40,
} as const;

const ZLIB_CHUNK_BYTES_MIN = 64;

/**
 * Decompresses a block on another thread (util/compression.h, util/compression.cc). Throws if the
 * type is not supported, or the block is invalid or expands to more than `bytesMax` bytes. An
 * uncompressed block is returned as it is, whatever its size.
 */
export async function decompressBlock(
  stored: Uint8Array,
  type: number,
  formatVersion: number,
  bytesMax: number,
): Promise<Uint8Array> {
  const input = new ByteReader(stored);
  const allowed = (size: number | bigint | undefined): number => {
    if (size === undefined || size > bytesMax) throw new Error(`it exceeds ${bytesMax} bytes`);
    return Number(size);
  };
  const rest = (): Uint8Array => stored.subarray(input.position);

  switch (type) {
    case Compression.none:
      return stored;
    case Compression.snappy: {
      allowed(input.varint32());
      const { uncompress } = await import("snappy");
      const bytes = await uncompress(stored);
      return typeof bytes === "string" ? Buffer.from(bytes) : bytes;
    }
    case Compression.lz4:
    case Compression.lz4hc: {
      // The library expects the size in four bytes before the block.
      const size = Buffer.alloc(4);
      size.writeUInt32LE(allowed(formatVersion < 2 ? input.fixed64() : input.varint32()));
      const { uncompress } = await import("lz4-napi");
      return await uncompress(Buffer.concat([size, rest()]));
    }
    case Compression.zlib: {
      const options =
        formatVersion < 2 ? { maxOutputLength: bytesMax } : inOneChunk(allowed(input.varint32()));
      return await promisify(inflateRaw)(rest(), options);
    }
    case Compression.zstd:
    case Compression.earlyZstd: {
      const options = inOneChunk(allowed(input.varint32()));
      return await promisify(zstdDecompress)(rest(), options);
    }
    default:
      throw new Error(`compression type ${type} is not supported`);
  }
}

/**
 * Returns zlib options that put at most `size` bytes of output into one chunk, because Node would
 * join several on the main thread. The chunk is a little larger, because Node allocates another as
 * soon as one is full.
 */
function inOneChunk(size: number): { chunkSize: number; maxOutputLength: number } {
  return { chunkSize: size + ZLIB_CHUNK_BYTES_MIN, maxOutputLength: size };
}
