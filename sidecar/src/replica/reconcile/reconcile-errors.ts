import { isUnreadableObject } from "../disk/unreadable-object.ts";
import { MetaMasterError, hasCode } from "../../base/errors.ts";
import { startEmpty } from "../../base/only-copy.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";

/** The log doesn't go back that far, or an object can't be read. A newer snapshot may help. */
export function isOutOfReach(error: unknown): boolean {
  const isTrimmed = ["TrimmedAway", "LogGap", "TargetTooOld"].some((code) => hasCode(error, code));
  return isTrimmed || isUnreadableObject(error);
}

export function adoptionDamaged(why: string): MetaMasterError {
  return new MetaMasterError(
    "AdoptionDamaged",
    "corrupt",
    `These databases are damaged or incomplete, and the bucket has no copy of them yet: ${why}`,
    {
      hint: "MetaMaster changed nothing. Open the databases once with the master's own tools, so that RocksDB recovers them, or restore a backup. Then resume the member.",
    },
  );
}

export function entriesLost(slot: number, snapshot: number): MetaMasterError {
  return new MetaMasterError(
    "LogGap",
    "corrupt",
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
    "invalid",
    `The databases on this disk can't be compared with the bucket yet (${databases}): ${why}.`,
    {
      hint: `MetaMaster retries, and compares them after the primary's first checkpoint. To start a cluster with these databases, use an empty prefix and set \`bootstrap: Adopt\` on every member. ${startEmpty("To join without them")}`,
      details: { databases },
    },
  );
}
