import type { Change } from "./change.ts";

/** The changes of one interval of time. */
export interface IntervalSummary {
  /** The start of the interval in ms since 1970, which is a multiple of its length. */
  readonly wallTimeMs: number;
  /** The first and the last slot with changes. */
  readonly firstSlot: number;
  readonly lastSlot: number;
  /** The epoch and the cursor of `lastSlot`. */
  readonly epoch: number;
  readonly cursor: string;
  /** The number of puts and merges. */
  readonly puts: number;
  /** The number of deletes. A deleted range or a dropped column family counts as one. */
  readonly deletes: number;
  readonly gaps: number;
}

const counters = {
  put: "puts",
  merge: "puts",
  delete: "deletes",
  deleteRange: "deletes",
  dropColumnFamily: "deletes",
  gap: "gaps",
} as const;

/**
 * Counts the changes from `readChanges` per interval of time, and yields a summary for each
 * interval that has any. If a primary's clock was behind, its slots count for the current interval,
 * so that both intervals and slots ascend.
 */
export async function* summarizeChanges(
  batches: AsyncIterable<readonly Change[]>,
  intervalMs: number,
): AsyncGenerator<IntervalSummary, void, void> {
  let open: IntervalSummary | undefined;
  let startMs = -Infinity;
  let slot = { puts: 0, deletes: 0, gaps: 0 };
  for await (const batch of batches) {
    for (const change of batch) {
      if (change.op === "logData") continue;
      if (change.op !== "resolved") {
        slot[counters[change.op]]++;
        continue;
      }

      const ownStartMs = change.wallTimeMs - (change.wallTimeMs % intervalMs);
      if (open !== undefined && ownStartMs > open.wallTimeMs) {
        yield open;
        open = undefined;
        startMs = ownStartMs;
      }

      if (slot.puts + slot.deletes + slot.gaps === 0) continue;
      startMs = Math.max(startMs, ownStartMs);
      open = {
        wallTimeMs: startMs,
        firstSlot: open?.firstSlot ?? change.slot,
        lastSlot: change.slot,
        epoch: change.epoch,
        cursor: change.cursor,
        puts: (open?.puts ?? 0) + slot.puts,
        deletes: (open?.deletes ?? 0) + slot.deletes,
        gaps: (open?.gaps ?? 0) + slot.gaps,
      };
      slot = { puts: 0, deletes: 0, gaps: 0 };
    }
  }
  if (open !== undefined) yield open;
}
