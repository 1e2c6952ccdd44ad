import type { V1Pod } from "@kubernetes/client-node";
import { CANARY_ANNOTATION, MASTER_ANNOTATION } from "../../../api/src/labels.ts";
import type { MemberStatus } from "../../../crds/src/index.ts";
import { bucketFailure, firstError, problemOf, type Problem } from "../../../api/src/problems.ts";
import type { MemberReport } from "./status-client.ts";

/** A pod of the cluster and what its sidecar reports. */
export interface Member {
  /** The name of the pod. */
  readonly name: string;
  readonly ordinal: number;
  readonly pod: V1Pod;
  /** Undefined: the sidecar didn't answer. */
  readonly report: MemberReport | undefined;
  /** Why the operator can't read the report, although the sidecar runs: the certificates. */
  readonly tlsError: string | undefined;
  readonly role: MemberStatus["role"];
  /** The log entry up to which the member has all data; -1: none. */
  readonly slot: number;
  /** The sidecar reports an error. */
  readonly hasError: boolean;
  /** Why the pod's containers don't start or keep crashing. */
  readonly podFailure: string | undefined;
  /** The member doesn't answer, but it was primary and may still be. */
  readonly maybePrimary: boolean;
  /** The member doesn't answer, but it was a standby and may still be. */
  readonly maybeStandby: boolean;
  /** How far a standby is behind the primary; undefined: unknown. */
  readonly lagSeconds: number | undefined;
  /** If `lagSeconds` is unknown because the standby was behind from the start: a lower bound. */
  readonly lagSecondsMin: number | undefined;
  /** The revision of the pod template that the pod was created from. */
  readonly revision: string;
  readonly deleting: boolean;
  readonly zone?: string | undefined;
  /** How good the member's place is for a primary; lower is better. Set while a step is chosen. */
  readonly placementRank?: number;
  /** A standby that has not stayed primary after a switchover. Set while a step is chosen. */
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

/** The pod's template has not proven itself yet, or has failed. */
export function isCanary({ pod }: Member): boolean {
  return pod.metadata?.annotations?.[CANARY_ANNOTATION] !== undefined;
}

/** A refusal of a certificate is an answer. */
export function isSilent({ report, tlsError }: Member): boolean {
  return report === undefined && tlsError === undefined;
}

export function isFollowing(member: Member): boolean {
  return member.role === "Standby" && !member.deleting;
}

/** The standby itself says whether it would become primary if the current one ended now. */
export function canTakeOver(member: Member): boolean {
  return isFollowing(member) && member.report?.canTakeOver !== false;
}

/** A start is no error, however long it takes. The member reports one if it ends the start. */
export function reportedError(report: MemberReport | undefined): Problem | undefined {
  return firstError(report?.problems?.filter(({ code }) => code !== "MasterStarting"));
}

/** The member's master starts or loads, and its container is not down. */
export function isMasterStarting({ pod, report }: Member): boolean {
  const master = pod.metadata?.annotations?.[MASTER_ANNOTATION];
  const { state } = pod.status?.containerStatuses?.find(({ name }) => name === master) ?? {};
  const isDown = (state?.waiting ?? state?.terminated) !== undefined;
  return report?.masterStart?.elapsedMs !== undefined && !isDown;
}

/** Clients wait for this start. They don't wait for the load of a standby. */
export function startsAsPrimary(member: Member): boolean {
  return member.role !== "Standby" && isMasterStarting(member);
}

/** The primary has acknowledged no write that isn't durable, and its next one waits, too. */
export function writesWait({ report }: Member): boolean {
  const { durable, state } = report?.acknowledgedWrites ?? {};
  return durable === true || state === "Idle";
}

/** A write that waits for the bucket for less time is not stuck. */
export const STUCK_SECONDS = 5;

/** Only checkpoints or their tables fail, while the log still takes the primary's writes. */
export function onlyCheckpointsFail({ report }: Member): boolean {
  const { problems, ship } = report ?? {};
  const isOfCheckpoint = uploadProblem(report)?.source === "Checkpoint";
  const isStuck = (ship?.durableLagSeconds ?? Infinity) >= STUCK_SECONDS;
  return isOfCheckpoint && bucketFailure(problems) === undefined && !isStuck;
}

/** Why a primary can't upload its writes or its checkpoints. */
export function uploadProblem(report: MemberReport | undefined): Problem | undefined {
  return problemOf(report?.problems, "Shipping", "Checkpoint");
}

/** After a failover, the old primary may report its role for a while: the newest epoch counts. */
export function primaryOf(members: readonly Member[]): Member | undefined {
  return members
    .filter(({ role }) => role === "Primary")
    .toSorted((a, b) => (b.report?.epoch ?? 0) - (a.report?.epoch ?? 0))[0];
}

/**
 * The member that was primary when it last set its role label, if no member reports to be primary
 * and one doesn't answer. Two of them: one is on a lost node, and nothing says which.
 */
export function unreachablePrimary(members: readonly Member[]): Member | undefined {
  const possible = members.filter(({ maybePrimary }) => maybePrimary);
  const onReadyNodes = possible.filter(({ nodeNotReady }) => !nodeNotReady);
  return onReadyNodes.length === 1 ? onReadyNodes[0] : possible[0];
}

/** The member to ask for a switchover. A request needs only the API server, not the pod network. */
export function presumedPrimary(members: readonly Member[]): Member | undefined {
  const silent = unreachablePrimary(members);
  const isOver =
    silent?.nodeFailure !== undefined || members.some(({ role }) => role === "Promoting");
  return primaryOf(members) ?? (isOver ? undefined : silent);
}

/** Standbys report the epoch of the newest claim, so this needs no answer of the primary. */
export function newestEpoch(members: readonly Member[]): number {
  const epochs = members.map(({ report }) => report?.epoch ?? 0);
  return primaryOf(members)?.report?.epoch ?? Math.max(0, ...epochs);
}

/** This primary doesn't answer, and no standby can connect to it either. */
export function isCutOff(primary: Member, members: readonly Member[]): boolean {
  const reports = members.filter(canTakeOver).map((each) => each.report?.successor);
  // The log also names a successor that doesn't answer the operator.
  const hasFailed = reports.every(
    (each) => each?.problem?.reason === "PrimaryUnreachable" && each.member === undefined,
  );
  return isSilent(primary) && reports.length > 0 && hasFailed;
}

/** The primary reports that the bucket has a state that can be restored. */
export function hasSnapshot(members: readonly Member[]): boolean {
  const { ship, oldestSnapshotWallMs } = primaryOf(members)?.report ?? {};
  return (ship?.lastCheckpointSlot ?? oldestSnapshotWallMs) !== undefined;
}
