import { SNAPSHOT_PREFIX } from "../../log/format/entry.ts";
import type { ClusterIdentity, Continuation } from "../../log/log-types.ts";

/** Identifies a backup. A slot alone is not enough, because slots begin again in each timeline. */
export interface BackupPosition {
  readonly timeline: number;
  readonly slot: number;
}

/** Formats a timeline and a slot as the ID by which users select a backup, such as `1-1034`. */
export function backupId({ timeline, slot }: BackupPosition): string {
  return `${timeline}-${slot}`;
}

/**
 * Reads the timeline and the slot from a backup's ID, such as `1-1034`. Undefined if it is no ID.
 */
export function parseBackupId(text: string | undefined): BackupPosition | undefined {
  const [, timeline, slot] = (/^(\d+)-(\d+)$/.exec(text ?? "") ?? []).map(Number);
  const isValid = Number.isSafeInteger(timeline) && Number.isSafeInteger(slot);
  return isValid ? { timeline: timeline!, slot: slot! } : undefined;
}

/** Orders backups by timeline and slot, older first. Undefined is older than any backup. */
export function compareBackups(
  left: BackupPosition | undefined,
  right: BackupPosition | undefined,
): number {
  return (left?.timeline ?? 0) - (right?.timeline ?? 0) || (left?.slot ?? 0) - (right?.slot ?? 0);
}

/** Returns the key of a backup's snapshot, relative to the prefix of the backups. */
export function backupKey({ timeline, slot }: BackupPosition): string {
  return `${SNAPSHOT_PREFIX}${timeline}-${String(slot).padStart(20, "0")}.json`;
}

/** Reads a backup's timeline and slot from a `backupKey`. Undefined for any other key. */
export function positionInKey(key: string): BackupPosition | undefined {
  const position = parseBackupId(key.slice(SNAPSHOT_PREFIX.length, -".json".length));
  return position !== undefined && backupKey(position) === key ? position : undefined;
}

/**
 * Returns the timeline that the cluster with this UID has in a prefix of backups. That is 1 for the
 * original cluster, the timeline in `continues` for one that was recovered from these backups, and
 * undefined for any other.
 */
export function timelineIn(
  prefix: Pick<ClusterIdentity, "uid">,
  cluster: string,
  continues: Continuation | undefined,
): number | undefined {
  if (cluster === prefix.uid) return 1;
  return continues?.backups === prefix.uid ? continues.timeline : undefined;
}
