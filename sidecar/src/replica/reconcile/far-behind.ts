import { oldestSlotNeeded } from "../../log/format/mutable-file-set.ts";
import type { LogReader, SnapshotReader } from "../../log/log-types.ts";
import { isUnusableObject } from "../../log/strays.ts";

/** How many entries a restore must skip to be worth its cost of comparing every file. */
export const FAR_SLOTS = 1024;

/**
 * Returns whether a follower at `slot` should restore the newest snapshot, because that skips at
 * least `farSlots` entries. It also skips the tables that these entries add and remove again.
 * Returns false if the snapshot is unreadable or doesn't belong to this log.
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
