import { primaryOf, unreachablePrimary } from "../../members/member.ts";
import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";
import { describeUnreachablePrimary } from "./member-text.ts";
import { noPrimaryReason } from "./switching-over.ts";

type Value = ConditionValue<"AcknowledgedWritesDurable">;

/** The reasons that a sidecar reports if the setting is in force. */
const STATUS_BY_REASON = {
  OnReply: "True",
  OnSync: "True",
  MasterStarting: "Unknown",
  NoSyncYet: "Unknown",
  NoReplyYet: "Unknown",
  LibraryNotLoaded: "False",
  NeverSyncs: "False",
  WritesOutside: "False",
  ManualWalFlush: "False",
  MappedFile: "False",
  FileTooLarge: "False",
  FileNameUnsupported: "False",
  Adopting: "False",
} as const satisfies Partial<Record<Value["reason"], Value["status"]>>;

function isInForce(reason: string): reason is keyof typeof STATUS_BY_REASON {
  return Object.hasOwn(STATUS_BY_REASON, reason);
}

/** Depends on what the primary reports, not on what the spec says. */
export function acknowledgedWritesDurable(state: ClusterState): Value {
  const { cluster, members } = state;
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
    return { status: "Unknown", reason: noPrimaryReason(state), message: "There is no primary." };
  const { name, report } = primary;
  const { reason = "Async", message = "" } = report?.acknowledgedWrites ?? {};
  const canBeLost = `Acknowledged writes of the master of ${name} can be lost`;
  if (!isInForce(reason)) {
    const why =
      "until its pod is replaced, because the pod is older than the change of spec.durability";
    return { status: "False", reason: "NotInForce", message: `${canBeLost} ${why}.` };
  }
  const status = STATUS_BY_REASON[reason];
  return {
    status,
    reason,
    message: `${status === "False" ? `${canBeLost}.` : `${name}:`} ${message}`,
  };
}
