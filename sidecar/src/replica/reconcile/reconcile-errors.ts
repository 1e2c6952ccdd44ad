import { isUnreadableObject } from "../disk/unreadable-object.ts";
import { MetaMasterError, hasCode } from "../../base/errors.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import type { LocalFile } from "../disk/local-files.ts";

const NAMES_SHOWN = 3;

/**
 * Returns whether the error says that needed log entries are gone, or that an object can't be read.
 * A newer snapshot may help in both cases.
 */
export function isOutOfReach(error: unknown): boolean {
  return hasCode(error, "TrimmedAway", "LogGap", "TargetTooOld") || isUnreadableObject(error);
}

/** Builds the error for databases that are found damaged before the bucket has a copy of them. */
export function adoptionDamaged(why: string): MetaMasterError {
  return new MetaMasterError(
    "AdoptionDamaged",
    `These databases are damaged or incomplete, and the bucket has no copy of them yet: ${why}`,
  );
}

/** Builds the error for a log that ends at `slot`, although a later slot has a snapshot. */
export function entriesLost(slot: number, snapshot: number): MetaMasterError {
  return new MetaMasterError(
    "LogGap",
    `The log ends at slot ${slot}, but the snapshot at slot ${snapshot} needs later entries.`,
    {
      hint: "The bucket has lost its newest entries. Restore them from the bucket's versions, or start a member that had read them.",
      details: { slot, snapshot },
    },
  );
}

/** Builds the error for a WAL whose incomplete last record prevents a restart of the master. */
export function walTorn(path: string): MetaMasterError {
  return new MetaMasterError(
    "WalTorn",
    `The master can't be restarted in place: ${path} ends in an incomplete record, and the last writes are not shipped yet.`,
    { details: { path } },
  );
}

/** Builds the error for local files that can't be compared, because the log has no files yet. */
export function notInHistory({ layout }: ReplicaDeps, why: string): MetaMasterError {
  const path = layout.layout.dataDirectory;
  return new MetaMasterError(
    "NotInHistory",
    `The files in ${path} can't be compared with the bucket yet: ${why}.`,
    { details: { path } },
  );
}

/** Builds the error for an empty log and a disk with files that this member may not adopt. */
export function adoptionRefused(data: readonly LocalFile[]): MetaMasterError {
  return new MetaMasterError(
    "AdoptionRefused",
    `The bucket has no log, but this disk has files: ${namesOf(data)}.`,
    { details: { files: data.length } },
  );
}

/** Builds the error for a data directory that has files, but no database of this cluster. */
export function foreignFiles(data: readonly LocalFile[]): MetaMasterError {
  return new MetaMasterError(
    "ForeignFiles",
    `The data directory has files, but no database of this cluster: ${namesOf(data)}.`,
    { details: { files: data.length } },
  );
}

/** Formats the first few paths for a message, followed by the number of the others. */
function namesOf(data: readonly LocalFile[]): string {
  const shown = data.slice(0, NAMES_SHOWN).map(({ local }) => local);
  const more = data.length - shown.length;
  return shown.join(", ") + (more > 0 ? `, and ${more} more` : "");
}
