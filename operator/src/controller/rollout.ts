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
 * Brings all pods to a template that is proven, or needs no proof (see canary/ for the others).
 * Replaces the standbys one by one, each only while all other members follow the primary. Then it
 * switches over to a standby and replaces the old primary.
 */
export function rollout(members: readonly Member[], goal: RolloutGoal): Action {
  const { currentReplicas, revision, updatePolicy, maxLagSeconds } = goal;
  const isOld = (member: Member): boolean => member.revision !== revision;
  if (updatePolicy === "OnDelete" || !members.some(isOld)) return nothing;
  // A canary that has failed or was withdrawn must not win a failover.
  if (goal.isPaused === true && !members.some((member) => isOld(member) && isCanary(member)))
    return wait("UpdatePaused", "spec.update.paused is true.");
  const deleting = members.find((member) => member.deleting);
  if (deleting !== undefined)
    return wait("Updating", `Waiting for ${deleting.name} to be replaced.`);
  if (members.length < currentReplicas)
    return wait(
      "Updating",
      `Waiting for missing pods: ${members.length} of ${currentReplicas} exist.`,
    );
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
  if (notFollowing !== undefined)
    return wait("Updating", whyNotFollowing(notFollowing, isOld(notFollowing)));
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
  const rank = (member: Member): number =>
    Number(canTakeOver(member)) + Number(member.name === successorOf(members));
  const next = old.toSorted((a, b) => rank(a) - rank(b) || b.ordinal - a.ordinal)[0];
  return next === undefined ? replacePrimary(members, primary, maxLagSeconds) : replace(next);
}

function replace({ name }: Member, isAlso = ""): Action {
  const message = `Replacing ${name}, which ${isAlso}has the previous pod template.`;
  return { type: "DeletePod", pod: name, message };
}

function whyNotFollowing({ name, role, tlsError }: Member, isOld: boolean): string {
  if (tlsError !== undefined) {
    const remedy = isOld ? ` Correct the certificates, or run: kubectl delete pod ${name}` : "";
    return `Waiting for ${name}: ${tlsError.replace(/\.$/, "")}.${remedy}`;
  }
  if (role === "Halted" && isOld)
    return `${name} has halted and has the previous pod template. Resolve the cause, then run: kubectl delete pod ${name}`;
  return `Waiting for ${name}, which ${roleText(role)}.`;
}

/** All standbys have the new template. */
function replacePrimary(
  members: readonly Member[],
  primary: Member,
  maxLagSeconds: number,
): Action {
  if (members.length === 1) return replace(primary, "is the only member and ");
  const target = bestTarget(members, maxLagSeconds);
  if (target === undefined)
    return wait(
      "Updating",
      `Waiting for a standby that is up to date enough to take over from ${primary.name}.`,
    );
  return {
    type: "Switchover",
    target: target.name,
    message: `Switching over to ${target.name}, because ${primary.name} has the previous pod template.`,
  };
}

/**
 * Nothing is lost if this member is deleted, and the old template may be the reason why it doesn't
 * follow. A member that only doesn't answer may be healthy. A halted one keeps its data until a
 * user has decided.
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
