import { MetaMasterError } from "../../base/errors.ts";
import { backupId, compareBackups, parseBackupId } from "../../replica/restore/backup-id.ts";
import type { BackupPosition } from "../../replica/restore/backup-id.ts";
import { backupMissing, isReadable, LAST_RUN_KEY } from "../../replica/restore/backup-store.ts";
import type { BackupStore, ListedBackup } from "../../replica/restore/backup-store.ts";
import { freeSpace, isComplete, type RetentionDeps } from "./backup-retention.ts";

export interface DeletedBackup {
  /** Undefined for a name that can't be read. */
  readonly id: string | undefined;
  /** Undefined if a run is in progress. A later run deletes the objects then. */
  readonly freedBytes: number | undefined;
}

/** Deletes a name or the backup with an ID, and then the objects that no backup needs. */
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
    if (!(await hasComplete(store, others, signal))) {
      const hint = "Make another backup first. To give up all backups, empty the prefix.";
      throw kept(selector, "no other backup has all its objects", hint);
    }
  }
  await removeBackup(store, backup.key, position, signal);
  const freed = await freeSpace(deps, { keep: undefined }, signal);
  return { id: position && backupId(position), freedBytes: freed?.freedBytes };
}

/** Deletes only the snapshot or the name under this key. */
export async function removeBackup(
  store: BackupStore,
  key: string,
  position: BackupPosition | undefined,
  signal: AbortSignal,
): Promise<void> {
  const { bucket } = store;
  // Otherwise the newest backup would seem lost. A full store accepts no other content.
  const recorded = (await store.lastRun(signal))?.newest;
  if (recorded !== undefined && compareBackups(recorded, position) === 0)
    await bucket.delete(LAST_RUN_KEY, { signal });
  await bucket.delete(key, { signal });
}

/**
 * A user who deletes an ID expects that backup to be gone. And a timeline must not be left with
 * only names: `latest` would select one, although an earlier timeline could continue.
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
    if (other === id) throw kept(id, `it has the name ${each.name}`, hint);
    if (isLast && parseBackupId(other)?.timeline === position.timeline)
      throw kept(id, `it is the last one of the timeline of ${each.name}`, hint);
  }
}

async function hasComplete(
  store: BackupStore,
  backups: readonly ListedBackup[],
  signal: AbortSignal,
): Promise<boolean> {
  const objects = await store.listObjects(signal);
  for await (const [, snapshot] of store.readEach(backups.toReversed(), signal))
    if (isReadable(snapshot) && isComplete(snapshot, objects)) return true;
  return false;
}

function kept(selector: string, why: string, hint: string): MetaMasterError {
  return new MetaMasterError("BackupInUse", `The backup ${selector} was not deleted: ${why}.`, {
    hint,
  });
}
