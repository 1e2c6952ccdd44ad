import type { V1Pod } from "@kubernetes/client-node";
import { CANARY_ANNOTATION } from "../../../api/src/labels.ts";
import type { MemberStatus } from "../../../crds/src/index.ts";
import { bucketFailure, problemOf, type Problem } from "../../../api/src/problems.ts";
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

export function isFollowing(member: Member): boolean {
  return member.role === "Standby" && !member.deleting;
}

/** The standby itself says whether it would become primary if the current one ended now. */
export function canTakeOver(member: Member): boolean {
  return isFollowing(member) && member.report?.canTakeOver !== false;
}

/** A write that waits for the bucket for less time is not stuck. */
const STUCK_SECONDS = 5;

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
