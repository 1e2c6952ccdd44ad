import { oldestSlotNeeded } from "../../log/format/image.ts";
import type { LogReader, SnapshotReader } from "../../log/log-types.ts";
import { isUnusableObject } from "../../log/strays.ts";

/** A restore compares every file, so it pays only if it skips this many entries. */
export const FAR_SLOTS = 1024;

/**
 * Whether a follower at `slot` should restore the newest snapshot. That skips the entries before
 * the snapshot, and the tables that they add and remove again.
 */
export async function isFarBehind(
  reader: LogReader,
  snapshots: SnapshotReader,
  { slot, farSlots }: { readonly slot: number; readonly farSlots: number },
  signal: AbortSignal,
): Promise<boolean> {
  const near = slot + farSlots;
  const newest = (await snapshots.list(signal, near)).at(-1) ?? -1;
  if (newest <= near) return false;
  try {
    const snapshot = await snapshots.read(newest, signal);
    if (snapshot === undefined || oldestSlotNeeded(snapshot) <= near) return false;
    // The snapshot of a copy of this cluster, or of a lost history, may lie beyond the log's end.
    return (await reader.read(newest, signal))?.position.chain === snapshot.position.chain;
  } catch (error) {
    // The log leads to the same files, and the primary replaces a damaged snapshot.
    if (isUnusableObject(error)) return false;
    throw error;
  }
}
