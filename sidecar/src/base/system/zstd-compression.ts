import {
  constants,
  zstdCompress,
  zstdDecompress,
  zstdDecompressSync,
  type ZstdOptions,
} from "node:zlib";
import type { Compression } from "../compression.ts";
import { storedBlock, storeFrame } from "../stored-frame.ts";
import { ZstdFrames } from "../zstd-frames.ts";
import { MetaMasterError, messageOf } from "../errors.ts";
import { errnoOf } from "./node-file-errors.ts";

/**
 * Frames up to this size are decompressed in the main thread, which takes 0.05 ms instead of 0.3 ms
 * (Node 24, 2 cores). A restore reads many of them.
 */
const SYNC_BYTES_MAX = 16 * 1024;

/**
 * Each output chunk is a round trip to the thread pool, and all of them are copied together in the
 * end. With the default of 16 KiB an entry's body needs 512 of them. This chunk holds a whole body,
 * and memory that is not written to costs nothing.
 */
const CHUNK_BYTES_MAX = 9 * 1024 * 1024;

/**
 * Smaller inputs are stored as they are: compressing them takes 0.05 ms while a writer waits, and a
 * store charges by the request.
 */
const COMPRESSED_BYTES_MIN = 4 * 1024;

/** The largest window that a frame can make us allocate: 2^27 bytes, zstd's own default limit. */
const WINDOW_LOG_MAX = 27;

/**
 * Compression takes about as much processor time as all other steps of shipping WAL together. If it
 * saves less than this share, the next inputs are stored as they are, and then one is tried again.
 */
const MIN_SAVING = 0.2;
const STORED_IN_A_ROW = 7;

/** A little more than zstd's worst case (ZSTD_COMPRESSBOUND), so that the chunk is never full. */
function compressedBytesMax(bytes: number): number {
  return Math.min(CHUNK_BYTES_MAX, bytes + (bytes >>> 7) + 1024);
}

interface ZstdConfig {
  /** zstd's level, 1..19. */
  readonly level: number;
}

/** zstd of node:zlib. Large inputs run in the thread pool. */
export class ZstdCompression implements Compression {
  readonly #options: ZstdOptions;
  readonly #frames: ZstdFrames;
  /** So many inputs are stored before the next one is compressed. */
  #toStore = 0;

  constructor(config: ZstdConfig = { level: 1 }) {
    this.#options = {
      params: {
        [constants.ZSTD_c_compressionLevel]: config.level,
        [constants.ZSTD_c_checksumFlag]: 1,
      },
    };
    this.#frames = new ZstdFrames(this.#options);
  }

  async compress(bytes: Uint8Array): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      zstdCompress(
        bytes,
        { ...this.#options, chunkSize: compressedBytesMax(bytes.length) },
        (error, result) => (error === null ? resolve(result) : reject(error)),
      );
    });
  }

  async compressInto(parts: readonly Uint8Array[], target: Uint8Array): Promise<number> {
    const bytes = parts.reduce((sum, { length }) => sum + length, 0);
    if (bytes < COMPRESSED_BYTES_MIN) return storeFrame(parts, target);
    if (this.#toStore > 0) {
      this.#toStore--;
      return storeFrame(parts, target);
    }
    const length = await this.#frames.compress(parts, target);
    if (length > bytes * (1 - MIN_SAVING)) this.#toStore = STORED_IN_A_ROW;
    return length;
  }

  async decompress(bytes: Uint8Array, maxBytes: number): Promise<Uint8Array> {
    // To start zstd takes longer than all other work on a small entry.
    const stored = storedBlock(bytes);
    if (stored !== undefined && stored.length <= maxBytes) return Buffer.from(stored);
    let result: Decompressed;
    try {
      result = await decompressWithInfo(bytes, maxBytes);
    } catch (error) {
      throw corrupt(explain(error, maxBytes), bytes.length, error);
    }
    if (result.buffer.length > maxBytes)
      throw corrupt(`it expands to more than ${maxBytes} bytes`, bytes.length);
    // node:zlib ignores bytes after the first frame.
    const read = result.engine.bytesWritten;
    if (read !== bytes.length)
      throw corrupt(`${bytes.length - read} bytes follow the frame`, bytes.length);
    return result.buffer;
  }
}

/** The result of node:zlib with `info: true`, which Node's types don't know. */
interface Decompressed {
  readonly buffer: Buffer;
  readonly engine: { readonly bytesWritten: number };
}

function isDecompressed(result: object): result is Decompressed {
  return "buffer" in result && Buffer.isBuffer(result.buffer) && "engine" in result;
}

async function decompressWithInfo(bytes: Uint8Array, maxBytes: number): Promise<Decompressed> {
  const withInfo = {
    // zlib refuses a limit of 0.
    maxOutputLength: Math.max(1, maxBytes),
    params: { [constants.ZSTD_d_windowLogMax]: WINDOW_LOG_MAX },
    info: true,
  };
  // zlib refuses chunks below 64.
  const chunkSize = Math.max(64, Math.min(CHUNK_BYTES_MAX, maxBytes + 1));
  const result: object =
    bytes.length <= SYNC_BYTES_MAX
      ? zstdDecompressSync(bytes, withInfo)
      : await new Promise((resolve, reject) => {
          zstdDecompress(bytes, { ...withInfo, chunkSize }, (error, output) =>
            error === null ? resolve(output) : reject(error),
          );
        });
  if (!isDecompressed(result))
    throw new TypeError("this version of Node does not report how many bytes zstd read");
  return result;
}

function explain(error: unknown, maxBytes: number): string {
  return errnoOf(error) === "ERR_BUFFER_TOO_LARGE"
    ? `it expands to more than ${maxBytes} bytes`
    : messageOf(error).toLowerCase();
}

function corrupt(why: string, size: number, cause?: unknown): MetaMasterError {
  return new MetaMasterError(
    "CompressionCorrupt",
    `A zstd frame of ${size} bytes can't be decompressed: ${why}.`,
    { cause, details: { size } },
  );
}
