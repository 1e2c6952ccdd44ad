import { RESTARTED_ANNOTATION } from "../../../../api/src/labels.ts";
import { findCondition, type MetaMasterCluster } from "../../../../crds/src/index.ts";
import type { ProgressReason } from "../action.ts";
import { pendingReload } from "../changes/reloading.ts";
import type { ClusterState } from "../cluster-state.ts";
import { hasHadPrimary } from "../failover.ts";
import { consequence, type ConditionValue } from "./condition.ts";
import { describeMember, sentences } from "./member-text.ts";
import { isStarting } from "./ready.ts";
import { cutoverReminder } from "./unfinished-command.ts";

type Value = ConditionValue<"Progressing">;

/** The reason of `Progressing` for each type of action. */
const reasons = {
  Switchover: "SwitchingOver",
  SetReplicas: "Updating",
  DeletePod: "Updating",
  MarkCanary: "Updating",
  MarkVolume: "Updating",
} as const;

/** Computes the condition `Progressing`: which change the operator makes or waits for. */
export function progressing(state: ClusterState): Value {
  const { cluster, members, action, replicas, specProblem, resize, deletion } = state;
  const planned = ongoingPlannedReason(cluster);
  if (cluster.metadata.deletionTimestamp !== undefined) {
    return active("Deleting", deletion ?? "The cluster is being deleted.");
  }
  if (action.type !== "Nothing") {
    const reason = action.type === "Wait" ? action.reason : reasons[action.type];
    return active(reason, action.message);
  }
  if (specProblem !== undefined) return consequence("False", "The spec is not applied", "Degraded");

  if (members.length < replicas) {
    const message = `${members.length} of ${replicas} pods exist.`;
    return planned === undefined
      ? { status: "False", reason: "AsExpected", message }
      : active(planned, message);
  }
  if (members.length > replicas) {
    const stopping = members.filter(({ ordinal }) => ordinal >= replicas).map(({ name }) => name);
    return active("Updating", `Waiting for ${stopping.join(", ")} to stop.`);
  }

  const starting = planned && members.find(isStarting);
  if (planned !== undefined && starting !== undefined) {
    const message = [`Waiting until ${starting.name} is ready`, describeMember(starting)];
    return active(planned, sentences(message));
  }

  const reminder = cutoverReminder(cluster);
  if (reminder !== undefined) return active("UpdatePaused", reminder);

  const reload = pendingReload(cluster, members);
  if (reload !== undefined) return active("Reloading", reload);
  if (resize?.progress !== undefined) return active("Updating", resize.progress);
  return { status: "False", reason: "AsExpected", message: stableMessage(state) };
}

/**
 * Returns the reason of the planned change that the previous status shows, or undefined if it shows
 * none. The first start of a cluster counts as `Updating`.
 *
 * Such a change lasts until the new or replaced members are ready. A pod that disappears without
 * one is a problem, and not progress.
 */
function ongoingPlannedReason({ status }: MetaMasterCluster): ProgressReason | undefined {
  if (!hasHadPrimary(status)) return "Updating";
  const before = findCondition(status, "Progressing")?.reason;
  return before === "Updating" || before === "SwitchingOver" ? before : undefined;
}

/** Builds a `Progressing` condition with the status True. */
function active(reason: ProgressReason, message: string): Value {
  return { status: "True", reason, message };
}

/**
 * Returns the message for a cluster in which nothing is changing. If the sidecars' image is
 * outdated, the message says how to update it.
 */
function stableMessage({ cluster, outdatedSidecar }: ClusterState): string {
  const { name } = cluster.metadata;
  return outdatedSidecar === undefined
    ? "Nothing is changing."
    : `Nothing is changing. The members run the sidecar ${outdatedSidecar}, but this operator uses a different image. To update them one by one, run: kubectl annotate mmc ${name} ${RESTARTED_ANNOTATION}="$(date)" --overwrite`;
}
