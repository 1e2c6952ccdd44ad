import { MetaMasterError } from "../../base/errors.ts";
import { databaseName } from "../../log/format/database-name.ts";
import { trackedObjectsOf } from "../../log/format/image.ts";
import { databaseNames, type ImageState } from "../../log/format/image-state.ts";
import { isSameTarget, type Undo } from "../../log/format/undos.ts";
import { imageAt } from "../restore/image-at.ts";
import type { RestoreDeps } from "../restore/restore.ts";
import type { RestoreTarget } from "../restore/restore-target.ts";

export type UndoTarget = Extract<RestoreTarget, { kind: "slot" | "time" }>;

type PlanDeps = Pick<RestoreDeps, "replica" | "snapshots">;

/**
 * The image to which an undo returns the cluster. The command and the member both ask here. Throws
 * `UndoRefused`, `UndoRepeated` (conflict), `TargetTooOld` and `TargetNotReached` (invalid).
 */
export async function planUndo(
  deps: PlanDeps,
  target: UndoTarget,
  current: ImageState,
  signal: AbortSignal,
): Promise<ImageState> {
  const { layout } = deps.replica;
  const known = target.kind === "time" ? await imageAt(deps, target, signal) : undefined;
  const slot = target.kind === "slot" ? target.slot : (known?.position.slot ?? -1);
  // First, because the target of the last undo may have left the retention since.
  const { lastUndo: last } = current;
  if (last !== undefined && isSameTarget(last, { slot })) throw undoRepeated(last);
  const image = known ?? (await imageAt(deps, target, signal));
  if (image.position.slot !== slot) {
    throw undoRefused(
      `Slot ${slot} is inside a group of entries that take effect together.`,
      `Use slot ${image.position.slot}, the last one before the group.`,
    );
  }
  // An undo can always be taken back, also if the master had removed a database.
  checkDatabases(image, last?.replaced === slot ? [] : layout.layout.databases);
  layout.checkExclude(image.files);
  checkObjects(image, current);
  return image;
}

function checkDatabases(image: ImageState, required: readonly string[]): void {
  const names = databaseNames(image);
  const missing = required.filter((path) => !names.includes(databaseName(path)));
  if (names.length > 0 && missing.length === 0) return;
  const which = missing.length === 0 ? "" : ` ${missing.map((path) => path || ".").join(" or ")}`;
  throw undoRefused(
    `The cluster had no database${which} at slot ${image.position.slot}.`,
    "Choose a later slot.",
  );
}

/**
 * No entry may refer to an object that a trim has named. The image forgets trims that are executed,
 * so only an object that it still knows is safe. Throws `TargetTooOld`.
 */
export function checkObjects(target: ImageState, current: ImageState): void {
  const used = usedKeys(current);
  const key = [...usedKeys(target)].find((each) => !used.has(each) && !current.garbage.has(each));
  if (key === undefined) return;
  const { slot } = target.position;
  throw new MetaMasterError(
    "TargetTooOld",
    `Slot ${slot} has left the retention: ${key} is deleted or marked for deletion.`,
    { details: { slot, key } },
  );
}

export function usedKeys({ files }: ImageState): Set<string> {
  return new Set([...files.values()].flatMap(trackedObjectsOf).map(({ key }) => key));
}

export function undoRefused(why: string, hint?: string): MetaMasterError {
  const message = `${why} Nothing was changed.`;
  return new MetaMasterError("UndoRefused", message, hint === undefined ? {} : { hint });
}

export function roleAwareRefusal(): MetaMasterError {
  return undoRefused(
    "With `gate: RoleAware` the masters of the standbys keep what they have read.",
    "Start a new cluster from that slot with `bootstrap.from`.",
  );
}

function undoRepeated({ slot, replaced, at, epoch, wallTimeMs }: Undo): MetaMasterError {
  return new MetaMasterError(
    "UndoRepeated",
    `The cluster was already restored to slot ${slot}, at ${new Date(wallTimeMs).toISOString()}. Nothing was changed now.`,
    {
      hint: `To take that back, use --slot ${replaced}. To undo the writes since then too, use --slot ${at}.`,
      details: { slot, replaced, at, epoch },
    },
  );
}
