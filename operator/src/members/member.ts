import type { V1Pod } from "@kubernetes/client-node";
import { STUCK_SECONDS } from "../../../api/src/backlog.ts";
import { CANARY_ANNOTATION, MASTER_ANNOTATION } from "../../../api/src/labels.ts";
import type { MemberStatus } from "../../../crds/src/index.ts";
import {
  bucketFailure,
  firstError,
  findProblemFrom,
  type Problem,
} from "../../../api/src/problems.ts";
import type { MemberReport } from "./status-client.ts";

/** A pod of the cluster and what its sidecar reports. */
export interface Member {
  /** The name of the pod. */
  readonly name: string;
  readonly ordinal: number;
  readonly pod: V1Pod;
  /** The sidecar's answer to `GET /v1/status`, or undefined if it didn't answer. */
  readonly report: MemberReport | undefined;
  /** The certificate problem that keeps the operator from reading a running sidecar's report. */
  readonly tlsError: string | undefined;
  readonly role: MemberStatus["role"];
  /** The slot up to which the member has all data, or -1 if it reports none. */
  readonly slot: number;
  /** The sidecar reports an error. */
  readonly hasError: boolean;
  /** Why the pod's containers don't start or keep crashing. */
  readonly podFailure: string | undefined;
  /** The member doesn't answer, but it was primary and may still be. */
  readonly maybePrimary: boolean;
  /** The member doesn't answer, but it was a standby and may still be. */
  readonly maybeStandby: boolean;
  /** How far a standby is behind the primary, or undefined if that is unknown. */
  readonly lagSeconds: number | undefined;
  /** A lower bound of the lag, if the standby was already behind at the oldest observation. */
  readonly lagSecondsMin: number | undefined;
  /** The revision of the pod template that the pod was created from. */
  readonly revision: string;
  readonly deleting: boolean;
  readonly zone?: string | undefined;
  /**
   * How well the member is placed to be primary. Lower is better. It is set only while the operator
   * chooses its next action.
   */
  readonly placementRank?: number;
  /**
   * Whether this standby failed to stay primary after a switchover. It is set only while the
   * operator chooses its next action.
   */
  readonly hasFailedSwitchover?: boolean;
  /** The pod is a ready endpoint of the Service `<name>-primary`: it gets new connections. */
  readonly serving: boolean;
  /** Why the pod's node accepts no such pod now, usually because it is being drained. */
  readonly nodeDrained: string | undefined;
  /** The pod's node is not Ready, so Kubernetes has removed the pod from all Services. */
  readonly nodeNotReady: boolean;
  /** How the pod's node has failed, for example `its node n1 is not Ready`. See `NodeCheck`. */
  readonly nodeFailure?: string | undefined;
  /** The member doesn't answer, but its node has shown since then that it runs. */
  readonly nodeWorks?: boolean;
  /** The node has been not Ready for longer than a late report explains. */
  readonly nodeLongNotReady?: boolean | undefined;
}

/** Whether the pod is marked as a canary: its template has not served yet, or has failed. */
export function isCanary({ pod }: Member): boolean {
  return pod.metadata?.annotations?.[CANARY_ANNOTATION] !== undefined;
}

/** Whether the sidecar gave the operator no answer. A TLS error counts as an answer. */
export function isSilent({ report, tlsError }: Member): boolean {
  return report === undefined && tlsError === undefined;
}

/** Whether the member is a standby whose pod is not being deleted. */
export function isFollowing(member: Member): boolean {
  return member.role === "Standby" && !member.deleting;
}

/**
 * Whether the member is a standby that, by its own report, would take over if the primary failed
 * now. False if its pod is being deleted.
 */
export function canTakeOver(member: Member): boolean {
  return isFollowing(member) && member.report?.canTakeOver !== false;
}

/**
 * Returns the first error in a report, ignoring `MasterStarting`. A slow start is not an error,
 * however long it takes. If the member aborts the start, it reports another error.
 */
export function reportedError(report: MemberReport | undefined): Problem | undefined {
  return firstError(report?.problems?.filter(({ code }) => code !== "MasterStarting"));
}

/**
 * Whether the member reports that its master is starting or loading, and the master's container is
 * neither waiting nor terminated.
 */
export function isMasterStarting({ pod, report }: Member): boolean {
  const master = pod.metadata?.annotations?.[MASTER_ANNOTATION];
  const { state } = pod.status?.containerStatuses?.find(({ name }) => name === master) ?? {};
  const isDown = (state?.waiting ?? state?.terminated) !== undefined;
  return report?.masterStart?.elapsedMs !== undefined && !isDown;
}

/**
 * Whether the master is starting on a member that is not a standby. Clients wait for such a start,
 * but not for a hot standby that loads its state.
 */
export function startsAsPrimary(member: Member): boolean {
  return member.role !== "Standby" && isMasterStarting(member);
}

/**
 * Whether the primary reports that its writes are acknowledged only once they are durable. This
 * includes the state `Idle`, in which the master has not written yet.
 */
export function writesWait({ report }: Member): boolean {
  const { durable, state } = report?.acknowledgedWrites ?? {};
  return durable === true || state === "Idle";
}

/**
 * Whether the primary fails to upload checkpoints or their tables, while its writes still reach the
 * log.
 */
export function onlyCheckpointsFail({ report }: Member): boolean {
  const { problems, ship } = report ?? {};
  const isOfCheckpoint = uploadProblem(report)?.source === "Checkpoint";
  const isStuck = (ship?.durableLagSeconds ?? Infinity) >= STUCK_SECONDS;
  return isOfCheckpoint && bucketFailure(problems) === undefined && !isStuck;
}

/**
 * Returns the problem that keeps a primary from uploading its writes or its checkpoints, if any.
 */
export function uploadProblem(report: MemberReport | undefined): Problem | undefined {
  return findProblemFrom(report?.problems, "Shipping", "Checkpoint");
}

/**
 * Returns the member that reports that it is primary, if any. If several do, the newest epoch wins,
 * because the old primary may report its role for a while after a failover.
 */
export function primaryOf(members: readonly Member[]): Member | undefined {
  return members
    .filter(({ role }) => role === "Primary")
    .toSorted((a, b) => (b.report?.epoch ?? 0) - (a.report?.epoch ?? 0))[0];
}

/**
 * Returns the member that doesn't answer and whose pod is labeled as primary. Returns undefined if
 * there is none, or if another member reports that it is primary.
 *
 * Two pods can have the label if one is on a lost node. If exactly one is on a Ready node, it is
 * returned. Otherwise nothing tells them apart, and the first is returned.
 */
export function unreachablePrimary(members: readonly Member[]): Member | undefined {
  const possible = members.filter(({ maybePrimary }) => maybePrimary);
  const onReadyNodes = possible.filter(({ nodeNotReady }) => !nodeNotReady);
  return onReadyNodes.length === 1 ? onReadyNodes[0] : possible[0];
}

/**
 * Returns the member to ask for a switchover: the primary that answers, or else an unreachable one,
 * because the request goes through the API server and not the pod network. An unreachable primary
 * doesn't count if its node has failed or another member is being promoted.
 */
export function presumedPrimary(members: readonly Member[]): Member | undefined {
  const silent = unreachablePrimary(members);
  const isOver =
    silent?.nodeFailure !== undefined || members.some(({ role }) => role === "Promoting");
  return primaryOf(members) ?? (isOver ? undefined : silent);
}

/**
 * Returns the primary's epoch. If no primary answers, returns the highest epoch that a member
 * reports, or 0. That works because standbys report the epoch of the newest claim.
 */
export function newestEpoch(members: readonly Member[]): number {
  const epochs = members.map(({ report }) => report?.epoch ?? 0);
  return primaryOf(members)?.report?.epoch ?? Math.max(0, ...epochs);
}

/**
 * Whether the primary doesn't answer the operator and has no successor, and all standbys that can
 * take over (at least one) report that they can't connect to it.
 */
export function isCutOff(primary: Member, members: readonly Member[]): boolean {
  const reports = members.filter(canTakeOver).map((each) => each.report?.successor);
  // `member` comes from the log, so it also shows a successor that doesn't answer the operator.
  const hasFailed = reports.every(
    (each) => each?.problem?.reason === "PrimaryUnreachable" && each.member === undefined,
  );
  return isSilent(primary) && reports.length > 0 && hasFailed;
}

/** Whether the primary reports that the bucket has a snapshot to restore from. */
export function hasSnapshot(members: readonly Member[]): boolean {
  const { ship, oldestSnapshotWallMs } = primaryOf(members)?.report ?? {};
  return (ship?.lastCheckpointSlot ?? oldestSnapshotWallMs) !== undefined;
}
