import { PEER_PORT, type Condition, type Status } from "../../../../crds/src/index.ts";
import { secondsOf } from "../../base/duration.ts";
import { primaryOf, type Member } from "../../members/member.ts";
import { isMemberName, successorOf, tailsOf } from "../../members/tails.ts";
import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";
import { describeMember, sentences } from "./member-text.ts";

type Value = ConditionValue<"SuccessorReady">;

/** Depends on what the members report. The spec only says what they should report. */
export function successorReady(state: ClusterState): Value {
  const { cluster, members, replicas } = state;
  const { detection, leaseDuration } = cluster.spec.failover;
  const waiting = waitingForTails(state);
  if (waiting !== undefined) return waiting;
  const primary = primaryOf(members);
  const name = successorOf(members);
  if (primary !== undefined && name !== undefined) return withSuccessor(state, primary, name);
  const cost = `so a lost node costs ${leaseDuration}`;
  if (secondsOf(detection) === 0)
    return lacking("NotNeeded", `spec.failover.detection is 0s, ${cost}.`);
  if (replicas < 2) return lacking("NotNeeded", "A successor needs a second member.");
  const reported = primary?.report?.successor;
  if (primary === undefined || reported === undefined) {
    const message = sentences(["No primary reports a successor", ...keepVolumes(state)]);
    return { status: "Unknown", reason: "NotReported", message };
  }
  const slow = cluster.spec.barrier.waitFor === "Standby" ? " Barriers wait for the bucket." : "";
  const none = `${primary.name} has no successor, ${cost}.${slow}`;
  const blocked = blockedText(members, primary);
  return blocked === undefined
    ? lacking("NoSuccessor", `${none} ${reported.problem?.message ?? ""}`)
    : lacking("PeerPortBlocked", `${none} ${blocked}`);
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
    return lacking("BarriersWaitForBucket", sentences([named, problem?.message ?? old]));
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
    return lacking("TailsInOneZone", sentences([named, risk, blocked].flat()));
  }
  const node = primary.pod.spec?.nodeName;
  if (node !== undefined && successor?.pod.spec?.nodeName === node) {
    const risk = `Both run on the node ${node}, so its loss costs a whole lease. Run a standby on another node`;
    return lacking("SuccessorOnSameNode", sentences([named, risk, blocked].flat()));
  }
  const tails = hasTails ? "A write is durable once it is on the volumes of both" : [];
  const message = sentences([named, tails, blocked].flat());
  return { status: "True", reason: "Named", message };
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

/** Undefined: no member reports that it must wait. The conditions of the outage use it too. */
export function waitingForTails(
  state: ClusterState,
): (Value & { readonly reason: "WaitingForTails" }) | undefined {
  const { cluster, members, replicas } = state;
  const { waitsFor } = tailsOf(members, cluster.status?.successor);
  if (waitsFor === undefined) return undefined;
  const who =
    waitsFor.length === 0
      ? "No member can take over, because no intact tail has the last acknowledged writes"
      : `The cluster waits for ${waitsFor.join(" or ")}, whose volumes may have the only copies of the last acknowledged writes. Don't delete these volumes`;
  const states = waitsFor.flatMap((name) => {
    if (Number(name.split("-").at(-1)) >= replicas) return `Raise spec.replicas to start ${name}`;
    const member = members.find((each) => each.name === name);
    return member === undefined ? `${name} has no pod` : describeMember(member);
  });
  const remedy = `To continue without these writes, run: kubectl metamaster release ${cluster.metadata.name} --accept-loss`;
  // A long error must not cut off the remedy.
  const message = sentences([who, ...states.map((each) => each.slice(0, 300)), remedy]);
  return { status: "False", reason: "WaitingForTails", message };
}

/** While there is no primary. Empty: the bucket has all durable writes. */
export function keepVolumes({ cluster, members }: ClusterState): string[] {
  const { tails } = tailsOf(members, cluster.status?.successor);
  if (tails === undefined) return [];
  return [
    `Keep the volumes of ${tails.join(" and ")}: unless the last primary has stopped gracefully, only they have its last writes`,
  ];
}

export function successorStatus(
  { cluster, members }: ClusterState,
  conditions: readonly Condition[],
): NonNullable<Status["successor"]> {
  const member = successorOf(members);
  const reason = conditions.find(({ type }) => type === "SuccessorReady")?.reason ?? "";
  return {
    ...(isMemberName(member) ? { summary: member, member } : { summary: reason }),
    ...tailsOf(members, cluster.status?.successor),
  };
}
