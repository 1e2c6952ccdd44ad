/** The largest block that zstd's format (RFC 8878) and our window size allow. */
const BLOCK_BYTES = 128 * 1024;
const MAGIC = 0xfd2fb528;
/** No content size, no checksum, no dictionary; a window of 128 KiB. */
const FRAME_HEADER = [0x00, 0x38] as const;
const HEADER_BYTES = 4 + FRAME_HEADER.length;
const BLOCK_HEADER_BYTES = 3;

/**
 * Writes all `parts`, uncompressed, as one zstd frame to the start of `target`, and returns the
 * frame's length. Every zstd decoder can read it, provided that `parts` have at least one byte.
 * Throws a RangeError if it doesn't fit.
 */
export function storeFrame(parts: readonly Uint8Array[], target: Uint8Array): number {
  const bytes = parts.reduce((sum, { length }) => sum + length, 0);
  const length = HEADER_BYTES + Math.ceil(bytes / BLOCK_BYTES) * BLOCK_HEADER_BYTES + bytes;
  if (length > target.length) throw new RangeError(`a frame of more than ${target.length} bytes`);

  const frame = Buffer.from(target.buffer, target.byteOffset, length);
  frame.writeUInt32LE(MAGIC, 0);
  frame.set(FRAME_HEADER, 4);

  let at = HEADER_BYTES;
  let left = bytes;
  /** Bytes that still fit into the current block. */
  let room = 0;
  for (const part of parts) {
    for (let from = 0; from < part.length;) {
      if (room === 0) {
        room = Math.min(BLOCK_BYTES, left);
        // In the block header, bit 0 marks the last block, bits 1 and 2 are the type (0 for raw),
        // and the other bits are the size.
        frame.writeUIntLE(room * 8 + (room === left ? 1 : 0), at, BLOCK_HEADER_BYTES);
        at += BLOCK_HEADER_BYTES;
      }
      const content = part.subarray(from, from + room);
      frame.set(content, at);
      at += content.length;
      from += content.length;
      room -= content.length;
      left -= content.length;
    }
  }
  return length;
}

/**
 * Returns a view of the content of a zstd frame that `storeFrame` wrote as a single uncompressed
 * block. Undefined for any other frame.
 */
export function storedBlock(bytes: Uint8Array): Uint8Array | undefined {
  const start = HEADER_BYTES + BLOCK_HEADER_BYTES;
  const size = bytes.length - start;
  if (size <= 0 || size > BLOCK_BYTES) return undefined;

  const frame = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  const isStored =
    frame.readUInt32LE(0) === MAGIC &&
    FRAME_HEADER.every((byte, index) => frame[4 + index] === byte) &&
    frame.readUIntLE(HEADER_BYTES, BLOCK_HEADER_BYTES) === size * 8 + 1;
  return isStored ? frame.subarray(start) : undefined;
}

/**
 * Returns the length of the zstd frame at the start of `bytes`, from the headers of the frame and
 * its blocks (RFC 8878, 3.1.1). Undefined if `bytes` don't begin with a complete frame.
 */
export function frameLength(bytes: Uint8Array): number | undefined {
  const frame = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  if (frame.length < HEADER_BYTES || frame.readUInt32LE(0) !== MAGIC) return undefined;

  const descriptor = frame.readUInt8(4);
  const isSingleSegment = (descriptor & 0b10_0000) !== 0;
  const windowBytes = isSingleSegment ? 0 : 1;
  const dictionaryBytes = [0, 1, 2, 4][descriptor & 0b11]!;
  const contentSizeBytes = [isSingleSegment ? 1 : 0, 2, 4, 8][descriptor >>> 6]!;
  const checksumBytes = (descriptor & 0b100) === 0 ? 0 : 4;

  let at = 5 + windowBytes + dictionaryBytes + contentSizeBytes;
  for (let isLast = false; !isLast;) {
    if (at + BLOCK_HEADER_BYTES > frame.length) return undefined;
    const header = frame.readUIntLE(at, BLOCK_HEADER_BYTES);
    isLast = (header & 1) === 1;
    // A run-length block stores one byte, and its size says how often that byte is repeated.
    const isRunLength = ((header >>> 1) & 0b11) === 1;
    at += BLOCK_HEADER_BYTES + (isRunLength ? 1 : header >>> 3);
  }

  const length = at + checksumBytes;
  return length <= frame.length ? length : undefined;
}
