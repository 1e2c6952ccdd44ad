import type { Spec } from "../../../../crds/src/index.ts";
import { canTakeOver, primaryOf, type Member } from "../../members/member.ts";
import type { ClusterState } from "../cluster-state.ts";
import { masterStartOf, startTexts } from "../master-start.ts";
import { consequence, type ConditionValue } from "./condition.ts";
import { describeMember, isUnreachable, hasKnownFailure, sentences } from "./member-text.ts";
import { keepVolumesAdvice, noPrimaryCondition, waitingForTails } from "./no-primary.ts";
import { closedPorts, outageOf } from "./outage.ts";
import { commandOutage } from "./unfinished-command.ts";
import { clientServiceOutage } from "./user-services.ts";

/**
 * Whether a member counts as ready: a primary that is not being deleted, or a standby that can take
 * over.
 */
export function isReady(member: Member): boolean {
  return (member.role === "Primary" && !member.deleting) || canTakeOver(member);
}

/** Whether a member is not ready yet, but has no known problem. */
export function isStarting(member: Member): boolean {
  const hasProblem = member.role === "Halted" || isUnreachable(member) || hasKnownFailure(member);
  return !isReady(member) && !hasProblem;
}

/**
 * Computes the condition `Ready`, which is True if a client can write through the Service. Missing
 * standbys only change the message.
 */
export function ready(state: ClusterState): ConditionValue<"Ready"> {
  const { members, replicas } = state;
  const outage =
    commandOutage(state) ??
    awaitingCutover(state) ??
    (replicas === 0 ? scaledToZero(state) : outageOf(state)) ??
    clientServiceOutage(state);
  if (outage !== undefined) return outage;

  const count = members.filter(isReady).length;
  const standbys =
    count >= replicas
      ? `${standbyCountText(count - 1)} it`
      : `${count} of ${replicas} members are ready`;
  const caveat = hasHealthCheck(state.cluster.spec) ? [] : [NO_HEALTH_CHECK];
  const hasBacklog = primaryOf(members)?.report?.successor?.backlog !== undefined;
  const risk = hasBacklog ? ["Its newest writes are on two disks only. See BucketReachable"] : [];
  const message = sentences([primaryText(state), standbys, ...risk, ...caveat]);
  return { status: "True", reason: "AsExpected", message };
}

/** The warning in the message of `Ready` if the spec has no health check. */
export const NO_HEALTH_CHECK = "Without spec.health, a hang of the master may go unnoticed";

/** Whether the sidecar checks the master's health, by `spec.health` or on its first proxied port. */
export function hasHealthCheck({ health, durability }: Spec): boolean {
  return durability === "OnReply" || (health?.http ?? health?.tcp ?? health?.exec) !== undefined;
}

/**
 * Says which member is primary, and mentions closed ports or a Service that only works within a
 * node.
 */
function primaryText(state: ClusterState): string {
  const primary = primaryOf(state.members);
  const closed = primary === undefined ? [] : closedPorts(state, primary).closed;
  const note = closed.length === 0 ? "" : `, but nothing listens on its port ${closed.join(", ")}`;
  const local =
    state.service?.spec?.internalTrafficPolicy === "Local"
      ? ". With internalTrafficPolicy: Local, only pods on its node reach it"
      : "";
  return `${primary?.name} is primary${note}${local}`;
}

/**
 * Computes the condition `Ready`, which is always False, while the StatefulSet that is to be
 * adopted still exists. Returns undefined at other times.
 */
function awaitingCutover(state: ClusterState): ConditionValue<"Ready"> | undefined {
  const { cluster, members, runs } = state;
  const { preflight } = runs ?? cluster.status ?? {};
  if (preflight === undefined || members.length > 0) return undefined;

  const fact = `No member runs until the StatefulSet ${cluster.metadata.name} is replaced`;
  return consequence("False", fact, preflight.state === "Failed" ? "Degraded" : "Progressing");
}

/**
 * Computes the condition `Ready`, which is always False, for a cluster with zero desired members.
 */
function scaledToZero(state: ClusterState): ConditionValue<"Ready"> {
  const { members } = state;
  if (members.length === 0) {
    const [where = "The data is in the bucket"] = keepVolumesAdvice(state);
    const message = sentences(["No pod runs, because spec.replicas is 0", where]);
    return { status: "False", reason: "ScaledToZero", message };
  }

  const message = sentences(["Waiting for the members to stop", ...members.map(describeMember)]);
  // The members of a cluster that waits for tails are not stopped.
  return waitingForTails(state) ?? { status: "False", reason: "ScaledToZero", message };
}

/**
 * Computes the condition `PrimaryElected`: whether a member is primary, even if its master is still
 * starting.
 */
export function primaryElected(state: ClusterState): ConditionValue<"PrimaryElected"> {
  const primary = primaryOf(state.members);
  if (primary === undefined) return noPrimaryCondition(state, "False");
  const what = `${primary.name} is primary in epoch ${primary.report?.epoch ?? 0}`;
  const message = sentences([what, ...startTexts(masterStartOf(state))]);
  return { status: "True", reason: "AsExpected", message };
}

/** Says in words how many standbys follow, such as `2 standbys follow`. */
export function standbyCountText(count: number): string {
  if (count === 0) return "No standby follows";
  return count === 1 ? "1 standby follows" : `${count} standbys follow`;
}
