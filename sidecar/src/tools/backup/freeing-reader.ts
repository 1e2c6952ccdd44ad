import { freeMemory } from "../../base/system/free-memory.ts";
import type { ReadEntry } from "../../log/format/entry.ts";
import type { LogReader } from "../../log/log-types.ts";

/**
 * Wraps a log reader so that `next` frees the WAL bytes of the entry that it returned before,
 * instead of leaving hundreds of megabytes to the garbage collector. An entry with a `write` or
 * `patch` operation is not freed. Use it only for a replay that doesn't need those bytes again: one
 * without a sink, or one whose target is the file set that it starts from.
 */
export function freeingReader(reader: LogReader): LogReader {
  let last: ReadEntry | undefined;
  return {
    cluster: reader.cluster,
    read: (slot, signal) => reader.read(slot, signal),
    findGap: (slot, signal) => reader.findGap(slot, signal),
    next: async (position, signal) => {
      const operations = last?.operations ?? [];
      last = undefined;
      // All operations of an entry share one buffer, and the file set keeps using the bytes of
      // `write` and `patch`.
      if (!operations.some(({ type }) => type === "write" || type === "patch")) {
        for (const each of operations) if (each.type === "append") freeMemory(each.bytes);
      }

      last = await reader.next(position, signal);
      return last;
    },
  };
}
