import {
  conditionTypes,
  findCondition,
  type Condition,
  type ConditionType,
  type MemberStatus,
  type Status,
} from "../../../crds/src/index.ts";
import { kubernetesTime } from "../base/duration.ts";
import { latestUndo } from "../members/last-undo.ts";
import { presumedPrimary, primaryOf, type Member } from "../members/member.ts";
import { selectorLabels } from "../objects/metadata.ts";
import { rolloutProblem, rolloutStatusOf } from "./canary/rollout-problem.ts";
import type { ClusterState } from "./cluster-state.ts";
import { acknowledgedWritesDurable } from "./conditions/acknowledged-writes-durable.ts";
import { backupsHealthy } from "./conditions/backups-healthy.ts";
import { bucketReachable } from "./conditions/bucket-reachable.ts";
import { fieldsOf, type ConditionValue } from "./conditions/condition.ts";
import { degraded } from "./conditions/degraded.ts";
import { progressing } from "./conditions/progressing.ts";
import { isReady, primaryElected, ready } from "./conditions/ready.ts";
import { replicating } from "./conditions/replicating.ts";
import { spread } from "./conditions/spread.ts";
import { successorReady, successorStatus } from "./conditions/successor-ready.ts";
import { commandOutage } from "./conditions/unfinished-command.ts";
import { latestFailover } from "./failover.ts";
import { masterStartOf } from "./master-start.ts";
import { phaseOf } from "./phase.ts";
import { completedSwitchover } from "./switchover.ts";

const MESSAGE_CHARS_MAX = 1024;
/**
 * How long the cluster must be Ready before the replacement of a stalled primary is forgotten. If
 * the next primary stalls sooner, the cause was not where the replaced one ran.
 */
const REPLACEMENT_KEPT_MS = 10 * 60_000;

const conditions: {
  readonly [T in ConditionType]: (state: ClusterState) => ConditionValue<T>;
} = {
  Ready: ready,
  PrimaryElected: primaryElected,
  Replicating: replicating,
  BucketReachable: bucketReachable,
  AcknowledgedWritesDurable: acknowledgedWritesDurable,
  Progressing: progressing,
  Degraded: degraded,
  Spread: spread,
  SuccessorReady: successorReady,
  BackupsHealthy: backupsHealthy,
};

/**
 * Builds a cluster's complete status from what the operator has observed. Records of the past, such
 * as the last snapshot and the last failover, are kept from the previous status if no member
 * reports them. The fields `primary`, `epoch`, `durable` and `lag` are left out while no primary
 * answers.
 */
export function statusOf(observed: ClusterState): Status {
  const state = withoutLostHistory(observed);
  const { cluster, members, nowMs } = state;
  const { metadata, spec, status: before } = cluster;
  const primary = primaryOf(members);
  const ship = primary?.report?.ship;
  const runs: Status = state.runs ?? before ?? {};
  const current = conditionTypes
    .filter((type) => type !== "BackupsHealthy" || spec.backup !== undefined)
    .map((type) => conditionOf(type, state));
  const result = {
    primary: servingPrimary(members),
    error: state.switchoverError?.slice(0, MESSAGE_CHARS_MAX),
  };

  return {
    conditions: withKstatus(current, state),
    phase: phaseOf(current, state),
    ...optionalField("observedGeneration", metadata.generation),
    replicas: members.length,
    readyReplicas: members.filter(isReady).length,
    selector: Object.entries(selectorLabels(cluster))
      .map(([key, value]) => `${key}=${value}`)
      .join(","),
    ...(primary === undefined
      ? {}
      : {
          primary: primary.name,
          epoch: primary.report?.epoch ?? 0,
          durable: { slot: primary.slot },
        }),
    ...optionalField("lag", ship && lagText(ship.durableLagSeconds)),
    members: members.map(memberStatus),
    successor: successorStatus(state, current),
    ...optionalField("lastSnapshot", snapshotOf(ship) ?? before?.lastSnapshot),
    ...optionalField("lastFailover", latestFailover(members, before)),
    ...optionalField("lastUndo", latestUndo(members, before)),
    ...optionalField("lastRebalance", state.rebalance ?? before?.lastRebalance),
    ...optionalField("replacement", state.replacement ?? keptReplacement(state, current)),
    ...optionalField(
      "switchoverAttempts",
      state.attempts?.length === 0 ? undefined : state.attempts,
    ),
    ...optionalField("masterStart", masterStartOf(state)),
    ...optionalField("rollout", rolloutStatusOf(state)),
    ...optionalField("preflight", runs.preflight),
    ...optionalField("founding", runs.founding),
    ...optionalField("backup", runs.backup),
    ...optionalField("drill", runs.drill),
    ...optionalField(
      "switchover",
      completedSwitchover(spec.switchover, before?.switchover, result, nowMs),
    ),
  };
}

/**
 * Adapts the conditions to the rules of kstatus (kubernetes-sigs/cli-utils), by which Flux and Helm
 * wait. It adds `Stalled` if a change has failed, and `Reconciling` if one is in progress.
 *
 * A resource that only waits for its cutover has reached its goal, because the cutover comes after
 * the installation. It has no condition `Ready`: kstatus would wait for one that isn't True, and
 * one that is True would tell scripts that a member serves.
 */
function withKstatus(current: Condition[], state: ClusterState): Condition[] {
  const { preflight } = state.runs ?? state.cluster.status ?? {};
  const isDown = commandOutage(state) !== undefined;
  if (preflight?.state === "Passed" && state.members.length === 0 && !isDown) {
    return current.filter(({ type }) => type !== "Ready");
  }

  const failure = state.specProblem ?? rolloutProblem(state)?.message;
  const source = findCondition({ conditions: current }, failure ? "Degraded" : "Progressing");
  if (source?.status !== "True") return current;
  const type = failure ? "Stalled" : "Reconciling";
  return [...current, { ...source, type, reason: "Consequence" }];
}

/**
 * Returns the state without the status fields about a previous, lost cluster, once the members may
 * initialize a new one. Epochs and slots then start again, and the old tails are gone.
 */
function withoutLostHistory(state: ClusterState): ClusterState {
  const { cluster, runs } = state;
  if (runs?.founding?.state !== "Allowed" || cluster.status === undefined) return state;
  const {
    lastFailover: _failover,
    lastSnapshot: _snapshot,
    lastRebalance: _rebalance,
    lastUndo: _undo,
    replacement: _replacement,
    successor: _successor,
    ...status
  } = cluster.status;
  return { ...state, cluster: { ...cluster, status } };
}

/**
 * Returns the name of the primary if it is a ready endpoint of the Service, and is not still
 * completing a switchover.
 */
function servingPrimary(members: readonly Member[]): string | undefined {
  const { name, report, serving } = presumedPrimary(members) ?? {};
  return serving === true && report?.isCompletingSwitchover !== true ? name : undefined;
}

/** Returns the previous `status.replacement`, until the cluster has been Ready for ten minutes. */
function keptReplacement(
  { cluster, nowMs }: ClusterState,
  current: Condition[],
): Status["replacement"] {
  const { status, lastTransitionTime = "" } = findCondition({ conditions: current }, "Ready") ?? {};
  const isOver = status === "True" && nowMs - Date.parse(lastTransitionTime) >= REPLACEMENT_KEPT_MS;
  return isOver ? undefined : cluster.status?.replacement;
}

/**
 * The conditions that follow from the members' reports. Even a failed reconciliation updates them.
 */
const REPORTED: readonly ConditionType[] = [
  "Ready",
  "PrimaryElected",
  "Replicating",
  "BucketReachable",
  "AcknowledgedWritesDurable",
  "SuccessorReady",
];

/**
 * Returns the previous status with a new phase, and with new values for the `REPORTED` conditions
 * that have changed between True, False and Unknown. The other conditions keep their reason and
 * message. Returns undefined if no condition has changed in that way.
 */
export function withCurrentReports(state: ClusterState): Status | undefined {
  const { status: before } = state.cluster;
  const was = before?.conditions ?? [];
  const all = was.map((each) => {
    const type = REPORTED.find((reported) => reported === each.type);
    const now = type === undefined ? each : conditionOf(type, state);
    return now.status === each.status ? each : now;
  });
  if (all.every((each, index) => each === was[index])) return undefined;
  return { ...before, conditions: all, phase: phaseOf(all, state) };
}

/** Computes one condition. It keeps its `lastTransitionTime` while its status stays the same. */
function conditionOf(type: ConditionType, state: ClusterState): Condition {
  const { metadata, status } = state.cluster;
  const value = conditions[type](state);
  const before = status?.conditions?.find((each) => each.type === type);
  return {
    type,
    ...fieldsOf(value),
    message: value.message.slice(0, MESSAGE_CHARS_MAX),
    lastTransitionTime:
      before?.status === value.status ? before.lastTransitionTime : kubernetesTime(state.nowMs),
    ...optionalField("observedGeneration", metadata.generation),
  };
}

/** Builds a member's entry in `status.members`, with its most important problem as the message. */
function memberStatus(member: Member): MemberStatus {
  const { name, role, slot, lagSeconds, report, podFailure, tlsError, nodeFailure } = member;
  const { halt, problems, since } = report ?? {};
  const error =
    halt === undefined
      ? (nodeFailure ?? podFailure ?? problems?.[0]?.message ?? tlsError)
      : `${halt.reason}: ${halt.advice ?? halt.remedy}`;
  return {
    name,
    role,
    slot,
    ...optionalField("lagSeconds", lagSeconds && Math.round(lagSeconds)),
    ...optionalField("since", since),
    ...optionalField("message", error?.slice(0, MESSAGE_CHARS_MAX)),
  };
}

/** Builds `status.lastSnapshot` from the primary's report, if that has a checkpoint. */
function snapshotOf(
  ship: NonNullable<Member["report"]>["ship"] | undefined,
): Status["lastSnapshot"] {
  if (ship?.lastCheckpointSlot === undefined) return undefined;
  const { lastCheckpointSlot: slot, lastCheckpointWallMs: ms } = ship;
  return {
    slot,
    ...optionalField("time", ms === undefined ? undefined : new Date(ms).toISOString()),
  };
}

/**
 * Formats a lag as `<1s`, `15s` or `2m`. It rounds coarsely, because each change of the status is a
 * write to the API server.
 */
function lagText(seconds: number): string {
  if (seconds < 1) return "<1s";
  if (seconds >= 60) return `${Math.round(seconds / 60)}m`;
  const rounded = Math.round(seconds / 5) * 5;
  return rounded === 0 ? "1s" : `${rounded}s`;
}

/** Returns `{ [key]: value }`, or an empty object if the value is undefined. */
function optionalField<K extends string, V>(key: K, value: V | undefined): Partial<Record<K, V>> {
  return value === undefined ? {} : ({ [key]: value } as Record<K, V>);
}
