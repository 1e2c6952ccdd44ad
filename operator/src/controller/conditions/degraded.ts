import { NEW_VOLUME_ANNOTATION } from "../../../../api/src/labels.ts";
import { ownWarnings } from "../../../../api/src/problems.ts";
import type { ConditionType, Status } from "../../../../crds/src/index.ts";
import { isPrefixEmpty } from "../../members/empty-prefix.ts";
import { reportedError, type Member } from "../../members/member.ts";
import { rolloutProblem } from "../canary/rollout-problem.ts";
import type { ClusterState } from "../cluster-state.ts";
import { causeText, isUnplanned, latestFailover } from "../failover.ts";
import { lastOutOfMemory } from "../../members/pod-failure.ts";
import { isHeldBack } from "../founding/founding-verdict.ts";
import { bucketReachable } from "./bucket-reachable.ts";
import { consequence, type ConditionValue } from "./condition.ts";
import { describeMember, isUnreachable, reportsError, sentences } from "./member-text.ts";
import { foundingOutage, isLedElsewhere, missingOrdinals } from "./no-primary.ts";
import { ready } from "./ready.ts";

type Value = ConditionValue<"Degraded">;

const FAILOVER_RECENT_MS = 5 * 60_000;
/**
 * How long `Degraded` reports that a container ran out of memory: longer than MetaMasterNotReady
 * waits until it fires.
 */
const OUT_OF_MEMORY_RECENT_MS = 60 * 60_000;

/**
 * Computes the condition `Degraded`: the most important problem that no other condition reports.
 */
export function degraded(state: ClusterState, owners = otherOwners(state)): Value {
  const { members, specProblem, podCreationError, resize } = state;
  if (specProblem !== undefined) {
    const effect =
      members.length === 0
        ? "The spec is not applied"
        : "The spec is not applied. The running members are not affected";
    return problem("SpecNotApplied", sentences([specProblem, effect]));
  }
  const halted = members.filter(({ role }) => role === "Halted");
  if (halted.length > 0)
    return problem("MemberHalted", describeFirst(halted, "have halted"), halted);
  const stranded = members.filter(({ nodeFailure }) => nodeFailure !== undefined);
  if (stranded.length > 0) return problem("NodeFailing", describeNodes(stranded), stranded);
  const rollout = rolloutProblem(state);
  if (rollout !== undefined) return problem(rollout.reason, rollout.message);
  if (podCreationError !== undefined) {
    const message = `Kubernetes can't create pods: ${podCreationError}`;
    return { ...problem("ResourceRefused", message), explains: missingOrdinals(state) };
  }
  const staying = members.filter((each) => !isEvicted(each));
  const failing = staying.filter((each) => reportsError(each) && !owners.has(each.ordinal));
  if (failing.length > 0) return problem("MemberFailing", describeFirst(failing, "fail"), failing);
  const unreachable = members.filter((each) => isUnreachable(each) && !owners.has(each.ordinal));
  if (unreachable.length > 0)
    return problem("MemberUnreachable", sentences(unreachable.map(describeMember)), unreachable);
  const outOfMemory = members
    .map(({ pod }) => lastOutOfMemory(pod))
    .find((each) => each !== undefined && state.nowMs - each.atMs < OUT_OF_MEMORY_RECENT_MS);
  if (outOfMemory !== undefined) return problem("OutOfMemory", outOfMemory.message);
  if (state.podUpdateError !== undefined) return problem("SpecNotApplied", state.podUpdateError);
  if (resize?.error !== undefined) return problem("ResourceRefused", resize.error);
  for (const { name, report } of staying) {
    const [warning] = ownWarnings(report?.problems);
    if (warning !== undefined) return problem("MemberFailing", `${name}: ${warning.message}`);
  }
  if (state.serviceProblem !== undefined) return problem("SpecNotApplied", state.serviceProblem);
  const failover = recentFailover(state);
  if (failover !== undefined) {
    const from = failover.from === undefined ? "" : ` from ${failover.from}`;
    const message = `${failover.to} took over${from}, because ${causeText(failover)}.`;
    return problem("RecentFailover", message);
  }
  for (const member of members) {
    const owner = owners.get(member.ordinal);
    if (owner !== undefined && (reportsError(member) || isUnreachable(member)))
      return consequence("True", `${member.name} has a problem`, owner);
  }
  const message = "No problem of the spec, a member or a node is known.";
  return { status: "False", reason: "AsExpected", message };
}

/**
 * The pod stops, or waits for a cordoned node, as in each drain. `Replicating` reports that as a
 * missing standby, with the member's error.
 */
function isEvicted({ pod, deleting }: Member): boolean {
  const scheduled = pod.status?.conditions?.find(({ type }) => type === "PodScheduled");
  return deleting || (scheduled?.message ?? "").includes("were unschedulable");
}

/** By ordinal, the condition that reports why a member fails. */
export function ownersOfFailures(state: ClusterState): ReadonlyMap<number, ConditionType> {
  const owners = otherOwners(state);
  for (const ordinal of degraded(state, owners).explains ?? []) owners.set(ordinal, "Degraded");
  return owners;
}

function otherOwners(state: ClusterState): Map<number, ConditionType> {
  const { members, action } = state;
  const owners = new Map<number, ConditionType>();
  if (action.type === "Wait" && action.explains !== undefined)
    owners.set(action.explains, "Progressing");
  if (ready(state).reason === "LedElsewhere")
    for (const member of members)
      if (isLedElsewhere(member) && member.podFailure === undefined)
        owners.set(member.ordinal, "Ready");
  // After a permit, the members need a moment to read it.
  if (
    foundingOutage(state) !== undefined ||
    (isPrefixEmpty(members) && isHeldBack(state.cluster.spec))
  )
    for (const member of members)
      if (
        reportedError(member.report)?.code === "ClusterNotFounded" &&
        member.podFailure === undefined
      )
        owners.set(member.ordinal, "Ready");
  for (const ordinal of bucketReachable(state).explains ?? [])
    owners.set(ordinal, "BucketReachable");
  return owners;
}

function problem(reason: Value["reason"], message: string, about: readonly Member[] = []): Value {
  return { status: "True", reason, message, explains: about.map(({ ordinal }) => ordinal) };
}

/** Members often have the same long error. `status.members` has that of each. */
function describeFirst(members: readonly Member[], state: string): string {
  const all = `${members.map(({ name }) => name).join(", ")} ${state}.`;
  return [...(members.length > 1 ? [all] : []), ...members.slice(0, 1).map(describeMember)].join(
    " ",
  );
}

function describeNodes(members: readonly Member[]): string {
  const lost = members.find(({ report }) => report === undefined);
  const remedy =
    lost &&
    `If the node is gone forever, move the member to a new volume: kubectl annotate pod ${lost.name} ${NEW_VOLUME_ANNOTATION}=true`;
  return sentences([
    ...members.map(({ name, nodeFailure }) => `${name}: ${nodeFailure}`),
    ...(remedy === undefined ? [] : [remedy]),
  ]);
}

function recentFailover({ cluster, members, nowMs }: ClusterState): Status["lastFailover"] {
  // Without members no reconciliation would end the condition.
  if (members.length === 0) return undefined;
  const failover = latestFailover(members, cluster.status);
  const isRecent = failover !== undefined && nowMs - Date.parse(failover.time) < FAILOVER_RECENT_MS;
  return isRecent && isUnplanned(failover) ? failover : undefined;
}
