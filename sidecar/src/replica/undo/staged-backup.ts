import type { Compression } from "../../base/compression.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { pagesOf } from "../../bucket/list-pages.ts";
import { decodeSnapshot, SNAPSHOT_BYTES_MAX, type Snapshot } from "../../log/format/snapshot.ts";
import { isOurs } from "../../log/own-objects.ts";
import { isStaged, STAGED_PREFIX } from "../../log/staged.ts";
import { objectGone, unknownKeys, type UndoImage } from "./undo-plan.ts";
import { undoRefused } from "./undo-refusal.ts";
import type { ImageState } from "../../log/format/image-state.ts";

/**
 * Reads the snapshot of a backup whose objects were copied to the cluster's bucket for an undo.
 * `key` is what `stageBackup` has returned.
 */
export async function readStaged(
  { bucket, compression }: { readonly bucket: Bucket; readonly compression: Compression },
  key: string,
  signal: AbortSignal,
): Promise<Snapshot> {
  if (!isStaged(key) || !isOurs(key)) throw undoRefused(`${key} is not the copy of a backup.`);
  const bytes = await bucket.get(key, { maxBytes: SNAPSHOT_BYTES_MAX, signal });
  if (bytes !== undefined) return await decodeSnapshot(bytes, key, compression);
  throw new MetaMasterError("TargetTooOld", `The copy of the backup, ${key}, is gone.`, {
    hint: "Run the same command again.",
  });
}

/**
 * Checks before an undo that the bucket still has the objects that were copied from a backup. The
 * image has never known a staged object, so it doesn't show that an executed trim has named it.
 * Only the bucket does. No trim may follow this check. Throws `TargetTooOld`.
 */
export async function checkStagedExist(
  bucket: Bucket,
  target: UndoImage,
  current: ImageState,
  signal: AbortSignal,
): Promise<void> {
  const missing = new Set(unknownKeys(target.image, current));
  if (missing.size === 0) return;
  for await (const page of pagesOf(bucket, STAGED_PREFIX, signal))
    for (const { key } of page) missing.delete(key);
  const [key] = missing;
  if (key !== undefined) throw objectGone(target.to, key);
}
