import { runTask, type Task, type TaskDeps } from "../base/concurrency/run-task.ts";
import type { Bucket, ListedObject } from "../bucket/bucket.ts";
import { bytesSource } from "../bucket/byte-source.ts";
import { END_HINT_KEY, logKey } from "./format/entry.ts";
import type { LogWriter } from "./log-types.ts";
import { isUnusableObject } from "./strays.ts";

// An empty slot may be the end of the log, or a gap with entries after it. A listing can't always
// tell, because a store may list new entries late. Nor can reading the next slots, because a gap
// can have any length. So the primary stores a recent slot in the object `end-hint`. The hint only
// says where to look for entries, and is never evidence itself.

/** The primary keeps the hint less than this many slots before the end of the log. */
export const HINT_SLOTS = 16;
/**
 * How often the hint is checked per lease. A standby waits a whole lease, which leaves the primary
 * time to append an entry and then check the hint.
 */
const CHECKS_PER_LEASE = 4;
const HINT_BYTES_MAX = 64;

export interface EndHintDeps extends TaskDeps {
  readonly bucket: Bucket;
  readonly writer: Pick<LogWriter, "position">;
}

/**
 * Keeps the object `end-hint` close to the end of the log until `signal` aborts. The primary runs
 * this task. It sends no requests while the log doesn't grow.
 */
export function keepEndHint(
  leaseMs: number,
  deps: EndHintDeps,
  signal: AbortSignal,
): Promise<void> {
  let checkedSlot = -1;
  const task: Task = {
    source: "Verification",
    name: `update ${END_HINT_KEY}`,
    work: async () => {
      const { slot } = deps.writer.position;
      if (slot !== checkedSlot) await updateEndHint(deps.bucket, slot, signal);
      checkedSlot = slot;
    },
    pause: leaseMs / CHECKS_PER_LEASE,
    stalledMs: Infinity,
  };
  return runTask(task, deps, signal);
}

/**
 * Stores `slot` in the object `end-hint`, unless the hint is already less than `HINT_SLOTS` before
 * it. A shorter log needs no hint. The hint is read each time, because a store that loses entries
 * may lose the hint with them.
 */
export async function updateEndHint(
  bucket: Bucket,
  slot: number,
  signal: AbortSignal,
): Promise<void> {
  if (slot < HINT_SLOTS) return;
  const hint = await readEndHint(bucket, signal);
  if (hint <= slot && slot < hint + HINT_SLOTS) return;
  await bucket.put(END_HINT_KEY, bytesSource(Buffer.from(`${slot}\n`)), { signal });
}

/**
 * Looks for log objects after an empty slot by their keys instead of with a listing. It tries the
 * next `HINT_SLOTS` slots, and as many from the end hint on if the hint is further ahead. Returns
 * the objects that exist, with NaN as their time.
 */
export async function probeLaterSlots(
  bucket: Bucket,
  empty: number,
  signal: AbortSignal,
): Promise<ListedObject[]> {
  const probe = async (from: number): Promise<ListedObject[]> => {
    const keys = Array.from({ length: HINT_SLOTS }, (_, index) => logKey(from + index));
    const call = { signal, isLikelyMissing: true };
    const sizes = await Promise.all(keys.map((key) => bucket.head(key, call)));
    return keys.flatMap((key, index) => {
      const size = sizes[index];
      return size === undefined ? [] : { key, size, modifiedMs: NaN };
    });
  };
  const [near, hint] = await Promise.all([probe(empty + 1), readEndHint(bucket, signal)]);
  return hint > empty + 1 ? [...near, ...(await probe(hint))] : near;
}

/** Reads the slot from the object `end-hint`. Returns 0 if it is missing or unreadable. */
async function readEndHint(bucket: Bucket, signal: AbortSignal): Promise<number> {
  try {
    const bytes = await bucket.get(END_HINT_KEY, { maxBytes: HINT_BYTES_MAX, signal });
    const text = Buffer.from(bytes ?? []).toString();
    const digits = /^([0-9]{1,15})\n$/.exec(text)?.[1];
    return Number(digits ?? 0);
  } catch (error) {
    if (isUnusableObject(error)) return 0;
    throw error;
  }
}
