import { promisify } from "node:util";
import { constants, zstdCompress, zstdDecompress, type ZstdOptions } from "node:zlib";
import type { Compression } from "../compression.ts";
import { frameLength, storedBlock, storeFrame } from "../stored-frame.ts";
import { MetaMasterError, messageOf } from "../errors.ts";
import { freeMemory } from "./free-memory.ts";
import { errnoOf } from "./node-file-errors.ts";

const compressFrame = promisify(zstdCompress);
const decompressFrame = promisify(zstdDecompress);

/**
 * The largest output chunk, which holds the whole body of a log entry. Each chunk is a round trip
 * to the thread pool, and all are copied together in the end. With the default of 16 KiB a body
 * would need 512 of them. Memory that is not written to costs nothing.
 */
const CHUNK_BYTES_MAX = 9 * 1024 * 1024;

/**
 * Smaller inputs are stored as they are: compressing them takes 0.2 ms while a writer waits, and a
 * store charges by the request.
 */
const COMPRESSED_BYTES_MIN = 4 * 1024;

/** The largest window that a frame can make us allocate: 2^27 bytes, zstd's own default limit. */
const WINDOW_LOG_MAX = 27;

/**
 * The share of the bytes that compression must save. If it saves less, the next `STORED_IN_A_ROW`
 * inputs stay uncompressed, because compression takes about as much CPU time as all other steps of
 * shipping WAL together.
 */
const MIN_SAVING = 0.2;
const STORED_IN_A_ROW = 7;

/**
 * Returns the size of the output chunk for compressing `bytes` bytes, at most `CHUNK_BYTES_MAX`. It
 * is a little more than zstd's worst case (ZSTD_COMPRESSBOUND), so that one chunk is enough.
 */
function compressedBytesMax(bytes: number): number {
  return Math.min(CHUNK_BYTES_MAX, bytes + (bytes >>> 7) + 1024);
}

interface ZstdConfig {
  /** zstd's level, 1..19. */
  readonly level: number;
}

/** Implements `Compression` with node:zlib, in the thread pool. */
export class ZstdCompression implements Compression {
  readonly #options: ZstdOptions;
  /** How many more inputs stay uncompressed before compression is tried again. */
  #toStore = 0;

  constructor(config: ZstdConfig = { level: 1 }) {
    this.#options = {
      params: {
        [constants.ZSTD_c_compressionLevel]: config.level,
        [constants.ZSTD_c_checksumFlag]: 1,
      },
    };
  }

  /** Returns `bytes` as one zstd frame in a new buffer. */
  async compress(bytes: Uint8Array): Promise<Uint8Array> {
    const chunkSize = compressedBytesMax(bytes.length);
    return await compressFrame(bytes, { ...this.#options, chunkSize });
  }

  /**
   * Writes `parts` as one zstd frame to the start of `target`, and returns the frame's length.
   * Small inputs stay uncompressed in their frame, and so do the next few after an input that
   * compressed poorly. Throws a RangeError if the frame doesn't fit.
   */
  async compressInto(parts: readonly Uint8Array[], target: Uint8Array): Promise<number> {
    const bytes = parts.reduce((sum, { length }) => sum + length, 0);
    if (bytes < COMPRESSED_BYTES_MIN) return storeFrame(parts, target);
    if (this.#toStore > 0) {
      this.#toStore--;
      return storeFrame(parts, target);
    }

    const whole = Buffer.concat(parts);
    const frame = await this.compress(whole);
    const { length } = frame;
    target.set(frame);
    freeMemory(whole);
    freeMemory(frame);

    if (length > bytes * (1 - MIN_SAVING)) this.#toStore = STORED_IN_A_ROW;
    return length;
  }

  /**
   * Returns the content of one zstd frame in a new buffer. Throws `CompressionCorrupt` if the frame
   * is damaged, is followed by other bytes, or expands to more than `maxBytes`.
   */
  async decompress(bytes: Uint8Array, maxBytes: number): Promise<Uint8Array> {
    // Bypass zstd if possible. A call takes 0.12 ms of CPU time, so a member that catches up on
    // 100,000 small entries would need 15 s instead of 3 s.
    const stored = storedBlock(bytes);
    if (stored !== undefined && stored.length <= maxBytes) return Buffer.from(stored);

    // Some versions of node:zlib ignore the bytes after a frame, and others read further frames.
    const length = frameLength(bytes);
    if (length === undefined) throw corrupt("it is not a complete frame", bytes.length);
    if (length < bytes.length) {
      throw corrupt(`${bytes.length - length} bytes follow the frame`, bytes.length);
    }

    let content: Buffer;
    try {
      content = await decompressFrame(bytes, {
        // zlib refuses a limit of 0, and chunks below 64 bytes.
        maxOutputLength: Math.max(1, maxBytes),
        chunkSize: Math.max(64, Math.min(CHUNK_BYTES_MAX, maxBytes + 1)),
        params: { [constants.ZSTD_d_windowLogMax]: WINDOW_LOG_MAX },
      });
    } catch (error) {
      throw corrupt(explain(error, maxBytes), bytes.length, error);
    }

    if (content.length > maxBytes) {
      throw corrupt(`it expands to more than ${maxBytes} bytes`, bytes.length);
    }
    return content;
  }
}

/** Returns why zlib could not decompress a frame, as a phrase for an error message. */
function explain(error: unknown, maxBytes: number): string {
  return errnoOf(error) === "ERR_BUFFER_TOO_LARGE"
    ? `it expands to more than ${maxBytes} bytes`
    : messageOf(error).toLowerCase();
}

/** Builds the `CompressionCorrupt` error for a frame of `size` bytes. */
function corrupt(why: string, size: number, cause?: unknown): MetaMasterError {
  return new MetaMasterError(
    "CompressionCorrupt",
    `A zstd frame of ${size} bytes can't be decompressed: ${why}.`,
    { cause, details: { size } },
  );
}
