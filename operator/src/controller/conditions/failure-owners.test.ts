import type { V1Pod } from "@kubernetes/client-node";
import { describe, expect, test } from "@jest/globals";
import { conditionTypes, type Phase } from "../../../../crds/src/index.ts";
import { problemFrom } from "../../../../sidecar/src/base/testing/test-problems.ts";
import type { Member } from "../../members/member.ts";
import type { MemberReport } from "../../members/status-client.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { testMember } from "../../testing/test-members.ts";
import {
  bucketTimeout,
  cantApply,
  cantCollect,
  cantConnect,
  cantRead,
  cantRestore,
  cantSave,
  cantShip,
  cantWatchPod,
  having,
  notDurable,
  standbyOfOtherCluster as elsewhere,
  standbyWithoutBucket,
  withBacklog,
} from "../../testing/test-reports.ts";
import { member, message as messageOf, status, type Changes } from "../../testing/test-status.ts";

// Each failure of a cluster with two members, and what each condition says about it.

const on = (nodeName: string): V1Pod => ({ spec: { nodeName, containers: [] } });
const healthy = { successor: { member: "meta-1", hasTails: true } };
const primary = (report: Partial<MemberReport> = {}, changes: Partial<Member> = {}): Member =>
  member(0, "Primary", { ...healthy, ...report }, { pod: on("a"), ...changes });
const other = (role: MemberReport["role"], report = {}, changes: Partial<Member> = {}): Member =>
  member(1, role, report, { pod: on("b"), ...changes });
const silent = (ordinal: number, changes: Partial<Member>): Member =>
  testMember(ordinal, "Unknown", { name: `meta-${ordinal}`, pod: on(`n${ordinal}`), ...changes });

const pending = (message: string): Member => {
  const conditions = [{ type: "PodScheduled", status: "False", message }];
  return silent(1, { pod: { status: { conditions } }, podFailure: message });
};

const unhealthy = problemFrom("Master", "MasterFailed", "It fails its health check.");
const standby = other("Standby");
const alone = primary({ successor: {} });
const bucketProblems = having(notDurable, bucketTimeout, cantCollect);
/** The tails take no more writes. */
const noBucket = { ...bucketProblems, ship: { durableLagSeconds: 11, successorLagSeconds: 11 } };
const nodeFailure = "its node is gone";
const sameNode = { member: "meta-1", problem: { reason: "SameNode", message: "One node." } };
const blocked = { successor: { problem: { reason: "PrimaryUnreachable", message: "No." } } };
const action = {
  type: "Wait",
  reason: "ChangeBlocked",
  message: "Too small.",
  explains: 1,
} as const;

/**
 * A cell has the first letter of the status, and then the reason, or `>` and the condition to which
 * the reason `Consequence` points. `-`: the condition is fine.
 */
type Row = [failure: string, members: readonly Member[], changes: Changes, cells: string, Phase];

// prettier-ignore
const rows: Row[] = [
  // Ready, PrimaryElected, Replicating, BucketReachable, AcknowledgedWritesDurable, Progressing,
  // Degraded, Spread, SuccessorReady
  ["no failure", [primary(), standby], {},
    "- - - - - - - - -", "Healthy"],
  ["the bucket is down", [primary(noBucket), other("Standby", standbyWithoutBucket)], {},
    "F:WritesNotDurable - F>BucketReachable F:BucketFailing - - T>BucketReachable - -", "BucketFailing"],
  ["the bucket is down, and the tails still take writes", [primary({ ...withBacklog("meta-1"), ...bucketProblems }), other("Standby", standbyWithoutBucket)], {},
    "- - F>BucketReachable F:BucketFailing - - T>BucketReachable - -", "BucketFailing"],
  ["the bucket is down, and no member leads", [other("Syncing", having(cantConnect, bucketTimeout))], { replicas: 1 },
    "F:NoPrimary F>Ready F>Ready F:BucketFailing U>Ready - T>BucketReachable - F:Disabled", "BucketFailing"],
  ["only the standby lacks the bucket", [alone, other("Standby", standbyWithoutBucket)], {},
    "- - F>Degraded - - - T:MemberFailing - F>Degraded", "MemberFailing"],
  ["the primary's disk is full", [primary({ problems: [cantSave, cantShip], ship: { durableLagSeconds: 9 } }), standby], {},
    "F:MasterNotReady - F>Ready - - - T:MemberFailing - -", "NotServing"],
  ["the primary can't ship", [primary({ problems: [cantShip], ship: { durableLagSeconds: 11 } }), standby], {},
    "F:WritesNotDurable - F>Ready - - - T:MemberFailing - -", "WritesNotDurable"],
  ["the master fails its health check", [primary(having(unhealthy)), standby], {},
    "F:MasterNotReady - - - - - T:MemberFailing - -", "NotServing"],
  ["a drain stops the standby", [alone, other("Standby", having(unhealthy, cantWatchPod), { deleting: true })], {},
    "- - F:StandbyMissing - - - - - F>Replicating", "StandbyNotReady"],
  ["the standby waits for its cordoned node", [alone, pending("1 node(s) were unschedulable")], {},
    "- - F:StandbyMissing - - - - - F>Replicating", "StandbyNotReady"],
  ["no node has room for the standby", [alone, pending("2 Insufficient cpu")], {},
    "- - F>Degraded - - - T:MemberFailing - F>Degraded", "MemberFailing"],
  ["the primary can't watch its pod", [primary(having(cantWatchPod)), standby], {},
    "- - - - - - T:MemberFailing - -", "MemberFailing"],
  ["the master doesn't run", [primary({ masterRunning: false }), standby], {},
    "F:MasterNotReady - - - - - - - -", "NotServing"],
  ["the master is being stopped", [primary({ isStopping: true }), standby], {},
    "F:MasterNotReady - - - - - - - -", "NotServing"],
  ["the master loads as primary", [primary({ masterStart: { elapsedMs: 1 } }), standby], {},
    "F:MasterNotReady - - - - - - - -", "NotServing"],
  ["the Service is missing", [primary(), standby], { service: undefined },
    "F:ServiceMisrouted - - - - - - - -", "NotServing"],
  ["an election runs", [member(0, "Syncing", {}, { pod: on("a") }), standby], {},
    "F:NoPrimary F>Ready F>Ready - U>Ready - - - U>Ready", "NoPrimary"],
  ["the primary's node is lost", [silent(0, { maybePrimary: true, nodeFailure }), standby], {},
    "F:NoPrimary U>Ready U>Ready - U>Ready - T:NodeFailing - U>Ready", "NoPrimary"],
  ["the operator can't reach any member", [silent(0, { maybePrimary: true }), silent(1, { maybeStandby: true })], {},
    "U:NotObserved U>Ready U>Ready U:NotObserved U>Ready - T:MemberUnreachable - U>Ready", "Unknown"],
  ["the only intact tail is lost", [silent(0, { nodeFailure }), other("Standby", { successor: { waitsFor: ["meta-0"] } })], {},
    "F:WaitingForTails F>Ready F>Ready - U>Ready - T:NodeFailing - F>Ready", "WaitingForTails"],
  ["another namespace leads", [member(0, "Standby", elsewhere, { pod: on("a") }), other("Standby", elsewhere)], {},
    "F:LedElsewhere F>Ready F>Ready U:NotObserved U>Ready - T>Ready - U>Ready", "LedElsewhere"],
  ["the standby has halted", [alone, other("Halted", { halt: { reason: "LogGap", remedy: "Do." } })], {},
    "- - F>Degraded - - - T:MemberHalted - F>Degraded", "MemberHalted"],
  ["the standby's node is lost", [alone, silent(1, { nodeFailure })], {},
    "- - F>Degraded - - - T:NodeFailing - F>Degraded", "MemberFailing"],
  ["the standby's image is missing", [alone, silent(1, { podFailure: "ImagePullBackOff" })], {},
    "- - F>Degraded - - - T:MemberFailing - F>Degraded", "MemberFailing"],
  ["a quota refuses the standby's pod", [alone], { podCreationError: "exceeded quota" },
    "- - F>Degraded - - - T:ResourceRefused - F>Degraded", "SpecNotApplied"],
  ["the standby's new volume is too small", [alone, other("Syncing", having(cantRestore))], { action },
    "- - F>Progressing - - T:ChangeBlocked T>Progressing - F>Progressing", "WaitingForUser"],
  ["the standby's pod is gone", [alone], {},
    "- - F:StandbyMissing - - - - - F>Replicating", "StandbyNotReady"],
  ["the standby is behind", [primary(), other("Standby", {}, { lagSeconds: 9999 })], {},
    "- - F:StandbyLagging - - - - - -", "StandbyNotReady"],
  ["the standby is behind, because it fails", [primary(), other("Standby", having(cantApply), { lagSeconds: 9999 })], {},
    "- - F>Degraded - - - T:MemberFailing - -", "MemberFailing"],
  ["the master never syncs", [primary({ acknowledgedWrites: { durable: false, reason: "NeverSyncs" } }), standby], { spec: { durability: "OnSync" } },
    "- - - - F:WritesUnprotected - - - -", "WritesUnprotected"],
  ["clients bypass the proxy", [primary({ acknowledgedWrites: { durable: false, reason: "DirectClients" } }), standby], {},
    "- - - - F:WritesUnprotected - - - -", "WritesUnprotected"],
  ["the spec is invalid", [primary(), standby], { specProblem: "Wrong." },
    "- - - - - F>Degraded T:SpecNotApplied - -", "SpecNotApplied"],
  ["the members share a node", [primary(), other("Standby", {}, { pod: on("a") })], {},
    "- - - - - - - F:PoorPlacement F>Spread", "Healthy"],
  ["a shared node allows no tails", [primary({ successor: sameNode }), other("Standby", {}, { pod: on("a") })], {},
    "- - - - - - - F:PoorPlacement F>Spread", "Healthy"],
  ["the port of the successor is blocked", [alone, other("Standby", blocked)], {},
    "- - - - - - - - F:SuccessorImpaired", "StandbyNotReady"],
];

function observe(members: readonly Member[], { spec, ...changes }: Changes) {
  const cluster = testCluster({ replicas: 2, ...spec });
  const running = { ...cluster, status: { phase: "Healthy", epoch: 4 } };
  const { conditions = [], phase } = status(members, { cluster: running, ...changes });
  const own = conditions.filter(({ type }) => type !== "Stalled" && type !== "Reconciling");
  const cells = own.map(({ status: value, reason, message }) => {
    if (reason === "AsExpected") return "-";
    const owner = /See the condition (\w+)\.$/.exec(message)?.[1];
    return reason === "Consequence" ? `${value[0]}>${owner}` : `${value[0]}:${reason}`;
  });
  return { cells, phase };
}

const isFailure = (cell = ""): boolean => /:(?!NotObserved|Disabled)/.test(cell);

describe.each(rows)("when %s", (_failure, members, changes, expected, expectedPhase) => {
  const { cells, phase } = observe(members, changes);

  test("the conditions and STATUS are as in the table", () => {
    expect([cells.join(" "), phase]).toEqual([expected, expectedPhase]);
  });

  test("at most one condition apart from Ready reports it", () => {
    expect(cells.slice(1).filter(isFailure).length).toBeLessThanOrEqual(1);
  });

  test("each consequence points to a condition that has a reason of its own", () => {
    for (const owner of cells.flatMap((cell) => cell.split(">")[1] ?? [])) {
      expect(cells[conditionTypes.findIndex((type) => type === owner)]).toContain(":");
    }
  });
});

test("one failure doesn't hide another one", () => {
  const problems = [cantRead, cantSave, bucketTimeout];
  const members = [primary(noBucket), other("Standby", { ...standbyWithoutBucket, problems })];
  expect(messageOf("Degraded", members)).toContain(cantSave.message);
  expect(observe(members, {}).cells.filter(isFailure)).toEqual([
    "F:WritesNotDurable",
    "F:BucketFailing",
    "T:MemberFailing",
  ]);
  expect(observe([alone], { specProblem: "Wrong.", podCreationError: "Quota." }).cells).toContain(
    "F:StandbyMissing",
  );
});

test.each<[string, object, string[]]>([
  ["a healthy cluster", {}, []],
  ["a change", { action: { type: "SetReplicas", replicas: 3, message: "" } }, ["Reconciling"]],
  ["an invalid spec", { specProblem: "Wrong." }, ["Stalled"]],
  ["a rollback", { rollout: { status: { state: "Failed", change: "c" } } }, ["Stalled"]],
])("kstatus finds its conditions for %s", (_name, changes, expected) => {
  const { conditions = [] } = status([alone], {
    cluster: { ...testCluster(), status: { phase: "Healthy", epoch: 4 } },
    replicas: 1,
    ...changes,
  });
  const types = conditions.filter((each) => each.status === "True").map(({ type }) => type);
  expect(types.filter((type) => /Stalled|Reconciling/.test(type))).toEqual(expected);
});
