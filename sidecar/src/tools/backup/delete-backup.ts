import { MetaMasterError } from "../../base/errors.ts";
import { backupId, compareBackups, parseBackupId } from "../../replica/restore/backup-id.ts";
import type { BackupPosition } from "../../replica/restore/backup-id.ts";
import { backupMissing, isReadable, LAST_RUN_KEY } from "../../replica/restore/backup-store.ts";
import type { BackupStore, ListedBackup } from "../../replica/restore/backup-store.ts";
import { freeSpace, isComplete, type RetentionDeps } from "./backup-retention.ts";

/** The result of `deleteBackup`. */
export interface DeletedBackup {
  /** The backup's ID, or undefined for a named backup that could not be read. */
  readonly id: string | undefined;
  /**
   * The size of the deleted objects. It is undefined if a backup run was in progress, in which case
   * a later run deletes the objects.
   */
  readonly freedBytes: number | undefined;
}

/**
 * Deletes the backup with the given name or ID. Then it deletes the objects that no backup needs,
 * unless a backup run is in progress or another backup is unreadable.
 *
 * Throws `BackupMissing` if there is no such backup. For a readable backup, throws `BackupInUse` if
 * no other complete backup would remain, or if a named backup must be deleted first.
 */
export async function deleteBackup(
  deps: RetentionDeps,
  selector: string,
  signal: AbortSignal,
): Promise<DeletedBackup> {
  const { store } = deps;
  const { bucket } = store;
  const backup = await store.select(selector, signal);
  const snapshot = await store.read(backup.key, signal);
  if (snapshot === undefined) throw backupMissing(bucket, ` ${selector}`);

  const position = isReadable(snapshot) ? store.positionOf(snapshot) : backup.position;
  if (isReadable(snapshot) && position !== undefined) {
    const others = (await store.list(signal)).filter(({ key }) => key !== backup.key);
    if (backup.name !== selector) await checkNames(store, others, backup, position, signal);
    if (!(await hasCompleteBackup(store, others, signal))) {
      const hint = "Make another backup first. To give up all backups, empty the prefix.";
      throw backupInUse(selector, "no other backup has all its objects", hint);
    }
  }

  await removeBackup(store, backup.key, position, signal);
  const freed = await freeSpace(deps, { keep: undefined }, signal);
  return { id: position && backupId(position), freedBytes: freed?.freedBytes };
}

/**
 * Deletes the snapshot of a backup under `key`, but none of its objects. Also deletes the record of
 * the last run, unless that lists a newer backup than `position`.
 */
export async function removeBackup(
  store: BackupStore,
  key: string,
  position: BackupPosition | undefined,
  signal: AbortSignal,
): Promise<void> {
  const { bucket } = store;
  // With that record, the newest backup would seem lost. We delete the record instead of correcting
  // it, because a full store accepts no write. Its absence also tells the next run that a cleanup
  // may be deleting the keys which that run would normally use.
  const recorded = (await store.lastRun(signal))?.newest;
  if (recorded !== undefined && compareBackups(recorded, position) <= 0) {
    await bucket.delete(LAST_RUN_KEY, { signal });
  }
  await bucket.delete(key, { signal });
}

/**
 * Throws `BackupInUse` if a named backup must be deleted before the backup at `position`:
 *
 * - The same backup also exists under a name, but a user who deletes an ID expects it to be gone.
 * - The newest timeline would be left with only named backups. `latest` would then select one of
 *   them, although an earlier timeline could continue.
 */
async function checkNames(
  store: BackupStore,
  others: readonly ListedBackup[],
  backup: ListedBackup,
  position: BackupPosition,
  signal: AbortSignal,
): Promise<void> {
  const id = backupId(position);
  const isLast = !others.some((each) => (each.position?.timeline ?? 0) >= position.timeline);
  const named = [backup, ...others].filter(({ name }) => name !== undefined);
  for await (const [each, snapshot] of store.readEach(named, signal)) {
    if (!isReadable(snapshot)) continue;
    const other = store.summaryOf(each, snapshot).id;
    const hint = `Run \`metamaster backup delete ${each.name}\` first.`;
    if (other === id) throw backupInUse(id, `it has the name ${each.name}`, hint);
    if (isLast && parseBackupId(other)?.timeline === position.timeline) {
      throw backupInUse(
        id,
        `its timeline would be left with only named backups, such as ${each.name}`,
        hint,
      );
    }
  }
}

/** Returns whether any of `backups` is readable and has all its objects in the store's listing. */
async function hasCompleteBackup(
  store: BackupStore,
  backups: readonly ListedBackup[],
  signal: AbortSignal,
): Promise<boolean> {
  const objects = await store.listObjects(signal);
  for await (const [, snapshot] of store.readEach(backups.toReversed(), signal)) {
    if (isReadable(snapshot) && isComplete(snapshot, objects)) return true;
  }
  return false;
}

/** Builds the `BackupInUse` error that says why a backup was not deleted. */
function backupInUse(selector: string, why: string, hint: string): MetaMasterError {
  return new MetaMasterError("BackupInUse", `The backup ${selector} was not deleted: ${why}.`, {
    hint,
  });
}
