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
import { keepVolumes, lacksPrimary, waitingForTails } from "./no-primary.ts";
import { replicating } from "./replicating.ts";

type Value = ConditionValue<"SuccessorReady">;

/**
 * Computes the condition `SuccessorReady`: whether a standby can take over without waiting for the
 * lease. It depends on what the members report. The spec only says what they should report.
 */
export function successorReady(state: ClusterState): Value {
  const { cluster, members, replicas } = state;
  const { detection, leaseDuration } = cluster.spec.failover;
  if (waitingForTails(state) !== undefined) return lacksPrimary(state, "False");
  const primary = primaryOf(members);
  const name = successorOf(members);
  if (primary !== undefined && name !== undefined) return withSuccessor(state, primary, name);
  const cost = `so a lost node costs ${leaseDuration}`;
  if (secondsOf(detection) === 0)
    return lacking("Disabled", `spec.failover.detection is 0s, ${cost}.`);
  if (replicas < 2) return lacking("Disabled", "A successor needs a second member.");
  const reported = primary?.report?.successor;
  if (primary === undefined || reported === undefined) {
    const message = sentences(["No primary reports a successor", ...keepVolumes(state)]);
    return primary === undefined
      ? consequence("Unknown", message, "Ready")
      : { status: "Unknown", reason: "NotObserved", message };
  }
  const slow = cluster.spec.barrier.waitFor === "Standby" ? " Barriers wait for the bucket." : "";
  const none = `${primary.name} has no successor, ${cost}.${slow}`;
  const blocked = blockedText(members, primary);
  if (blocked !== undefined) return lacking("SuccessorImpaired", `${none} ${blocked}`);
  if (!members.some(canTakeOver))
    return consequence("False", none, replicating(state).owner ?? "Replicating");
  return lacking("NoSuccessor", `${none} ${reported.problem?.message ?? ""}`);
}

function lacking(reason: Value["reason"], message: string): Value {
  return { status: "False", reason, message };
}

function withSuccessor(state: ClusterState, primary: Member, name: string): Value {
  const { cluster, members } = state;
  const { hasTails = false, problem } = primary.report?.successor ?? {};
  const named = `${name} is the successor of ${primary.name}`;
  if (!hasTails && cluster.spec.barrier.waitFor === "Standby") {
    const old = `Barriers wait for the bucket until ${primary.name} is replaced, because its pod is older than the change of spec.barrier`;
    const value = lacking("SuccessorImpaired", sentences([named, problem?.message ?? old]));
    const pair = members.filter((each) => each === primary || each.name === name);
    return problem?.reason === "SameNode"
      ? { ...value, explains: pair.map(({ ordinal }) => ordinal) }
      : value;
  }
  const { zone } = primary;
  const blocked = blockedText(members, primary) ?? [];
  const successor = members.find((each) => each.name === name);
  const isSameZone = zone !== undefined && successor?.zone === zone;
  const zones = (): readonly (string | undefined)[] => [
    ...members.map((each) => each.zone),
    ...(state.nodeZones?.() ?? []),
  ];
  if (hasTails && isSameZone && zones().some((each) => each !== undefined && each !== zone)) {
    const risk = `Both are in the zone ${zone}, and have the only copies of the newest writes. If that zone fails, the cluster waits for it. Run a standby in another zone`;
    return lacking("SuccessorImpaired", sentences([named, risk, blocked].flat()));
  }
  const node = primary.pod.spec?.nodeName;
  if (node !== undefined && successor?.pod.spec?.nodeName === node) {
    const risk = `Both run on the node ${node}, so its loss costs a whole lease`;
    return consequence("False", sentences([named, risk, blocked].flat()), "Spread");
  }
  const tails = hasTails ? "A write is durable once it is on the volumes of both" : [];
  const message = sentences([named, tails, blocked].flat());
  return { status: "True", reason: "AsExpected", message };
}

/** Without the standbys' errors, which change with each attempt. */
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
