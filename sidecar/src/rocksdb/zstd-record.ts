import { zstdDecompressSync } from "node:zlib";
import { MetaMasterError, messageOf } from "../base/errors.ts";
import { errnoOf } from "../base/system/node-file-errors.ts";
import { readUint32 } from "./byte-reader.ts";

/** The largest zstd block, compressed and decompressed. */
const BLOCK_BYTES_MAX = 128 * 1024;
const FRAME_HEADER_BYTES_MAX = 18;
const MAGIC = 0xfd2fb528;

/** This many bytes always contain the first block of a frame. */
const FIRST_BLOCK_BYTES_MAX = FRAME_HEADER_BYTES_MAX + 3 + BLOCK_BYTES_MAX;
/** The largest frame that is decompressed completely. Of a larger one we read the first block. */
export const WHOLE_FRAME_BYTES_MAX = 4 * 1024 * 1024;
/** The most bytes that a frame is decompressed to. Of a larger record we read the first block. */
const WHOLE_RECORD_BYTES_MAX = 16 * 1024 * 1024;

/** A decompressed WAL record, or the beginning of one. */
export interface RecordStart {
  readonly bytes: Uint8Array;
  /** True if `bytes` is the whole record. */
  readonly whole: boolean;
}

/**
 * Decompresses a WAL record, or only its first block if the record is large. Returns undefined if
 * that fails. Damage can go unnoticed, because zstd's checksum is not checked when only one block
 * is read. `frame` has all bytes of the frame if `complete`, and otherwise the first
 * `WHOLE_FRAME_BYTES_MAX`.
 */
export function startOfRecord(frame: Uint8Array, complete: boolean): RecordStart | undefined {
  const first = firstBlockOfFrame(frame.subarray(0, FIRST_BLOCK_BYTES_MAX));
  if (first === undefined || first.whole || !complete) return first;
  try {
    return {
      bytes: zstdDecompressSync(frame, { maxOutputLength: WHOLE_RECORD_BYTES_MAX }),
      whole: true,
    };
  } catch (error) {
    return errnoOf(error) === "ERR_BUFFER_TOO_LARGE" ? first : undefined;
  }
}

const maxOutput = { maxOutputLength: BLOCK_BYTES_MAX };

/**
 * Decompresses the first block of a zstd frame (RFC 8878, 3.1.1), which contains the header of the
 * batch. So a record of any size needs at most 128 KiB of memory. Returns undefined if the frame is
 * damaged or needs a dictionary.
 */
function firstBlockOfFrame(frame: Uint8Array): RecordStart | undefined {
  if (!isFrame(frame)) return undefined;

  const descriptor = frame[4]!;
  const single = (descriptor >>> 5) & 1;
  if ((descriptor & 0b1011) !== 0) return undefined; // a dictionary, or the reserved bit
  const contentSizeBytes = [single, 2, 4, 8][descriptor >>> 6]!;
  const block = 5 + (1 - single) + contentSizeBytes;
  if (frame.length < block + 3) return undefined;

  const header = frame[block]! | (frame[block + 1]! << 8) | (frame[block + 2]! << 16);
  const size = header >>> 3;
  if (size > BLOCK_BYTES_MAX) return undefined;
  const body = frame.subarray(block + 3, block + 3 + size);
  const bytes = contentOfBlock(header, size, body);
  return bytes === undefined ? undefined : { bytes, whole: (header & 1) === 1 };
}

/**
 * Decodes a zstd block of type raw (0), run-length (1) or compressed (2). Undefined if it is
 * damaged.
 */
function contentOfBlock(header: number, size: number, body: Uint8Array): Uint8Array | undefined {
  switch ((header >>> 1) & 3) {
    case 0:
      return body.length === size ? body : undefined;
    case 1:
      return body.length === 0 && size > 0 ? undefined : new Uint8Array(size).fill(body[0] ?? 0);
    case 2:
      return body.length === size ? decompressBlock(body) : undefined;
    default:
      return undefined;
  }
}

/**
 * Decompresses a single zstd block, or returns undefined if it is damaged. For that it wraps the
 * block in a new frame with a window of 128 KiB, no checksum and no content size.
 */
function decompressBlock(body: Uint8Array): Uint8Array | undefined {
  const header = (body.length << 3) | (2 << 1) | 1;
  const start = [
    0x28,
    0xb5,
    0x2f,
    0xfd,
    0,
    7 << 3,
    header & 0xff,
    (header >>> 8) & 0xff,
    header >>> 16,
  ];
  try {
    return zstdDecompressSync(Buffer.concat([Uint8Array.from(start), body]), maxOutput);
  } catch {
    return undefined; // The caller reports the damage.
  }
}

/** Whether `bytes` begin like a zstd frame, with its magic number. */
export function isFrame(bytes: Uint8Array): boolean {
  return bytes.length >= 6 && readUint32(bytes, 0) === MAGIC;
}

/**
 * Decompresses a whole WAL record. Throws `WalRecordCorrupt` if the frame is damaged or expands to
 * more than `bytesMax`.
 */
export function decompressRecord(frame: Uint8Array, bytesMax: number): Uint8Array {
  try {
    return zstdDecompressSync(frame, { maxOutputLength: bytesMax });
  } catch (error) {
    throw new MetaMasterError(
      "WalRecordCorrupt",
      `a compressed WAL record can't be decompressed: ${messageOf(error)}`,
      {
        cause: error,
      },
    );
  }
}
