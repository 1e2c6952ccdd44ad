import {
  conditionTypes,
  findCondition,
  type Condition,
  type ConditionType,
  type MemberStatus,
  type Status,
} from "../../../crds/src/index.ts";
import { timeAt } from "../base/duration.ts";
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
import { latestFailover } from "./failover.ts";
import { masterStartOf } from "./master-start.ts";
import { phaseOf } from "./phase.ts";
import { completedSwitchover } from "./switchover.ts";

const MESSAGE_CHARS_MAX = 1024;
/** If the next primary fails sooner, the cause was not the place of the replaced one. */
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
 * Builds a cluster's complete status from what the operator has observed. What no member reports at
 * the moment is kept from the previous status.
 */
export function statusOf(observed: ClusterState): Status {
  const state = withoutLostHistory(observed);
  const { cluster, members, nowMs } = state;
  const { metadata, spec, status: before } = cluster;
  const primary = primaryOf(members);
  const ship = primary?.report?.ship;
  const current = conditionTypes
    .filter((type) => type !== "BackupsHealthy" || spec.backup !== undefined)
    .map((type) => conditionOf(type, state));
  const result = {
    primary: servingPrimary(members),
    error: state.switchoverError?.slice(0, MESSAGE_CHARS_MAX),
  };
  return {
    conditions: [...current, ...kstatusOf(current, state)],
    phase: phaseOf(current, state),
    ...given("observedGeneration", metadata.generation),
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
    ...given("lag", ship && lagText(ship.durableLagSeconds)),
    members: members.map(memberStatus),
    successor: successorStatus(state, current),
    ...given("lastSnapshot", snapshotOf(ship) ?? before?.lastSnapshot),
    ...given("lastFailover", latestFailover(members, before)),
    ...given("lastUndo", latestUndo(members, before)),
    ...given("lastRebalance", state.rebalance ?? before?.lastRebalance),
    ...given("replacement", state.replacement ?? keptReplacement(state, current)),
    ...given("switchoverAttempts", state.attempts?.length === 0 ? undefined : state.attempts),
    ...given("masterStart", masterStartOf(state)),
    ...given("rollout", rolloutStatusOf(state)),
    ...given("founding", (state.runs ?? before)?.founding),
    ...given("backup", (state.runs ?? before)?.backup),
    ...given("drill", (state.runs ?? before)?.drill),
    ...given("switchover", completedSwitchover(spec.switchover, before?.switchover, result, nowMs)),
  };
}

/**
 * Flux and Helm wait by the rules of kstatus (kubernetes-sigs/cli-utils): `Stalled` has failed, and
 * `Reconciling` is in progress. Both exist only while they are true.
 */
function kstatusOf(current: Condition[], state: ClusterState): Condition[] {
  const failure = state.specProblem ?? rolloutProblem(state)?.message;
  const source = findCondition({ conditions: current }, failure ? "Degraded" : "Progressing");
  if (source?.status !== "True") return [];
  return [{ ...source, type: failure ? "Stalled" : "Reconciling", reason: "Consequence" }];
}

/** The epochs and slots of a new history start again, and the old tails are gone. */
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

/** If the primary doesn't answer, the Service shows whether its master serves. */
function servingPrimary(members: readonly Member[]): string | undefined {
  const { name, report, serving } = presumedPrimary(members) ?? {};
  return (report === undefined ? serving : report.isCompletingSwitchover !== true)
    ? name
    : undefined;
}

function keptReplacement(
  { cluster, nowMs }: ClusterState,
  current: Condition[],
): Status["replacement"] {
  const { status, lastTransitionTime = "" } = findCondition({ conditions: current }, "Ready") ?? {};
  const isOver = status === "True" && nowMs - Date.parse(lastTransitionTime) >= REPLACEMENT_KEPT_MS;
  return isOver ? undefined : cluster.status?.replacement;
}

/**
 * These follow from the members' reports, so a failed reconciliation doesn't leave them as they
 * were.
 */
const REPORTED: readonly ConditionType[] = [
  "Ready",
  "PrimaryElected",
  "Replicating",
  "BucketReachable",
  "AcknowledgedWritesDurable",
  "SuccessorReady",
];

/** The previous status with the current `REPORTED` conditions and phase; undefined: as before. */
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

function conditionOf(type: ConditionType, state: ClusterState): Condition {
  const { metadata, status } = state.cluster;
  const value = conditions[type](state);
  const before = status?.conditions?.find((each) => each.type === type);
  return {
    type,
    ...fieldsOf(value),
    message: value.message.slice(0, MESSAGE_CHARS_MAX),
    lastTransitionTime:
      before?.status === value.status ? before.lastTransitionTime : timeAt(state.nowMs),
    ...given("observedGeneration", metadata.generation),
  };
}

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
    ...given("lagSeconds", lagSeconds && Math.round(lagSeconds)),
    ...given("since", since),
    ...given("message", error?.slice(0, MESSAGE_CHARS_MAX)),
  };
}

function snapshotOf(
  ship: NonNullable<Member["report"]>["ship"] | undefined,
): Status["lastSnapshot"] {
  if (ship?.lastCheckpointSlot === undefined) return undefined;
  const { lastCheckpointSlot: slot, lastCheckpointWallMs: ms } = ship;
  return { slot, ...given("time", ms === undefined ? undefined : new Date(ms).toISOString()) };
}

/** Rounded, because each change of the status is a write to the API server. */
function lagText(seconds: number): string {
  if (seconds < 1) return "<1s";
  return seconds < 60 ? `${Math.round(seconds / 5) * 5 || 1}s` : `${Math.round(seconds / 60)}m`;
}

/** Leaves out the key of an undefined value. */
function given<K extends string, V>(key: K, value: V | undefined): Partial<Record<K, V>> {
  return value === undefined ? {} : ({ [key]: value } as Record<K, V>);
}
