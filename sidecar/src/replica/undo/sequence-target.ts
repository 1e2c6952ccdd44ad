import { hasCode, isKind } from "../../base/errors.ts";
import { undoIn, type Undo } from "../../log/format/undos.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import { readUnlessDamaged } from "../../log/log-positions.ts";
import type { LogReader } from "../../log/log-types.ts";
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

/**
 * The undos after a slot, the newest first. Only a release follows an undo in its epoch, so this
 * reads at most two entries for each epoch.
 */
async function* undosAfter(
  reader: LogReader,
  { claims, position }: Pick<ImageState, "claims" | "position">,
  after: number,
  signal: AbortSignal,
): AsyncGenerator<Undo> {
  const ends = [...claims.map((claim) => claim - 1), position.slot];
  for (const end of ends.filter((slot) => slot > after).toReversed()) {
    let entry = await readUnlessDamaged(reader, end, signal);
    if (typeof entry === "object" && entry.header.kind === "release")
      entry = await readUnlessDamaged(reader, end - 1, signal);
    const undo = typeof entry === "object" ? undoIn(entry) : undefined;
    if (undo !== undefined && undo.at > after) yield undo;
  }
}
