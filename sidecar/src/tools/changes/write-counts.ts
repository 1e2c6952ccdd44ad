import { withDeadline } from "../../base/concurrency/deadline.ts";
import type { Clock } from "../../base/clock.ts";
import { hasCode, messageOf } from "../../base/errors.ts";
import type { Position } from "../../log/format/entry.ts";
import { undoIn } from "../../log/format/undos.ts";
import type { Change } from "./change.ts";
import { cursorOf } from "./change-cursor.ts";
import type { ChangesDeps, ChangeStart } from "./change-start.ts";
import { readChanges } from "./read-changes.ts";

export interface WriteCounts {
  /** The number of puts and merges. */
  puts: number;
  deletes: number;
  /** Range deletions and dropped column families. Each may delete any number of rows. */
  ranges: number;
  gaps: number;
}

/** Returns new counters that are all 0. */
export function noWrites(): WriteCounts {
  return { puts: 0, deletes: 0, ranges: 0, gaps: 0 };
}

/**
 * Increments the counter in `counts` for a write or a gap, and returns true. Returns false for log
 * data, a `resolved`, and a `trimmed` or `compacted` gap. Both the web page and the plan of an undo
 * count with this function.
 */
export function countChange(counts: WriteCounts, change: Change): boolean {
  const { op } = change;
  if (op === "logData" || op === "resolved") return false;
  // A `trimmed` gap only marks where the count begins. A `compacted` gap is no write of the master,
  // and some masters cause one with every compaction.
  if (op === "gap" && (change.reason === "trimmed" || change.reason === "compacted")) return false;
  counts[COUNTERS[op]]++;
  return true;
}

const COUNTERS = {
  put: "puts",
  merge: "puts",
  delete: "deletes",
  deleteRange: "ranges",
  dropColumnFamily: "ranges",
  gap: "gaps",
} as const;

/** The writes after the target of an undo. */
export interface LaterWrites extends WriteCounts {
  /** The log doesn't have the target, so the count begins with its oldest write. */
  isLate: boolean;
  /** Some of the counted writes are undone already. */
  hasUndo: boolean;
  /** Set if counting stopped early. Without `error`, it ran out of time. */
  stopped?: { readonly error?: string };
}

export interface CountDeps {
  readonly clock: Clock;
  /** Creates the readers for one pass over the log. */
  readonly open: () => ChangesDeps;
}

/**
 * Reads the log and counts the writes after `range.after`, up to `throughSlot`. If that position is
 * trimmed or belongs to another log, it counts from the oldest write and sets `isLate`.
 *
 * After `msMax` or an error it returns the partial count with `stopped`. It rejects only if
 * `signal` aborts, because a failed count must not prevent an undo.
 */
export async function countLaterWrites(
  { clock, open }: CountDeps,
  range: { readonly after: Position; readonly throughSlot: number; readonly msMax: number },
  signal: AbortSignal,
): Promise<LaterWrites> {
  const writes: LaterWrites = { ...noWrites(), isLate: false, hasUndo: false };
  const until = { kind: "slot", slot: range.throughSlot } as const;
  let hasStarted = false;
  const count = async (start: ChangeStart, inner: AbortSignal): Promise<void> => {
    const observer = {
      started: () => {
        hasStarted = true;
      },
      read: (entry: Parameters<typeof undoIn>[0]) => {
        writes.hasUndo ||= hasStarted && undoIn(entry) !== undefined;
      },
      caughtUp: () => undefined,
    };
    for await (const batch of readChanges(open(), { start, until, observer }, inner)) {
      for (const change of batch) countChange(writes, change);
    }
  };

  const late = new Error("The time for the count is over.");
  try {
    await withDeadline({ clock, signal, ms: range.msMax, timeoutError: () => late }, (inner) =>
      count({ kind: "cursor", cursor: cursorOf(range.after) }, inner).catch((error: unknown) => {
        if (hasStarted || !hasCode(error, "CursorInvalid", "TargetTooOld")) throw error;
        writes.isLate = true;
        return count({ kind: "oldest" }, inner);
      }),
    );
    return writes;
  } catch (error) {
    signal.throwIfAborted();
    return { ...writes, stopped: error === late ? {} : { error: messageOf(error) } };
  }
}
