import type { ListedObject } from "../bucket/bucket.ts";
import { TABLE_PREFIX } from "./format/entry.ts";

// A command copies a backup into the cluster's bucket before a restore in place
// (docs/decisions/0067). The copy belongs to no epoch, because it may take longer than a term.

/** It has one folder for each backup. */
export const STAGED_PREFIX = `${TABLE_PREFIX}staged/`;

/** Counts from the newest object of a folder, so a copy may take any time. */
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
