import { createHash } from "node:crypto";
import type { MetaMasterError } from "../../base/errors.ts";
import { freeMemory } from "../../base/system/free-memory.ts";
import type { Bucket, ListedObject } from "../../bucket/bucket.ts";
import type { Digest, StoredPart } from "../../log/format/entry.ts";
import { isUnusableObject } from "../../log/strays.ts";
import { fetchDefaults } from "../disk/table-fetch.ts";

/** Why an object is not the one that an entry, a snapshot or a backup refers to. */
export type ObjectFault = {
  /** Completes "the object ...". */
  readonly text: string;
} & (
  | { readonly code: "ObjectMissing" | "ObjectSize" | "ObjectArchived" | "ObjectCorrupt" }
  | { readonly code: "ObjectUnreadable"; readonly error: MetaMasterError }
);

export interface ContentOptions {
  /** The size of one request. */
  readonly rangeBytes?: number;
  /**
   * Called with the size of each range that was read. A second read of the object is not reported.
   */
  readonly onBytes?: (bytes: number) => void;
}

/**
 * Returns a fault if the listing shows that an object is missing, has the wrong size or is
 * archived. Makes no request.
 */
export function listedFault(
  { size }: StoredPart,
  found: ListedObject | undefined,
): ObjectFault | undefined {
  if (found === undefined) return { code: "ObjectMissing", text: "is missing" };
  if (found.size !== size) {
    return { code: "ObjectSize", text: `has ${found.size} bytes instead of ${size}` };
  }
  if (found.isArchived !== true) return undefined;
  return { code: "ObjectArchived", text: "was archived by a lifecycle rule" };
}

/**
 * Downloads an object, and returns a fault if it is missing, unreadable or has the wrong SHA-256.
 * After a wrong digest it reads once more, because a bit may also flip in transit. Throws the
 * errors that concern the whole bucket.
 */
export async function contentFault(
  bucket: Bucket,
  part: StoredPart,
  signal: AbortSignal,
  { rangeBytes = fetchDefaults.rangeBytes, onBytes }: ContentOptions = {},
): Promise<ObjectFault | undefined> {
  try {
    for (const count of [onBytes, undefined]) {
      const found = await digestOfObject(bucket, part, rangeBytes, signal, count);
      if (found === part.sha256) return undefined;
      if (found === undefined) return { code: "ObjectMissing", text: "is missing or too short" };
    }
    return { code: "ObjectCorrupt", text: "has the wrong sha256" };
  } catch (error) {
    if (!isUnusableObject(error)) throw error;
    return { code: "ObjectUnreadable", text: `can't be read (${error.code})`, error };
  }
}

/**
 * Downloads the first `size` bytes of an object, one range after another, and returns their
 * SHA-256. Returns undefined if the object is missing or shorter.
 */
async function digestOfObject(
  bucket: Bucket,
  { key, size }: StoredPart,
  rangeBytes: number,
  signal: AbortSignal,
  onBytes: ContentOptions["onBytes"],
): Promise<Digest | undefined> {
  const hash = createHash("sha256");
  for (let offset = 0; offset < size;) {
    const length = Math.min(rangeBytes, size - offset);
    const bytes = await bucket.get(key, { signal, maxBytes: length, range: { offset, length } });
    if (bytes === undefined || bytes.length !== length) return undefined;
    hash.update(bytes);
    freeMemory(bytes);
    offset += length;
    onBytes?.(length);
  }
  return hash.digest("hex");
}
