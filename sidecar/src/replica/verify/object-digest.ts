import { createHash } from "node:crypto";
import { freeMemory } from "../../base/system/free-memory.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import type { Digest } from "../../log/format/entry.ts";

/**
 * The sha256 of an object, read in ranges one after another. Undefined if it is missing or shorter.
 */
export async function digestOfObject(
  bucket: Bucket,
  key: string,
  size: number,
  rangeBytes: number,
  signal: AbortSignal,
  onBytes: (bytes: number) => void,
): Promise<Digest | undefined> {
  const hash = createHash("sha256");
  for (let offset = 0; offset < size;) {
    const length = Math.min(rangeBytes, size - offset);
    const bytes = await bucket.get(key, { signal, maxBytes: length, range: { offset, length } });
    if (bytes === undefined || bytes.length !== length) return undefined;
    hash.update(bytes);
    freeMemory(bytes);
    offset += length;
    onBytes(length);
  }
  return hash.digest("hex");
}
