import { primaryOf, unreachablePrimary } from "../../members/member.ts";
import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";
import { describeUnreachablePrimary } from "./member-text.ts";

type Value = ConditionValue<"AcknowledgedWritesDurable">;

/** What the sidecar reports if the setting is in force, but doesn't protect the master. */
const PROBLEMS = {
  LibraryNotLoaded:
    "its syncs don't reach the sidecar. If the master is statically linked, set spec.durability to OnReply. If it is dynamically linked, make sure that its start script keeps LD_PRELOAD. If it has file capabilities, list the library in /etc/ld.so.preload. If nothing helps, use OnReply.",
  NeverSyncs: "it doesn't sync its writes. Set spec.durability to OnReply.",
  ManualWalFlush:
    "with manual_wal_flush, it may answer before it writes to the WAL. Set spec.durability to OnSync. A statically linked master needs a dynamic build for that, or must call the barrier.",
  Adopting:
    "existing databases, or writes made during their first upload, are not in the bucket yet.",
  ReplacingDatabase:
    "it has removed a database, and until the new one is in the bucket, its syncs of extra files don't wait.",
} as const;

/** Depends on what the primary reports, not on what the spec says. */
export function acknowledgedWritesDurable({ cluster, members }: ClusterState): Value {
  if (cluster.spec.durability === "Async") {
    const message =
      "A write that the master acknowledges without calling the barrier can be lost with its machine. To prevent that, set spec.durability to OnSync or OnReply.";
    return { status: "False", reason: "Async", message };
  }
  const unreachable = unreachablePrimary(members);
  if (unreachable !== undefined) {
    const message = describeUnreachablePrimary(unreachable);
    return { status: "Unknown", reason: "PrimaryUnreachable", message };
  }
  const primary = primaryOf(members);
  if (primary === undefined)
    return { status: "Unknown", reason: "NoPrimary", message: "There is no primary." };
  return valueOf(primary.name, primary.report?.acknowledgedWrites?.reason ?? "Async");
}

/** `reported`: from the sidecar of the primary. */
function valueOf(name: string, reported: string): Value {
  const canBeLost = `Acknowledged writes of the master of ${name} can be lost`;
  switch (reported) {
    case "OnReply": {
      const message = `${name} holds the master's replies back until its writes are in the bucket.`;
      return { status: "True", reason: reported, message };
    }
    case "OnSync": {
      const message = `Each sync of the master of ${name} waits until its writes are in the bucket.`;
      return { status: "True", reason: reported, message };
    }
    case "NoSyncYet":
      return {
        status: "Unknown",
        reason: reported,
        message: `The master of ${name} has written, but synced no write yet.`,
      };
    case "MasterStarting":
      return {
        status: "Unknown",
        reason: "MasterStarting",
        message: `The master of ${name} is starting.`,
      };
    case "LibraryNotLoaded":
    case "NeverSyncs":
    case "ManualWalFlush":
    case "Adopting":
    case "ReplacingDatabase":
      return { status: "False", reason: reported, message: `${canBeLost}: ${PROBLEMS[reported]}` };
    default: {
      const message = `${canBeLost} until its pod is replaced, because the pod is older than the change of spec.durability.`;
      return { status: "False", reason: "NotInForce", message };
    }
  }
}
