import type { ByteSource } from "./bucket.ts";
import { MetaMasterError } from "../base/errors.ts";
import { freeMemory } from "../base/system/free-memory.ts";

/**
 * Wraps bytes in memory as the source of an upload. They are not copied, so they must not change
 * during the upload.
 */
export function bytesSource(bytes: Uint8Array): ByteSource {
  return {
    size: bytes.length,
    read: async (offset, length) => bytes.subarray(offset, offset + length),
  };
}

/**
 * Reads a range of an upload's source. Throws `SourceChanged` if the source returns a different
 * number of bytes, because a file that shrank must not be uploaded.
 */
export async function readExactly(
  source: ByteSource,
  offset: number,
  length: number,
  buffer?: Uint8Array,
): Promise<Uint8Array> {
  const bytes = await source.read(offset, length, buffer);
  if (bytes.length !== length) {
    throw new MetaMasterError(
      "SourceChanged",
      `The source of an upload changed: it returned ${bytes.length} instead of ${length} bytes at offset ${offset} of ${source.size}.`,
      { details: { offset, length, size: source.size, got: bytes.length } },
    );
  }
  return bytes;
}

/** One part of an upload, read into memory. */
export interface Part {
  readonly bytes: Uint8Array;
  /** Frees the memory. Call it only if no request can still be reading the bytes. */
  readonly free: () => void;
}

/**
 * Reads a range of an upload's source, and returns the bytes with a function that frees their
 * memory. Throws `SourceChanged` if the source returns a different number of bytes.
 */
export async function readPart(source: ByteSource, offset: number, length: number): Promise<Part> {
  const buffer = new Uint8Array(length);
  const bytes = await readExactly(source, offset, length, buffer);
  // Free `buffer` and not `bytes`, because a source in memory returns its own bytes.
  return { bytes, free: () => freeMemory(buffer) };
}
