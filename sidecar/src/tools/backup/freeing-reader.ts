import { freeMemory } from "../../base/system/free-memory.ts";
import type { ReadEntry } from "../../log/format/entry.ts";
import type { LogReader } from "../../log/log-types.ts";

/**
 * Frees the WAL bytes of an entry when the next one is read, instead of leaving hundreds of
 * megabytes to the garbage collector. Only for a replay that doesn't use them again: one without a
 * sink, or one that ends at its first image.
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
      // All operations share one buffer, and the image keeps the bytes of these two.
      if (!operations.some(({ type }) => type === "write" || type === "patch"))
        for (const each of operations) if (each.type === "append") freeMemory(each.bytes);
      return (last = await reader.next(position, signal));
    },
  };
}
