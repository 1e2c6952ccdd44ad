import { hasCode, isKind } from "../../base/errors.ts";
import { undosAfter } from "../../log/undos.ts";
import { imageAt } from "../restore/image-at.ts";
import type { RestoreDeps } from "../restore/restore.ts";
import type { RestoreTarget } from "../restore/restore-target.ts";

/**
 * Sequence numbers repeat after an undo. A number then means the last time that the database had
 * it, whichever snapshots exist.
 */
export async function withUndos(
  deps: Pick<RestoreDeps, "replica" | "snapshots">,
  target: RestoreTarget,
  signal: AbortSignal,
): Promise<RestoreTarget> {
  if (target.kind !== "sequence") return target;
  const { replica } = deps;
  const end = { kind: "end" } as const;
  const newest = await imageAt(deps, end, signal).catch((error: unknown) => {
    if (!isKind(error, "corrupt")) throw error;
    // Damage behind the target may be the reason for the restore. The newest snapshot must do.
    return imageAt(deps, end, signal, { isEnough: () => true });
  });
  try {
    for await (const { at } of undosAfter(replica.reader, newest, newest.trimmedThrough, signal)) {
      const { sequences } = await imageAt(deps, { kind: "slot", slot: at }, signal);
      const last = BigInt(sequences.get(target.database) ?? 0);
      if (last > target.sequence) continue;
      replica.logger.warn(
        { slot: at },
        `The undo in slot ${at} went back to sequence number ${last}, so --sequence counts from there. Use --slot or --time for a state that it has undone.`,
      );
      return { ...target, afterSlot: at };
    }
  } catch (error) {
    // The oldest snapshot is newer than that undo.
    if (!hasCode(error, "TargetTooOld")) throw error;
  }
  return target;
}
