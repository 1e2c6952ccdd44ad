import {
  findCondition,
  PEER_PORT,
  type Condition,
  type Status,
} from "../../../../crds/src/index.ts";
import { secondsOf } from "../../base/duration.ts";
import { canTakeOver, primaryOf, type Member } from "../../members/member.ts";
import { isMemberName, successorOf, tailsOf } from "../../members/tails.ts";
import type { ClusterState } from "../cluster-state.ts";
import { consequence, type ConditionValue } from "./condition.ts";
import { sentences } from "./member-text.ts";
import { keepVolumesAdvice, noPrimaryCondition, waitingForTails } from "./no-primary.ts";
import { replicating } from "./replicating.ts";

type Value = ConditionValue<"SuccessorReady">;

const SLOWER_WRITES = "Protected writes are slower, because barriers wait for the bucket.";

/**
 * Computes the condition `SuccessorReady`: whether a standby can take over without waiting for the
 * lease. It depends on what the members report, and the spec only says what they should report.
 * Even with a successor it is False if the tails that the spec asks for are not in use, or if that
 * successor is placed so that it may fail together with the primary.
 */
export function successorReady(state: ClusterState): Value {
  const { cluster, members, replicas } = state;
  const { detection, leaseDuration } = cluster.spec.failover;
  if (waitingForTails(state) !== undefined) return noPrimaryCondition(state, "False");

  const primary = primaryOf(members);
  const name = successorOf(members);
  if (primary !== undefined && name !== undefined) {
    return conditionWithSuccessor(state, primary, name);
  }

  const cost = `so a failover after a node failure waits for the whole lease (${leaseDuration})`;
  const slow = cluster.spec.barrier.waitFor === "Standby" ? ` ${SLOWER_WRITES}` : "";
  if (secondsOf(detection) === 0) {
    return notReadyCondition("Disabled", `spec.failover.detection is 0s, ${cost}.${slow}`);
  }
  if (replicas < 2) {
    return notReadyCondition("Disabled", `A successor needs a second member.${slow}`);
  }

  const reported = primary?.report?.successor;
  if (primary === undefined || reported === undefined) {
    const message = sentences(["No primary reports a successor", ...keepVolumesAdvice(state)]);
    return primary === undefined
      ? consequence("Unknown", message, "Ready")
      : { status: "Unknown", reason: "NotObserved", message };
  }

  const none = `${primary.name} has no successor, ${cost}.${slow}`;
  const blocked = blockedText(members, primary);
  if (blocked !== undefined) return notReadyCondition("SuccessorImpaired", `${none} ${blocked}`);
  if (!members.some(canTakeOver)) {
    return consequence("False", none, replicating(state).owner ?? "Replicating");
  }
  return notReadyCondition("NoSuccessor", `${none} ${reported.problem?.message ?? ""}`);
}

/** Builds a `SuccessorReady` condition with the status False. */
function notReadyCondition(reason: Value["reason"], message: string): Value {
  return { status: "False", reason, message };
}

/**
 * Computes `SuccessorReady` for a primary whose successor is `name`. It is False if the tails that
 * the spec asks for are not in use, if both tails are in the same zone although another zone
 * exists, or if the two members share a node.
 */
function conditionWithSuccessor(state: ClusterState, primary: Member, name: string): Value {
  const { cluster, members } = state;
  const { hasTails, problem } = primary.report?.successor ?? {};
  const named = `${name} is the successor of ${primary.name}`;
  // A shared node is for `Spread` to report, because Kubernetes may have no other node.
  const isSlowedByNode = problem?.reason === "SameNode";
  if (!hasTails && !isSlowedByNode && cluster.spec.barrier.waitFor === "Standby") {
    const why = problem?.message ?? outdatedPodText(primary);
    return notReadyCondition("SuccessorImpaired", sentences([named, why]));
  }

  const { zone } = primary;
  const blocked = blockedText(members, primary) ?? [];
  const successor = members.find((each) => each.name === name);
  const isSameZone = zone !== undefined && successor?.zone === zone;
  if (hasTails && isSameZone && hasOtherZone(state, zone)) {
    const risk = `Both are in the zone ${zone}, and have the only copies of the newest writes. If that zone fails, the cluster has no primary until the zone is back. Run a standby in another zone`;
    return notReadyCondition("SuccessorImpaired", sentences([named, risk, blocked].flat()));
  }

  if (isSlowedByNode || sharesNode(primary, successor)) {
    const risk = `Both run on the node ${primary.pod.spec?.nodeName}, so if that node fails, the failover waits for the whole lease`;
    const slow = isSlowedByNode ? SLOWER_WRITES : [];
    return consequence("False", sentences([named, risk, slow, blocked].flat()), "Spread");
  }

  const tails = hasTails ? "A write is durable once it is on the volumes of both" : [];
  const message = sentences([named, tails, blocked].flat());
  return { status: "True", reason: "AsExpected", message };
}

function outdatedPodText({ name }: Member): string {
  return `Barriers wait for the bucket until ${name} is replaced, because its pod was created before spec.barrier changed`;
}

function sharesNode(primary: Member, other: Member | undefined): boolean {
  const node = primary.pod.spec?.nodeName;
  return node !== undefined && other?.pod.spec?.nodeName === node;
}

/** Whether any member or node is known to be in a zone other than `zone`. */
function hasOtherZone(state: ClusterState, zone: string): boolean {
  const zones = [...state.members.map((each) => each.zone), ...(state.nodeZones?.() ?? [])];
  return zones.some((each) => each !== undefined && each !== zone);
}

/**
 * Says which standbys can't connect to the primary's peer port, or returns undefined if none
 * reports that. It leaves out their errors, which change with each attempt.
 */
function blockedText(members: readonly Member[], primary: Member): string | undefined {
  const names = members
    .filter(({ report }) => report?.epoch === primary.report?.epoch)
    .filter(({ report }) => report?.successor?.problem?.reason === "PrimaryUnreachable")
    .map(({ name }) => name);
  if (names.length === 0) return undefined;
  return `${names.join(", ")} can't connect to port ${PEER_PORT} of ${primary.name}. Allow that in NetworkPolicies and service meshes. The log of ${names[0]} has the error.`;
}

/** Builds `status.successor`: which standby is the successor, and which members have tails. */
export function successorStatus(
  { cluster, members }: ClusterState,
  conditions: Condition[],
): NonNullable<Status["successor"]> {
  const member = successorOf(members);
  const isNone = findCondition({ conditions }, "SuccessorReady")?.status === "False";
  return {
    ...(isMemberName(member)
      ? { summary: member, member }
      : { summary: isNone ? "None" : "Unknown" }),
    ...tailsOf(members, cluster.status?.successor),
  };
}
