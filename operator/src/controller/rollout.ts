import {
  canTakeOver,
  isCanary,
  isFollowing,
  primaryOf,
  unreachablePrimary,
  type Member,
} from "../members/member.ts";
import { sidecarFailure } from "../members/pod-failure.ts";
import { successorOf } from "../members/tails.ts";
import { nothing, wait, type Action } from "./action.ts";
import { describeMember, roleText, sentences } from "./conditions/member-text.ts";
import { bestTarget } from "./switchover.ts";

export interface RolloutGoal {
  /** The number of pods that must exist before the next one is replaced. */
  readonly currentReplicas: number;
  /** The revision of the pod template that all pods should have. */
  readonly revision: string;
  /** `BrokenOnly` replaces only members that are neither the primary nor follow it. */
  readonly updatePolicy: "StandbysFirst" | "OnDelete" | "BrokenOnly";
  readonly isPaused?: boolean;
  readonly maxLagSeconds: number;
}

/**
 * Chooses the next step that brings all pods to the template `goal.revision`. A failed or withdrawn
 * canary is replaced first, and then broken standbys. The policy `BrokenOnly` stops there, and
 * `OnDelete` replaces nothing. Healthy standbys are replaced one by one, each only while all
 * standbys follow the primary. Then comes a switchover, after which the old primary is replaced. A
 * paused rollout only waits, unless there is a failed or withdrawn canary.
 *
 * The template must be proven or need no proof. See canary/ for how a template is proven.
 */
export function rollout(members: readonly Member[], goal: RolloutGoal): Action {
  const { currentReplicas, revision, updatePolicy, maxLagSeconds } = goal;
  const isOld = (member: Member): boolean => member.revision !== revision;
  if (updatePolicy === "OnDelete" || !members.some(isOld)) return nothing;
  // Even a paused rollout replaces a failed or withdrawn canary, which must not win a failover.
  if (goal.isPaused === true && !members.some((member) => isOld(member) && isCanary(member))) {
    return wait("UpdatePaused", "spec.update.paused is true.");
  }

  const deleting = members.find((member) => member.deleting);
  if (deleting !== undefined) {
    return wait("Updating", `Waiting for ${deleting.name} to be replaced.`);
  }
  if (members.length < currentReplicas) {
    return wait(
      "Updating",
      `Waiting for missing pods: ${members.length} of ${currentReplicas} exist.`,
    );
  }

  const primary = primaryOf(members);
  const standbys = members.filter((member) => member !== primary);
  const leader = primary ?? unreachablePrimary(members);
  const old = standbys.filter(isOld);
  const withdrawn = primary && old.find(isCanary);
  if (withdrawn !== undefined) {
    const message = `Replacing ${withdrawn.name}, whose pod template has failed or was withdrawn.`;
    return { type: "DeletePod", pod: withdrawn.name, message };
  }
  const broken = old.find((member) => isExpendable(member, leader));
  if (broken !== undefined) return replace(broken, `${roleText(broken.role)} and `);
  if (updatePolicy === "BrokenOnly") return nothing;

  const notFollowing = standbys.find((member) => !isFollowing(member));
  if (notFollowing !== undefined) {
    return wait("Updating", whyNotFollowing(notFollowing, isOld(notFollowing)));
  }
  if (primary === undefined) return wait("Updating", "Waiting for a primary.");

  // A member that follows may still be unable to become primary. If the new template is the cause,
  // it must not reach the others.
  const failing = standbys.find((member) => !isOld(member) && member.hasError);
  if (failing !== undefined) {
    return wait(
      "Updating",
      `The rollout is paused, because ${failing.name} has the new pod template and reports an error. The condition Degraded has the error.`,
    );
  }
  // The previous template may be why an old standby can't take over, so nothing waits for it.
  const unproven = standbys.find((member) => !isOld(member) && !canTakeOver(member));
  if (unproven !== undefined) {
    const goalText = `Waiting until ${unproven.name} can take over`;
    return wait("Updating", sentences([goalText, describeMember(unproven)]));
  }

  // Standbys that can't take over go first, and the successor goes last.
  const rank = (member: Member): number =>
    Number(canTakeOver(member)) + Number(member.name === successorOf(members));
  const next = old.toSorted((a, b) => rank(a) - rank(b) || b.ordinal - a.ordinal)[0];
  return next === undefined ? replacePrimary(members, primary, maxLagSeconds) : replace(next);
}

/** Builds the action that deletes an outdated pod. `isAlso` adds a remark to the message. */
function replace({ name }: Member, isAlso = ""): Action {
  const message = `Replacing ${name}, which ${isAlso}has the previous pod template.`;
  return { type: "DeletePod", pod: name, message };
}

/**
 * Builds the message for a rollout that waits for a member that doesn't follow the primary. `isOld`
 * says whether the member has the previous template.
 */
function whyNotFollowing({ name, role, tlsError }: Member, isOld: boolean): string {
  if (tlsError !== undefined) {
    const remedy = isOld ? ` Correct the certificates, or run: kubectl delete pod ${name}` : "";
    return `Waiting for ${name}: ${tlsError.replace(/\.$/, "")}.${remedy}`;
  }
  if (role === "Halted" && isOld) {
    return `${name} has halted and has the previous pod template. Resolve the cause, then run: kubectl delete pod ${name}`;
  }
  return `Waiting for ${name}, which ${roleText(role)}.`;
}

/**
 * Chooses how to update the primary once all standbys have the new template: a switchover, or a
 * `Wait` for a standby that can take over. The pod of an only member is deleted instead.
 */
function replacePrimary(
  members: readonly Member[],
  primary: Member,
  maxLagSeconds: number,
): Action {
  if (members.length === 1) return replace(primary, "is the only member and ");
  const target = bestTarget(members, maxLagSeconds);
  if (target === undefined) {
    return wait(
      "Updating",
      `Waiting for a standby that is up to date enough to take over from ${primary.name}.`,
    );
  }
  return {
    type: "Switchover",
    target: target.name,
    message: `Switching over to ${target.name}, because ${primary.name} has the previous pod template.`,
  };
}

/**
 * Returns whether a member is out of service, so that a rollout may replace it at once. Nothing is
 * lost with it, and the old template may be why it doesn't follow. That includes every member that
 * is syncing, even without an error. False for a member that doesn't answer but may still be
 * primary or standby, and for a halted one, which keeps its data until a user has decided.
 */
function isExpendable(
  { role, maybePrimary, maybeStandby, hasError, podFailure, tlsError, pod }: Member,
  primary: Member | undefined,
): boolean {
  const mayRun = tlsError !== undefined && sidecarFailure(pod) === undefined;
  if (role === "Unknown") return !maybePrimary && !maybeStandby && !mayRun;
  const isBroken = hasError || podFailure !== undefined;
  if (role === "Promoting") return podFailure !== undefined;
  return role === "Syncing" || (role === "Standby" && primary === undefined && isBroken);
}
