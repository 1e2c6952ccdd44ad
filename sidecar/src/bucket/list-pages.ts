import type { Bucket, ListedObject } from "./bucket.ts";

/**
 * Lists all objects with a prefix, in byte order. Requests a page only when the caller needs it.
 * The caller may delete objects between two pages.
 */
export async function* pagesOf(
  bucket: Bucket,
  prefix: string,
  signal: AbortSignal,
  from?: string,
): AsyncGenerator<readonly ListedObject[]> {
  for (let startAfter = from; ;) {
    const { objects, more } = await bucket.list(prefix, { startAfter, signal });
    if (objects.length > 0) yield objects;
    startAfter = objects.at(-1)?.key;
    if (!more || startAfter === undefined) return;
  }
}
