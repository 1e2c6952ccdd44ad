import type { FileSet } from "../../log/format/file-set.ts";
import { comparePosition } from "../../log/log-positions.ts";
import { checkTimeIsUnique } from "./ambiguous-time.ts";
import { replayFrom, type RestoreDeps } from "./restore.ts";
import { findReplayStart, type RestoreTarget } from "./restore-target.ts";

export interface FileSetAtOptions {
  /**
   * A known file set at which the replay starts, if the log has its position and the snapshot is
   * not newer.
   */
  readonly saved?: FileSet;
  /** If true for the snapshot before the target, that snapshot is returned without a replay. */
  readonly isEnough?: (snapshot: FileSet) => boolean | Promise<boolean>;
  /**
   * Whether to skip snapshots that need trimmed entries. Set it if the files will be built later.
   */
  readonly needsEntries?: boolean;
}

/**
 * Computes the file set at a point in the log: the newest snapshot before it, with the later
 * entries applied. Writes no file. Throws like `checkTimeIsUnique`, `findReplayStart` and
 * `replayFrom`.
 */
export async function fileSetAt(
  { replica, snapshots }: Pick<RestoreDeps, "replica" | "snapshots">,
  target: RestoreTarget,
  signal: AbortSignal,
  { saved, isEnough, needsEntries = false }: FileSetAtOptions = {},
): Promise<FileSet> {
  if (target.kind === "time") await checkTimeIsUnique(replica, snapshots, target.wallMs, signal);

  const replayAfter = (fileSet: FileSet): Promise<FileSet> =>
    replayFrom(replica, undefined, { fileSet, errorIfTrimmed: undefined }, target, signal);

  const savedSlot = saved?.position.slot ?? -1;
  const [where, slots = []] = await Promise.all([
    saved && comparePosition(replica.reader, saved.position, signal),
    saved && snapshots.list(signal, savedSlot),
  ]);
  const known = where === "in" ? saved : undefined;
  // A primary that restarts usually needs no snapshot, and clients wait for each of its requests.
  if (known !== undefined && slots.every((slot) => slot <= savedSlot)) {
    return await replayAfter(known);
  }

  const fileSetOnly = !needsEntries;
  const found = await findReplayStart(replica, snapshots, target, signal, { fileSetOnly });
  if (isEnough !== undefined && (await isEnough(found.fileSet))) return found.fileSet;
  if (known !== undefined && savedSlot >= found.fileSet.position.slot) {
    return await replayAfter(known);
  }
  return await replayFrom(replica, undefined, found, target, signal);
}
