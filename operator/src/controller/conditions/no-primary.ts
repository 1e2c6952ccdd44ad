import { isPrefixEmpty } from "../../members/empty-prefix.ts";
import { startsAsPrimary, unreachablePrimary, type Member } from "../../members/member.ts";
import { tailsOf } from "../../members/tails.ts";
import type { ClusterState } from "../cluster-state.ts";
import { consequence, type ConditionValue } from "./condition.ts";
import {
  describeMember,
  explainMemberState,
  hasKnownFailure,
  roleText,
  sentences,
} from "./member-text.ts";

/**
 * Builds the value of a condition that depends on the primary, while no primary answers. The
 * message refers to `Ready`. The status is Unknown if an unreachable member may still be primary
 * and the cluster isn't waiting for tails, and otherwise `status`.
 */
export function noPrimaryCondition(
  state: ClusterState,
  status: "False" | "Unknown",
): ReturnType<typeof consequence> {
  const silent = waitingForTails(state) ? undefined : unreachablePrimary(state.members);
  return silent === undefined
    ? consequence(status, "There is no primary", "Ready")
    : consequence("Unknown", `${silent.name} was primary, but doesn't answer`, "Ready");
}

/**
 * Computes the condition `Ready` while the prefix is empty and the members may not initialize a
 * cluster in it. Returns undefined in all other cases.
 */
export function foundingOutage({
  cluster,
  members,
  runs,
}: ClusterState): ConditionValue<"Ready"> | undefined {
  const { state, message } = (runs ?? cluster.status)?.founding ?? {};
  if (message === undefined || !isPrefixEmpty(members)) return undefined;
  return { status: "False", reason: state === "HistoryLost" ? state : "NoPrimary", message };
}

/**
 * Returns a message that explains why the cluster has no primary. It gives details for only one
 * member, because all members often have the same long error.
 */
export function explainNoPrimary(state: ClusterState): string {
  const { cluster, members } = state;
  const follower = members.find(isLedElsewhere);
  if (follower !== undefined) {
    return sentences([
      "The members here follow a primary outside of this MetaMasterCluster",
      explainMemberState(follower),
    ]);
  }

  const member = members.find(startsAsPrimary) ?? members.find(hasKnownFailure) ?? members[0];
  if (member === undefined) {
    const error = state.specProblem ?? creationError(state)[0];
    const remedy = `If none is created, see: kubectl describe statefulset ${cluster.metadata.name}`;
    return sentences(["There is no pod yet", error ?? remedy]);
  }

  const roles = members.map(({ name, role }) => `${name} ${roleText(role)}`).join(", ");
  return sentences([
    `There is no primary: ${roles}`,
    ...keepVolumesAdvice(state),
    `${member.name}: ${explainMemberState(member)}`,
    ...creationError(state),
  ]);
}

/** Returns one sentence that says why Kubernetes can't create pods, or [] if no error is known. */
export function creationError({ podCreationError }: ClusterState): string[] {
  return podCreationError === undefined
    ? []
    : [`Kubernetes can't create pods: ${podCreationError}`];
}

/** Returns the ordinals of the desired members that have no pod. */
export function missingOrdinals({ members, replicas }: ClusterState): number[] {
  const desired = Array.from({ length: replicas }, (_, ordinal) => ordinal);
  return desired.filter((ordinal) => !members.some((each) => each.ordinal === ordinal));
}

/** Whether the member follows a primary outside of this MetaMasterCluster. */
export function isLedElsewhere({ report }: Member): boolean {
  return report?.ineligibleReason === "LedElsewhere";
}

/**
 * Computes the condition `Ready` while no member may take over, because the last acknowledged
 * writes may exist only in the tails of missing members. Returns undefined if the cluster isn't
 * waiting for a tail.
 */
export function waitingForTails(state: ClusterState): ConditionValue<"Ready"> | undefined {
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

  const remedy = `A silent primary may still serve. If you know that its process has exited, and want to continue without these writes, run: kubectl metamaster accept-loss ${cluster.metadata.name}`;
  // A long error must not cut off the remedy.
  const message = sentences([who, ...states.map((each) => each.slice(0, 280)), remedy]);
  return { status: "False", reason: "WaitingForTails", message };
}

/**
 * Returns one sentence that tells the user to keep the volumes that have tails, for use while there
 * is no primary. Returns [] if there are no tails, so that the bucket has all durable writes.
 */
export function keepVolumesAdvice({ cluster, members }: ClusterState): string[] {
  const { tails } = tailsOf(members, cluster.status?.successor);
  if (tails === undefined) return [];
  return [
    `Keep the volumes of ${tails.join(" and ")}: they have the only copies of the newest writes, unless the last primary stopped gracefully`,
  ];
}
