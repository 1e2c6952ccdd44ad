import { MetaMasterError } from "../../base/errors.ts";
import { databaseName } from "../../log/format/database-name.ts";
import { trackedObjectsOf } from "../../log/format/mutable-file-set.ts";
import { databaseNames, type FileSet } from "../../log/format/file-set.ts";
import type { UndoneTo } from "../../log/format/entry.ts";
import type { Snapshot } from "../../log/format/snapshot.ts";
import { isSameTarget, targetText, type Undo } from "../../log/format/undos.ts";
import { isStaged } from "../../log/staged.ts";
import { fileSetAt } from "../restore/file-set-at.ts";
import type { RestoreDeps } from "../restore/restore.ts";
import type { RestoreTarget } from "../restore/restore-target.ts";
import { undoRefused } from "./undo-refusal.ts";

/** What an undo restores: a slot, a time or a backup. */
export type UndoTarget = Extract<RestoreTarget, { kind: "slot" | "time" | "backup" }>;

/** The files to which an undo returns the cluster. */
export interface UndoFileSet {
  /**
   * The file set at the target. For a backup, only its files and sequence numbers mean anything in
   * this cluster's log.
   */
  readonly fileSet: FileSet;
  readonly to: UndoneTo;
}

type PlanDeps = Pick<RestoreDeps, "replica" | "snapshots">;

/**
 * Returns the file set that an undo would restore, and checks that the cluster can return to it. It
 * changes nothing, and leaves the check of the settings to `undoRefusal`. Both the command and the
 * member call it. A backup's objects are not checked, so they need not be copied to the cluster's
 * bucket yet. Throws `UndoRefused`, `UndoRepeated` (conflict), `TargetTooOld` and
 * `TargetNotReached` (invalid).
 */
export async function planUndo(
  deps: PlanDeps,
  target: UndoTarget,
  current: FileSet,
  signal: AbortSignal,
): Promise<UndoFileSet> {
  const { layout } = deps.replica;
  const planned =
    target.kind === "backup"
      ? planBackup(deps, target.snapshot, current)
      : await planSlot(deps, target, current, signal);
  const { fileSet, to } = planned;

  // Reverting the last undo is allowed even if the master had removed a required database before
  // it.
  const takesBack = isSameTarget(to, { slot: current.lastUndo?.replaced ?? -1 });
  checkDatabases(planned, takesBack ? [] : layout.layout.databases);
  layout.checkExclude(fileSet.files);
  if (to.backup === undefined) checkTarget(planned, current);
  return planned;
}

/**
 * Reads the file set at a slot or time from the bucket. Throws `UndoRepeated` if the last undo had
 * that target, and `UndoRefused` if the slot is inside a group of entries.
 */
async function planSlot(
  deps: PlanDeps,
  target: Exclude<UndoTarget, { kind: "backup" }>,
  current: FileSet,
  signal: AbortSignal,
): Promise<UndoFileSet> {
  const known = target.kind === "time" ? await fileSetAt(deps, target, signal) : undefined;
  const slot = target.kind === "slot" ? target.slot : (known?.position.slot ?? -1);
  // Check this before the slot is read, because the target of the last undo may be outside the
  // retention window by now.
  checkNotRepeated({ slot }, current);

  const fileSet = known ?? (await fileSetAt(deps, target, signal));
  if (fileSet.position.slot === slot) return { fileSet, to: { slot } };
  throw undoRefused(
    `Slot ${slot} is inside a group of entries that take effect together.`,
    `Use slot ${fileSet.position.slot}, the last one before the group.`,
  );
}

/**
 * Returns a backup's snapshot as the target of an undo. Throws if that repeats the last undo, or if
 * its files don't fit this member's layout.
 */
function planBackup({ replica }: PlanDeps, fileSet: Snapshot, current: FileSet): UndoFileSet {
  const { position, wallTimeMs, name } = fileSet;
  const backup = { chain: position.chain, wallTimeMs, ...(name !== undefined && { name }) };
  const to = { slot: position.slot, backup };
  checkNotRepeated(to, current);
  replica.layout.check(fileSet.files);
  return { fileSet, to };
}

/**
 * Throws `UndoRefused` if the target has no database at all, or lacks one of the `required` paths.
 */
function checkDatabases({ fileSet, to }: UndoFileSet, required: readonly string[]): void {
  const names = databaseNames(fileSet);
  const missing = required.filter((path) => !names.includes(databaseName(path)));
  if (names.length > 0 && missing.length === 0) return;

  const paths = missing.map((path) => path || ".").join(" or ");
  const which = missing.length === 0 ? "" : ` ${paths}`;
  throw to.backup === undefined
    ? undoRefused(`The cluster had no database${which} at slot ${to.slot}.`, "Choose a later slot.")
    : undoRefused(`There is no database${which} in ${targetText(to)}.`, "Choose another backup.");
}

/**
 * Checks that an undo is still possible, which may change until its entries are appended. Throws
 * `UndoRepeated` if it repeats the last undo, and `TargetTooOld` if it needs an object that may be
 * deleted.
 *
 * No entry may refer to an object that a trim has listed for deletion. The file set forgets a trim
 * once it is executed. So an object is safe only if the file set still knows it, or if it passes
 * `checkStagedExist`.
 */
export function checkTarget({ fileSet, to }: UndoFileSet, current: FileSet): void {
  checkNotRepeated(to, current);
  const trimmed = new Set(current.trims.flatMap(({ keys }) => keys));
  const key = unknownKeys(fileSet, current).find(
    (each) => to.backup === undefined || !isStaged(each) || trimmed.has(each),
  );
  if (key !== undefined) throw objectGone(to, key);
}

/**
 * Throws `UndoRepeated` if the last undo had the same target. A backup outlives the log, so it may
 * be restored again once that undo was trimmed from the log.
 */
function checkNotRepeated(to: UndoneTo, { lastUndo, trimmedThrough }: FileSet): void {
  if (lastUndo === undefined || !isSameTarget(lastUndo, to)) return;
  if (to.backup === undefined || lastUndo.at > trimmedThrough) throw undoRepeated(lastUndo);
}

/**
 * Returns the keys of the objects that `target` needs, and that `current` neither uses nor tracks
 * as garbage.
 */
export function unknownKeys(target: FileSet, current: FileSet): string[] {
  const used = usedKeys(current);
  return [...usedKeys(target)].filter((key) => !used.has(key) && !current.garbage.has(key));
}

/**
 * Builds the error `TargetTooOld` for an undo that needs an object which is deleted or about to be.
 */
export function objectGone({ slot, backup }: UndoneTo, key: string): MetaMasterError {
  const why = `${key} is deleted or marked for deletion.`;
  const details = { slot, key };
  // The copy of a backup shares the tables that the cluster has used, and those are kept only for
  // the retention window.
  const first = isStaged(key)
    ? "Run"
    : "Raise `retention.window` above the time that this attempt has taken, and run";
  return backup === undefined
    ? new MetaMasterError("TargetTooOld", `Slot ${slot} is outside the retention window: ${why}`, {
        details,
      })
    : new MetaMasterError("TargetTooOld", `The copy of the backup is no longer complete: ${why}`, {
        hint: `${first} the same command again. It copies only what is missing.`,
        details,
      });
}

/** Returns the keys of the objects that hold a file set's tables and chunks. */
export function usedKeys({ files }: FileSet): Set<string> {
  return new Set([...files.values()].flatMap(trackedObjectsOf).map(({ key }) => key));
}

/**
 * Builds the error for a request that would repeat `undo`, with a hint at the slots that the user
 * may have meant.
 */
function undoRepeated(undo: Undo): MetaMasterError {
  const { slot, replaced, at, epoch, wallTimeMs } = undo;
  return new MetaMasterError(
    "UndoRepeated",
    `The cluster was already restored to ${targetText(undo)}, at ${new Date(wallTimeMs).toISOString()}. Nothing was changed now.`,
    {
      hint: `To revert that restore, use --slot ${replaced}. To undo the writes since then too, use --slot ${at}.`,
      details: { slot, replaced, at, epoch },
    },
  );
}
