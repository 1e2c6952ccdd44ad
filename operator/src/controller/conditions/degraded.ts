import { NEW_VOLUME_ANNOTATION } from "../../../../api/src/labels.ts";
import type { Status } from "../../../../crds/src/index.ts";
import type { Member } from "../../members/member.ts";
import { rolloutProblem } from "../canary/rollout-problem.ts";
import type { ClusterState } from "../cluster-state.ts";
import { causeText, isUnplanned, latestFailover } from "../failover.ts";
import { lastOutOfMemory } from "../../members/pod-failure.ts";
import type { ConditionValue } from "./condition.ts";
import { describeMember, isUnreachable, reportsError, sentences } from "./member-text.ts";

type Value = ConditionValue<"Degraded">;

const FAILOVER_RECENT_MS = 5 * 60_000;
/** Longer than MetaMasterNotReady waits until it fires. */
const OUT_OF_MEMORY_RECENT_MS = 60 * 60_000;

/** The most important problem. */
export function degraded(state: ClusterState): Value {
  const { members, specProblem, podCreationError, resize } = state;
  const problem = (reason: Value["reason"], message: string): Value => ({
    status: "True",
    reason,
    message,
  });
  if (specProblem !== undefined) {
    const effect =
      members.length === 0
        ? "The spec is not applied"
        : "The spec is not applied. The running members are not affected";
    return problem(specProblem.reason, sentences([specProblem.message, effect]));
  }
  const halted = members.find(({ role }) => role === "Halted");
  if (halted !== undefined) return problem("MemberHalted", describeMember(halted));
  const stranded = members.filter(({ nodeFailure }) => nodeFailure !== undefined);
  if (stranded.length > 0) return problem("NodeFailing", describeNodes(stranded));
  const rollout = rolloutProblem(state);
  if (rollout !== undefined) return problem(rollout.reason, rollout.message);
  if (podCreationError !== undefined)
    return problem("PodCreationFailed", `Kubernetes can't create pods: ${podCreationError}`);
  const failing = members.find(reportsError);
  if (failing !== undefined) return problem("MemberFailing", describeMember(failing));
  const unreachable = members.filter(isUnreachable);
  if (unreachable.length > 0)
    return problem("MemberUnreachable", sentences(unreachable.map(describeMember)));
  const outOfMemory = members
    .map(({ pod }) => lastOutOfMemory(pod))
    .find((each) => each !== undefined && state.nowMs - each.atMs < OUT_OF_MEMORY_RECENT_MS);
  if (outOfMemory !== undefined) return problem("OutOfMemory", outOfMemory.message);
  if (state.podUpdateError !== undefined) return problem("ApplyRejected", state.podUpdateError);
  if (resize?.error !== undefined) return problem("VolumeUpdateFailed", resize.error);
  for (const { name, report } of members)
    if (report?.warning !== undefined)
      return problem("MemberFailing", `${name}: ${report.warning}`);
  const failover = recentFailover(state);
  if (failover !== undefined) {
    const from = failover.from === undefined ? "" : ` from ${failover.from}`;
    const message = `${failover.to} took over${from}, because ${causeText(failover)}.`;
    return problem("RecentFailover", message);
  }
  return { status: "False", reason: "AsExpected", message: "No problem is known." };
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
