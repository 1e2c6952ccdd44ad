import type { ByteSource } from "./bucket.ts";
import { MetaMasterError } from "../base/errors.ts";
import { freeMemory } from "../base/system/free-memory.ts";

/**
 * Makes bytes in memory the source of an upload. `read` returns views, so the bytes must not change
 * during a put.
 */
export function bytesSource(bytes: Uint8Array): ByteSource {
  return {
    size: bytes.length,
    read: async (offset, length) => bytes.subarray(offset, offset + length),
  };
}

/**
 * Reads a range of an upload's source. Throws if the source returns a different number of bytes: a
 * file that shrank must not be uploaded.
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

export interface Part {
  readonly bytes: Uint8Array;
  /** Frees the memory. Call it only if no request can still be reading the bytes. */
  readonly free: () => void;
}

/** Reads a part for an upload. Throws like `readExactly`. */
export async function readPart(source: ByteSource, offset: number, length: number): Promise<Part> {
  const buffer = new Uint8Array(length);
  const bytes = await readExactly(source, offset, length, buffer);
  // A source in memory returns its own bytes, which must stay.
  return { bytes, free: () => freeMemory(buffer) };
}
