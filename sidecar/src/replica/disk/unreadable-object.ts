import { MetaMasterError, type ErrorCode } from "../../base/errors.ts";

export const unreadableObjectCodes: ReadonlySet<ErrorCode> = new Set([
  "EntryCorrupt",
  "SnapshotCorrupt",
  "TableCorrupt",
  "TableMissing",
  "ObjectArchived",
  "ObjectTooLarge",
]);

/** An object of the history is damaged, missing or archived. A primary stores its data again. */
export function isUnreadableObject(error: unknown): error is MetaMasterError {
  return error instanceof MetaMasterError && unreadableObjectCodes.has(error.code);
}
