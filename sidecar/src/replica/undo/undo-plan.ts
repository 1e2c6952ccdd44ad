import { MetaMasterError } from "../../base/errors.ts";
import { databaseName } from "../../log/format/database-name.ts";
import { trackedObjectsOf } from "../../log/format/image.ts";
import { databaseNames, type ImageState } from "../../log/format/image-state.ts";
import type { UndoneTo } from "../../log/format/entry.ts";
import type { Snapshot } from "../../log/format/snapshot.ts";
import { isSameTarget, targetText, type Undo } from "../../log/format/undos.ts";
import { isStaged } from "../../log/staged.ts";
import { imageAt } from "../restore/image-at.ts";
import type { RestoreDeps } from "../restore/restore.ts";
import type { RestoreTarget } from "../restore/restore-target.ts";
import { undoRefused } from "./undo-refusal.ts";

export type UndoTarget = Extract<RestoreTarget, { kind: "slot" | "time" | "backup" }>;

/** The files to which an undo returns the cluster. */
export interface UndoImage {
  /**
   * If the target is a backup, only the files and the sequence numbers mean anything in this log.
   */
  readonly image: ImageState;
  readonly to: UndoneTo;
}

type PlanDeps = Pick<RestoreDeps, "replica" | "snapshots">;

/**
 * Finds the image that an undo would go back to, and checks that the undo is allowed. The command
 * and the member both ask here. A backup need not be staged yet. Throws `UndoRefused`,
 * `UndoRepeated` (conflict), `TargetTooOld` and `TargetNotReached` (invalid).
 */
export async function planUndo(
  deps: PlanDeps,
  target: UndoTarget,
  current: ImageState,
  signal: AbortSignal,
): Promise<UndoImage> {
  const { layout } = deps.replica;
  const planned =
    target.kind === "backup"
      ? planBackup(deps, target.snapshot, current)
      : await planSlot(deps, target, current, signal);
  const { image, to } = planned;
  // An undo can always be taken back, also if the master had removed a database.
  const takesBack = isSameTarget(to, { slot: current.lastUndo?.replaced ?? -1 });
  checkDatabases(planned, takesBack ? [] : layout.layout.databases);
  layout.checkExclude(image.files);
  if (to.backup === undefined) checkTarget(planned, current);
  return planned;
}

async function planSlot(
  deps: PlanDeps,
  target: Exclude<UndoTarget, { kind: "backup" }>,
  current: ImageState,
  signal: AbortSignal,
): Promise<UndoImage> {
  const known = target.kind === "time" ? await imageAt(deps, target, signal) : undefined;
  const slot = target.kind === "slot" ? target.slot : (known?.position.slot ?? -1);
  // First, because the target of the last undo may have left the retention since.
  checkNotRepeated({ slot }, current);
  const image = known ?? (await imageAt(deps, target, signal));
  if (image.position.slot === slot) return { image, to: { slot } };
  throw undoRefused(
    `Slot ${slot} is inside a group of entries that take effect together.`,
    `Use slot ${image.position.slot}, the last one before the group.`,
  );
}

function planBackup({ replica }: PlanDeps, image: Snapshot, current: ImageState): UndoImage {
  const { position, wallTimeMs, name } = image;
  const backup = { chain: position.chain, wallTimeMs, ...(name !== undefined && { name }) };
  const to = { slot: position.slot, backup };
  checkNotRepeated(to, current);
  replica.layout.check(image.files);
  return { image, to };
}

function checkDatabases({ image, to }: UndoImage, required: readonly string[]): void {
  const names = databaseNames(image);
  const missing = required.filter((path) => !names.includes(databaseName(path)));
  if (names.length > 0 && missing.length === 0) return;
  const which = missing.length === 0 ? "" : ` ${missing.map((path) => path || ".").join(" or ")}`;
  throw to.backup === undefined
    ? undoRefused(`The cluster had no database${which} at slot ${to.slot}.`, "Choose a later slot.")
    : undoRefused(`There is no database${which} in ${targetText(to)}.`, "Choose another backup.");
}

/**
 * Checks that an undo is still possible, which may change until its group is appended. No entry may
 * refer to an object that a trim has named. The image forgets trims that are executed, so only an
 * object that it still knows is safe, or one that passes `checkStagedExist`. Throws `UndoRepeated`
 * and `TargetTooOld`.
 */
export function checkTarget({ image, to }: UndoImage, current: ImageState): void {
  checkNotRepeated(to, current);
  const trimmed = new Set(current.trims.flatMap(({ keys }) => keys));
  const key = unknownKeys(image, current).find(
    (each) => to.backup === undefined || !isStaged(each) || trimmed.has(each),
  );
  if (key !== undefined) throw objectGone(to, key);
}

/** A backup outlives the log, so it may be restored again once the log has lost that undo. */
function checkNotRepeated(to: UndoneTo, { lastUndo, trimmedThrough }: ImageState): void {
  if (lastUndo === undefined || !isSameTarget(lastUndo, to)) return;
  if (to.backup === undefined || lastUndo.at > trimmedThrough) throw undoRepeated(lastUndo);
}

/** The objects of `target` that `current` has neither in use nor as garbage. */
export function unknownKeys(target: ImageState, current: ImageState): string[] {
  const used = usedKeys(current);
  return [...usedKeys(target)].filter((key) => !used.has(key) && !current.garbage.has(key));
}

/**
 * Builds the error `TargetTooOld` for an undo that needs an object which is deleted or about to be.
 */
export function objectGone({ slot, backup }: UndoneTo, key: string): MetaMasterError {
  const why = `${key} is deleted or marked for deletion.`;
  const details = { slot, key };
  // The copy shares the tables that the cluster used, and only the retention keeps those.
  const first = isStaged(key)
    ? "Run"
    : "Raise `retention.window` above the time that this has taken, and run";
  return backup === undefined
    ? new MetaMasterError("TargetTooOld", `Slot ${slot} has left the retention: ${why}`, {
        details,
      })
    : new MetaMasterError("TargetTooOld", `The copy of the backup is no longer complete: ${why}`, {
        hint: `${first} the same command again. It copies only what is missing.`,
        details,
      });
}

/** The keys of the objects that hold an image's tables and chunks. */
export function usedKeys({ files }: ImageState): Set<string> {
  return new Set([...files.values()].flatMap(trackedObjectsOf).map(({ key }) => key));
}

function undoRepeated(undo: Undo): MetaMasterError {
  const { slot, replaced, at, epoch, wallTimeMs } = undo;
  return new MetaMasterError(
    "UndoRepeated",
    `The cluster was already restored to ${targetText(undo)}, at ${new Date(wallTimeMs).toISOString()}. Nothing was changed now.`,
    {
      hint: `To take that back, use --slot ${replaced}. To undo the writes since then too, use --slot ${at}.`,
      details: { slot, replaced, at, epoch },
    },
  );
}
