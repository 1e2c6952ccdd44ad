import { MetaMasterError, type ErrorCode } from "../../base/errors.ts";

/** The codes of the errors that `isUnreadableObject` accepts. */
export const unreadableObjectCodes: ReadonlySet<ErrorCode> = new Set([
  "EntryCorrupt",
  "SnapshotCorrupt",
  "TableCorrupt",
  "TableMissing",
  "ObjectArchived",
  "ObjectTooLarge",
]);

/**
 * Returns whether the error says that an entry, snapshot or table in the bucket is damaged, missing
 * or archived. A primary repairs that by storing its data again.
 */
export function isUnreadableObject(error: unknown): error is MetaMasterError {
  return error instanceof MetaMasterError && unreadableObjectCodes.has(error.code);
}

/**
 * Turns the error about an unreadable object into `BackupDamaged`, and returns others as they are.
 * The remedies for a cluster's bucket don't apply to a backup: no primary repairs it.
 */
export function asBackupError({ url }: { readonly url: string }, error: unknown): unknown {
  if (!isUnreadableObject(error)) return error;
  const message = `A backup in ${url} is damaged. ${error.message}`;
  return new MetaMasterError("BackupDamaged", message, { cause: error, details: error.details });
}
