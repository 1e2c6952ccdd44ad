import { runTask, type Task, type TaskDeps } from "../base/concurrency/run-task.ts";
import type { Bucket, ListedObject } from "../bucket/bucket.ts";
import { bytesSource } from "../bucket/byte-source.ts";
import { END_HINT_KEY, logKey } from "./format/entry.ts";
import type { LogWriter } from "./log-types.ts";
import { isUnusableObject } from "./strays.ts";

// A store may list new entries late, and no number of reads crosses a hole of any length. So the
// primary stores where the log ends. The hint only says where to read: it is never evidence itself
// (docs/decisions/0052).

/** The primary keeps the hint less than this many slots before the end of the log. */
export const HINT_SLOTS = 16;
/** A standby waits a lease. In that time the primary appends, and then checks the hint. */
const CHECKS_PER_LEASE = 4;
const HINT_BYTES_MAX = 64;

export interface EndHintDeps extends TaskDeps {
  readonly bucket: Bucket;
  readonly writer: Pick<LogWriter, "position">;
}

/** A task of the primary. A log that doesn't grow costs no request. */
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

/** Reads it each time, because a store that loses entries may lose the hint with them. */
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

/** The objects right after an empty slot and at the hint, found without a listing. */
export async function probeLaterSlots(
  bucket: Bucket,
  empty: number,
  signal: AbortSignal,
): Promise<ListedObject[]> {
  const probe = async (from: number): Promise<ListedObject[]> => {
    const keys = Array.from({ length: HINT_SLOTS }, (_, index) => logKey(from + index));
    const sizes = await Promise.all(keys.map((key) => bucket.head(key, { signal })));
    return keys.flatMap((key, index) => {
      const size = sizes[index];
      return size === undefined ? [] : { key, size, modifiedMs: NaN };
    });
  };
  const [near, hint] = await Promise.all([probe(empty + 1), readEndHint(bucket, signal)]);
  return hint > empty + 1 ? [...near, ...(await probe(hint))] : near;
}

/** 0 if there is none that can be read. */
async function readEndHint(bucket: Bucket, signal: AbortSignal): Promise<number> {
  try {
    const bytes = await bucket.get(END_HINT_KEY, { maxBytes: HINT_BYTES_MAX, signal });
    return Number(/^([0-9]{1,15})\n$/.exec(Buffer.from(bytes ?? []).toString())?.[1] ?? 0);
  } catch (error) {
    if (isUnusableObject(error)) return 0;
    throw error;
  }
}
