import { canTakeOver, primaryOf, unreachablePrimary, type Member } from "../../members/member.ts";
import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";
import {
  describeMember,
  describeUnreachablePrimary,
  isUnreachable,
  reportsError,
  sentences,
} from "./member-text.ts";
import { creationError, explainNoPrimary, isLedElsewhere } from "./no-primary.ts";
import { closedPorts, outageOf } from "./outage.ts";
import { keepVolumes, waitingForTails } from "./successor-ready.ts";

/** A standby is ready when it can take over. */
export function isReady(member: Member): boolean {
  return (member.role === "Primary" && !member.deleting) || canTakeOver(member);
}

/** Not ready, but without a known problem. */
export function isStarting(member: Member): boolean {
  const hasProblem = member.role === "Halted" || isUnreachable(member) || reportsError(member);
  return !isReady(member) && !hasProblem;
}

/** True if a client can write through the Service. Missing standbys only change the reason. */
export function ready(state: ClusterState): ConditionValue<"Ready"> {
  const { members, replicas, specProblem } = state;
  if (specProblem !== undefined && members.length === 0)
    return { status: "False", reason: "SpecInvalid", message: specProblem.message };
  if (replicas === 0) return scaledToZero(state);
  const outage = outageOf(state);
  if (outage !== undefined) return outage;
  const primary = primaryText(state);
  const count = members.filter(isReady).length;
  if (count >= replicas) {
    const message = `${primary}. ${standbyCount(count - 1)} it.`;
    return { status: "True", reason: "AllMembersReady", message };
  }
  const message = sentences([
    `${primary}. ${count} of ${replicas} members are ready`,
    ...members.filter((member) => !isReady(member)).map(describeMember),
    ...creationError(state),
  ]);
  return { status: "True", reason: "MembersMissing", message };
}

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

function scaledToZero(state: ClusterState): ConditionValue<"Ready"> {
  const { members } = state;
  if (members.length === 0) {
    const [where = "The data is in the bucket"] = keepVolumes(state);
    const message = sentences(["No pod runs, because spec.replicas is 0", where]);
    return { status: "False", reason: "ScaledToZero", message };
  }
  const message = sentences(["Waiting for the members to stop", ...members.map(describeMember)]);
  return { status: "False", reason: "ScalingToZero", message };
}

export function primaryElected(state: ClusterState): ConditionValue<"PrimaryElected"> {
  const { members, replicas } = state;
  if (replicas === 0 && members.length === 0) {
    const message = "No pod runs, because spec.replicas is 0.";
    return { status: "False", reason: "ScaledToZero", message };
  }
  const primary = primaryOf(members);
  if (primary !== undefined) {
    const message = `${primary.name} is primary in epoch ${primary.report?.epoch ?? 0}.`;
    return { status: "True", reason: "Elected", message };
  }
  const waiting = waitingForTails(state);
  if (waiting !== undefined) return waiting;
  const unreachable = unreachablePrimary(members);
  if (unreachable !== undefined) {
    const message = describeUnreachablePrimary(unreachable);
    return { status: "Unknown", reason: "PrimaryUnreachable", message };
  }
  return { status: "False", reason: whyNoPrimary(members), message: explainNoPrimary(state) };
}

function whyNoPrimary(members: readonly Member[]): ConditionValue<"PrimaryElected">["reason"] {
  if (members.some(isLedElsewhere)) return "LedElsewhere";
  const canElect = members.some(({ role }) =>
    ["Syncing", "Standby", "Promoting", "Fencing"].includes(role),
  );
  return canElect ? "Electing" : "NoCandidate";
}

/** `2 standbys follow` */
export function standbyCount(count: number): string {
  if (count === 0) return "No standby follows";
  return count === 1 ? "1 standby follows" : `${count} standbys follow`;
}
