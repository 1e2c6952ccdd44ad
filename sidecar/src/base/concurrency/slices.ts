import { setImmediate } from "node:timers/promises";

/** The items in one slice. Work on this many files takes a few milliseconds. */
const SLICE_ITEMS = 1000;

/**
 * Splits synchronous work on many items into slices, so that it doesn't block the process. The
 * event loop runs between two slices, because a primary that sends no ping for 2/3 of
 * `failover.detection` loses its leadership. A single slice needs no turn of the event loop, so the
 * simulator's order of events stays fixed.
 */
export async function inSlices<T>(
  items: readonly T[],
  work: (slice: readonly T[]) => void,
): Promise<void> {
  for (let start = 0; start < items.length; start += SLICE_ITEMS) {
    if (start > 0) await setImmediate();
    work(items.slice(start, start + SLICE_ITEMS));
  }
}
