import { isUnreadableObject } from "../disk/unreadable-object.ts";
import { MetaMasterError, hasCode } from "../../base/errors.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";

/** The log doesn't go back that far, or an object can't be read. A newer snapshot may help. */
export function isOutOfReach(error: unknown): boolean {
  return hasCode(error, "TrimmedAway", "LogGap", "TargetTooOld") || isUnreadableObject(error);
}

export function adoptionDamaged(why: string): MetaMasterError {
  return new MetaMasterError(
    "AdoptionDamaged",
    `These databases are damaged or incomplete, and the bucket has no copy of them yet: ${why}`,
  );
}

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

export function notInHistory({ layout }: ReplicaDeps, why: string): MetaMasterError {
  const databases = layout.layout.databases.map(({ path }) => path).join(", ");
  return new MetaMasterError(
    "NotInHistory",
    `The databases on this disk can't be compared with the bucket yet (${databases}): ${why}.`,
    { details: { databases } },
  );
}
