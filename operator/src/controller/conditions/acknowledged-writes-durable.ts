import { primaryOf } from "../../members/member.ts";
import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";
import { noPrimaryCondition } from "./no-primary.ts";
import { bypassProblem } from "./user-services.ts";

type Value = ConditionValue<"AcknowledgedWritesDurable">;

/** The condition's status for each reason that a sidecar with `OnSync` or `OnReply` reports. */
const STATUS_BY_REASON = {
  OnReply: "True",
  OnSync: "True",
  MasterStarting: "Unknown",
  NoSyncYet: "Unknown",
  NoReplyYet: "Unknown",
  RepliesOnly: "Unknown",
  NotInspected: "Unknown",
  LibraryNotLoaded: "False",
  NeverSyncs: "False",
  WritesOutside: "False",
  ManualWalFlush: "False",
  NoWal: "False",
  MappedFile: "False",
  DirectClients: "False",
  FileTooLarge: "False",
  FileNameUnsupported: "False",
  FileUnreadable: "False",
  EarlierRun: "False",
} as const satisfies Record<string, Value["status"]>;

/** Whether this is a reason that a sidecar reports when it runs with `OnSync` or `OnReply`. */
function isInForce(reason: string): reason is keyof typeof STATUS_BY_REASON {
  return Object.hasOwn(STATUS_BY_REASON, reason);
}

/**
 * Computes the condition for `durability: Async`, from the `reason` and `text` that the primary
 * `name` reports. It is True only if the master calls the barrier itself.
 */
function asyncCondition(name: string, reason: string, text: string): Value {
  const message = `${name} reports ${reason}. ${text}`;
  if (reason === "Barrier") return { status: "True", reason: "AsExpected", message };
  if (["NoWriteYet", "MasterStarting", "NotInspected"].includes(reason)) {
    return { status: "Unknown", reason: "NotObserved", message };
  }
  return {
    status: "False",
    reason: "Disabled",
    message:
      "A write that the master acknowledges without calling the barrier can be lost if its machine fails. To prevent that, set spec.durability to OnSync or OnReply.",
  };
}

/**
 * Computes the condition `AcknowledgedWritesDurable`: whether every write that the master has
 * acknowledged survives a failover. It depends on what the primary reports and on where the
 * Services lead, not on what the spec says.
 */
export function acknowledgedWritesDurable(state: ClusterState): Value {
  const { cluster, members } = state;
  const primary = primaryOf(members);
  if (primary === undefined) return noPrimaryCondition(state, "Unknown");

  const { name, report } = primary;
  const { reason = "Async", message = "" } = report?.acknowledgedWrites ?? {};
  if (cluster.spec.durability === "Async") return asyncCondition(name, reason, message);

  const canBeLost = `Writes that the master of ${name} has acknowledged can be lost`;
  if (!isInForce(reason)) {
    const why =
      "until its pod is replaced, because the pod was created before spec.durability changed";
    return { status: "False", reason: "WritesUnprotected", message: `${canBeLost} ${why}.` };
  }

  const status = STATUS_BY_REASON[reason];
  const bypass = bypassProblem(cluster.spec, members, state.userServices ?? []);
  if (bypass !== undefined && status !== "False") {
    return { status: "False", reason: "WritesUnprotected", message: bypass };
  }
  if (status === "False") {
    return { status, reason: "WritesUnprotected", message: `${canBeLost} (${reason}). ${message}` };
  }
  return {
    status,
    reason: status === "True" ? "AsExpected" : "NotObserved",
    message: `${name} reports ${reason}. ${message}`,
  };
}
