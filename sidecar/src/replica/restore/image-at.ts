import type { ImageState } from "../../log/format/image-state.ts";
import { comparePosition } from "../../log/log-positions.ts";
import { checkTimeIsUnique } from "./ambiguous-time.ts";
import { replayFrom, type RestoreDeps } from "./restore.ts";
import { findReplayStart, type RestoreTarget } from "./restore-target.ts";

export interface ImageAtOptions {
  /**
   * A known image at which the replay starts, if the log has its position and the snapshot is not
   * newer.
   */
  readonly saved?: ImageState;
  /** If true for the snapshot before the target, that snapshot is returned without a replay. */
  readonly isEnough?: (snapshot: ImageState) => boolean | Promise<boolean>;
  /**
   * Whether to skip snapshots that need trimmed entries. Set it if the files will be built later.
   */
  readonly needsEntries?: boolean;
}

/**
 * Computes the image at a point in the log: the newest snapshot before it, with the later entries
 * applied. Writes no file. Throws like `checkTimeIsUnique`, `findReplayStart` and `replayFrom`.
 */
export async function imageAt(
  { replica, snapshots }: Pick<RestoreDeps, "replica" | "snapshots">,
  target: RestoreTarget,
  signal: AbortSignal,
  { saved, isEnough, needsEntries = false }: ImageAtOptions = {},
): Promise<ImageState> {
  if (target.kind === "time") await checkTimeIsUnique(replica, snapshots, target.wallMs, signal);
  const imageOnly = !needsEntries;
  const found = await findReplayStart(replica, snapshots, target, signal, { imageOnly });
  if (isEnough !== undefined && (await isEnough(found.image))) return found.image;

  const isNewer =
    saved !== undefined &&
    saved.position.slot >= found.image.position.slot &&
    (await comparePosition(replica.reader, saved.position, signal)) === "in";
  const start = isNewer ? { image: saved, errorIfTrimmed: undefined } : found;
  return await replayFrom(replica, undefined, start, target, signal);
}
