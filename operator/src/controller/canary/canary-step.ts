import type { CanarySettings } from "../../../../api/src/canary-settings.ts";
import { CANARY_ANNOTATION, MASTER_ANNOTATION } from "../../../../api/src/labels.ts";
import { canTakeOver, isCanary, primaryOf, type Member } from "../../members/member.ts";
import { masterFailure } from "../../members/pod-failure.ts";
import { nothing, wait, type Action } from "../action.ts";
import { describeMember, sentences } from "../conditions/member-text.ts";
import { rollout, type RolloutGoal } from "../rollout.ts";
import { bestTarget } from "../switchover.ts";

/** An unproven pod template, and how a canary must try it. */
export interface CanaryGoal {
  /** The revision of the unproven template. */
  readonly revision: string;
  /** Computes the settings for a canary's annotation. See `canarySettings`. */
  readonly settings: (canary: Member) => CanarySettings | undefined;
  /**
   * True if the master's container is ready even on a standby, so that the canary's must be ready
   * before the switchover. Other containers may become ready only once the master runs.
   */
  readonly needsReadyMaster: boolean;
  /** True if a person must start the switchover to the canary. */
  readonly isSupervised: boolean;
  readonly proofSeconds: number;
}

/** The goal of a rollout that may have a canary. Its `revision` is the last good template. */
export type CanaryStepGoal = RolloutGoal & { readonly canary?: CanaryGoal | undefined };

/**
 * Returns the action that writes a canary's settings into its pod's annotation, or removes them
 * once the template is proven. Returns `nothing` if all annotations are up to date.
 */
export function markCanaries(
  members: readonly Member[],
  { revision, canary }: CanaryStepGoal,
): Action {
  for (const member of members.filter(({ deleting }) => !deleting)) {
    const { name, pod } = member;
    if (member.revision === revision && isCanary(member)) {
      return { type: "MarkCanary", pod: name, settings: null, message: `${name} is proven.` };
    }
    const settings = member.revision === canary?.revision ? canary.settings(member) : undefined;
    const text = settings && JSON.stringify(settings);
    if (text !== undefined && text !== pod.metadata?.annotations?.[CANARY_ANNOTATION]) {
      return { type: "MarkCanary", pod: name, settings: text, message: `${name} is the canary.` };
    }
  }
  return nothing;
}

/**
 * Returns a switchover to a member with the last good template, if the primary is a canary whose
 * template has failed or was withdrawn. Returns `nothing` otherwise, and also if no such member can
 * take over. Usually the canary's sidecar has already stepped down by itself.
 */
export function leaveCanary(members: readonly Member[], goal: CanaryStepGoal): Action {
  const primary = primaryOf(members);
  if (primary === undefined || !isCanary(primary)) return nothing;
  if ([goal.revision, goal.canary?.revision].includes(primary.revision)) return nothing;
  const target = bestTarget(members, goal.maxLagSeconds, (each) => each.revision === goal.revision);
  if (target === undefined) return nothing;
  const message = `Switching over to ${target.name}, because the pod template of ${primary.name} has failed or was withdrawn.`;
  return { type: "Switchover", target: target.name, message };
}

/**
 * Chooses the next step in the trial of a new pod template: recreate one standby as the canary,
 * wait until it can take over, and switch over to it, or ask the user to do that. While updates are
 * paused, it only returns a `Wait`.
 *
 * Once a canary exists, pods stay until the template is proven, with two exceptions. If all pods
 * are canaries, one is deleted so that it comes back with the last good template. If there is no
 * primary, the pod of a member whose master fails to start is deleted so that the canary can take
 * over.
 */
export function tryCanary(
  members: readonly Member[],
  goal: CanaryStepGoal,
  canary: CanaryGoal,
): Action {
  const canaries = members.filter(({ revision }) => revision === canary.revision);
  const primary = primaryOf(members);
  if (goal.isPaused) return wait("UpdatePaused", "spec.update.paused is true.");
  const [first] = canaries;
  if (first === undefined) return canaryCreationAction(members, goal, canary);

  // Pods that were all deleted at once have all come back as canaries.
  const spare = canaries.findLast(({ role }) => role !== "Primary" && role !== "Promoting");
  const isAllNew = canaries.length >= Math.max(2, goal.currentReplicas);
  if (isAllNew && spare !== undefined && !canaries.some(({ deleting }) => deleting)) {
    const message = `Replacing ${spare.name}, so that one pod has the previous template.`;
    return { type: "DeletePod", pod: spare.name, message };
  }

  const leading = canaries.find(({ role }) => role === "Primary" || role === "Promoting");
  if (leading !== undefined) {
    const message = `${leading.name} has the new pod template. The other pods are replaced once it has served for ${canary.proofSeconds} s.`;
    return wait("Updating", message);
  }

  const isFit = (member: Member): boolean =>
    canaries.includes(member) &&
    !member.hasError &&
    member.podFailure === undefined &&
    (isMasterReady(member) || !canary.needsReadyMaster);
  const fit = canaries.find((member) => canTakeOver(member) && isFit(member));
  if (fit === undefined) return wait("Updating", whyNotFit(first));
  const excluded = fit.report?.excludedFiles ?? [];
  if (excluded.length > 0) {
    const loss = `As primary it removes ${excluded.join(", ")} from all members, because spec.exclude matches these files. A rollback doesn't restore them`;
    return askToSwitchOver(fit, [loss]);
  }

  if (primary === undefined) return replaceStuckCandidate(members, fit);
  const target = bestTarget(members, goal.maxLagSeconds, isFit);
  if (target === undefined) return wait("Updating", whyNotFit(first));
  if (canary.isSupervised) return askToSwitchOver(target, []);
  const message = `Switching over to ${target.name}, to try the new pod template.`;
  return { type: "Switchover", target: target.name, message };
}

/** Builds the `Wait` that asks the user to confirm the switchover to the canary. */
function askToSwitchOver({ name }: Member, warnings: readonly string[]): Action {
  const state = sentences([`${name} has the new pod template and can take over`, ...warnings]);
  const command = `kubectl metamaster rollout resume ${name.replace(/-\d+$/, "")}`;
  return wait("UpdatePaused", `${state} To switch over to it, run: ${command}`);
}

/**
 * Returns the action that deletes the pod of a member whose master fails to start as primary, or
 * else a `Wait` for a primary. Such a member keeps the Lease for minutes, although the canary's
 * template may fix the failure.
 */
function replaceStuckCandidate(members: readonly Member[], canary: Member): Action {
  const stuck = members.find(({ role, pod, report, deleting }) => {
    const master = pod.metadata?.annotations?.[MASTER_ANNOTATION] ?? "";
    return role === "Promoting" && !deleting && masterFailure(pod, master, report) !== undefined;
  });
  if (stuck === undefined) return wait("Updating", "Waiting for a primary.");
  const message = `Replacing ${stuck.name}, whose master doesn't start, so that ${canary.name} can take over.`;
  return { type: "DeletePod", pod: stuck.name, message };
}

/**
 * Chooses the pod to delete so that it comes back as the canary, or the step that must come first.
 * It never chooses the last pod with the good template.
 */
function canaryCreationAction(
  members: readonly Member[],
  goal: CanaryStepGoal,
  canary: CanaryGoal,
): Action {
  const action = rollout(members, { ...goal, revision: canary.revision });
  if (action.type !== "DeletePod") return action;

  const good = members.filter(({ revision }) => revision === goal.revision);
  if (good.length === 1 && good[0]?.name === action.pod) {
    // Pods with an even earlier template go first.
    const earlier = rollout(members, goal);
    if (earlier.type !== "Nothing") return earlier;
    return wait(
      "Updating",
      `${action.pod} stays, because it is the last pod with the previous template.`,
    );
  }

  // The canary will be primary, so among equal standbys it replaces the best placed one. The lag is
  // ignored, because it changes all the time. With a stale list of pods, a different choice would
  // delete a second pod.
  const chosen = members.find(({ name }) => name === action.pod);
  const isEqual = chosen !== undefined && canTakeOver(chosen) && good.length === members.length;
  const steady = members.map((member) => ({ ...member, lagSeconds: 0 }));
  return replace((isEqual ? bestTarget(steady, 0)?.name : undefined) ?? action.pod);
}

/** Builds the action that deletes a pod so that it comes back as the canary. */
function replace(pod: string): Action {
  const message = `Replacing ${pod}, to try the new pod template.`;
  return { type: "DeletePod", pod, forCanary: true, message };
}

/** Returns true unless Kubernetes reports that the master's container is not ready. */
function isMasterReady({ pod }: Member): boolean {
  const master = pod.metadata?.annotations?.[MASTER_ANNOTATION];
  return pod.status?.containerStatuses?.find(({ name }) => name === master)?.ready !== false;
}

/** Builds the message that says why the canary can't take over yet. */
function whyNotFit(canary: Member): string {
  const { name, hasError, podFailure } = canary;
  const goal = `Waiting until ${name}, which has the new pod template, can take over`;
  if (!canTakeOver(canary) || hasError || podFailure !== undefined) {
    return sentences([goal, describeMember(canary)]);
  }
  return isMasterReady(canary)
    ? sentences([goal, "It is behind, or its node is being drained"])
    : sentences([goal, `Its master's container is not ready; see: kubectl describe pod ${name}`]);
}

interface OfferFacts {
  readonly members: readonly Member[];
  readonly goal: CanaryStepGoal;
  readonly action: Action;
  /** The StatefulSet has the unproven template, or the change has just arrived. */
  readonly isOffered: boolean;
}

/**
 * Returns whether the StatefulSet should have the unproven template now. That is only the case from
 * the deletion or addition of a pod for the canary until the canary exists, so that every other pod
 * comes back with the good template.
 */
export function offersCanary({ members, goal, action, isOffered }: OfferFacts): boolean {
  const { canary, revision, currentReplicas, isPaused } = goal;
  if (canary === undefined || isPaused) return false;
  const staying = members.filter(({ deleting }) => !deleting);
  if (staying.some((each) => each.revision === canary.revision)) return false;
  if (action.type === "DeletePod") return action.forCanary === true;
  if (!staying.some((each) => each.revision === revision)) return false;
  if (action.type === "SetReplicas") return action.replicas > currentReplicas;
  const isImminent = action.type === "Wait" && action.forCanary === true;
  return isOffered && (isImminent || staying.length < currentReplicas);
}
