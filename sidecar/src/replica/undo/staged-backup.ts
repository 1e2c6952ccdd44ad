import type { Compression } from "../../base/compression.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { listPages } from "../../bucket/list-pages.ts";
import { decodeSnapshot, SNAPSHOT_BYTES_MAX, type Snapshot } from "../../log/format/snapshot.ts";
import { isOurs } from "../../log/own-objects.ts";
import { isStaged, STAGED_PREFIX } from "../../log/staged.ts";
import { objectGone, unknownKeys, type UndoFileSet } from "./undo-plan.ts";
import { undoRefused } from "./undo-refusal.ts";
import type { FileSet } from "../../log/format/file-set.ts";

/**
 * Reads the snapshot of a staged backup, which is one that was copied to the cluster's bucket for
 * an undo. `key` is what `stageBackup` has returned. Throws `UndoRefused` for another kind of key,
 * and `TargetTooOld` if the copy is gone.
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
 * Checks before an undo that the bucket still has the objects that were copied from a backup, and
 * throws `TargetTooOld` if not. It lists the bucket, because the file set doesn't track these
 * objects and so can't show that a trim has deleted one. No trim may come between this check and
 * the undo.
 */
export async function checkStagedExist(
  bucket: Bucket,
  target: UndoFileSet,
  current: FileSet,
  signal: AbortSignal,
): Promise<void> {
  const missing = new Set(unknownKeys(target.fileSet, current));
  if (missing.size === 0) return;
  for await (const page of listPages(bucket, STAGED_PREFIX, signal)) {
    for (const { key } of page) missing.delete(key);
  }
  const [key] = missing;
  if (key !== undefined) throw objectGone(target.to, key);
}
