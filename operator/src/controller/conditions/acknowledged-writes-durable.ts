import { primaryOf } from "../../members/member.ts";
import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";
import { lacksPrimary } from "./no-primary.ts";

type Value = ConditionValue<"AcknowledgedWritesDurable">;

/** The reasons that a sidecar reports if the setting is in force. */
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
  Adopting: "False",
  EarlierRun: "False",
} as const satisfies Record<string, Value["status"]>;

function isInForce(reason: string): reason is keyof typeof STATUS_BY_REASON {
  return Object.hasOwn(STATUS_BY_REASON, reason);
}

/** With `Async`, only the master's calls of the barrier make writes durable. */
function withAsync(name: string, reason: string, text: string): Value {
  const message = `${name} reports ${reason}. ${text}`;
  if (reason === "Barrier") return { status: "True", reason: "AsExpected", message };
  if (["NoWriteYet", "MasterStarting", "NotInspected"].includes(reason))
    return { status: "Unknown", reason: "NotObserved", message };
  return {
    status: "False",
    reason: "Disabled",
    message:
      "A write that the master acknowledges without calling the barrier can be lost with its machine. To prevent that, set spec.durability to OnSync or OnReply.",
  };
}

/**
 * Computes the condition `AcknowledgedWritesDurable`: whether every write that the master has
 * acknowledged survives a failover. It depends on what the primary reports, not on what the spec
 * says.
 */
export function acknowledgedWritesDurable(state: ClusterState): Value {
  const { cluster, members } = state;
  const primary = primaryOf(members);
  if (primary === undefined) return lacksPrimary(state, "Unknown");
  const { name, report } = primary;
  const { reason = "Async", message = "" } = report?.acknowledgedWrites ?? {};
  if (cluster.spec.durability === "Async") return withAsync(name, reason, message);
  const canBeLost = `Acknowledged writes of the master of ${name} can be lost`;
  if (!isInForce(reason)) {
    const why =
      "until its pod is replaced, because the pod is older than the change of spec.durability";
    return { status: "False", reason: "WritesUnprotected", message: `${canBeLost} ${why}.` };
  }
  const status = STATUS_BY_REASON[reason];
  if (status === "False")
    return { status, reason: "WritesUnprotected", message: `${canBeLost} (${reason}). ${message}` };
  return {
    status,
    reason: status === "True" ? "AsExpected" : "NotObserved",
    message: `${name} reports ${reason}. ${message}`,
  };
}
