import type { ListedObject } from "../bucket/bucket.ts";
import { TABLE_PREFIX } from "./format/entry.ts";

// Before an undo to a backup, a command copies ("stages") that backup into the cluster's bucket.
// The copy belongs to no epoch, because the primary may change while it is made. The next primary
// would take objects of an earlier epoch for abandoned uploads, and delete them.

/** The prefix of the staged copies, with one folder for each backup. */
export const STAGED_PREFIX = `${TABLE_PREFIX}staged/`;

/**
 * How long a staged copy is kept after its newest object was written. So copying may take any time.
 */
export const STAGED_KEPT_MS = 7 * 86_400_000;

/** Whether the key is in the folder to which backups are copied for an undo. */
export function isStaged(key: string): boolean {
  return key.startsWith(STAGED_PREFIX);
}

/**
 * Selects the staged copies of backups that have expired: the keys in the folders that no command
 * has written to for `STAGED_KEPT_MS`.
 */
export function expiredStaged(objects: readonly ListedObject[], nowMs: number): string[] {
  const folders = Map.groupBy(objects, ({ key }) => key.slice(0, key.lastIndexOf("/")));
  return [...folders.values()]
    .filter((folder) => folder.every(({ modifiedMs }) => modifiedMs < nowMs - STAGED_KEPT_MS))
    .flatMap((folder) => folder.map(({ key }) => key));
}
