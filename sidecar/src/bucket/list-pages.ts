import type { Bucket, ListedObject } from "./bucket.ts";

/**
 * Yields the objects with a prefix page by page, in byte order, starting after the key `from` if it
 * is given. A page is requested only when the caller needs it, and the caller may delete objects
 * between two pages.
 */
export async function* listPages(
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
