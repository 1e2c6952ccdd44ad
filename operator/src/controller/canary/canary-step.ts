import type { CanarySettings } from "../../../../api/src/canary-settings.ts";
import { CANARY_ANNOTATION, MASTER_ANNOTATION } from "../../../../api/src/labels.ts";
import { canTakeOver, isCanary, primaryOf, type Member } from "../../members/member.ts";
import { masterFailure } from "../../members/pod-failure.ts";
import { nothing, wait, type Action } from "../action.ts";
import { describeMember, sentences } from "../conditions/member-text.ts";
import { rollout, type RolloutGoal } from "../rollout.ts";
import { bestTarget } from "../switchover.ts";

export interface CanaryGoal {
  /** The revision of the unproven template. */
  readonly revision: string;
  readonly settings: (canary: Member) => CanarySettings | undefined;
  /** A waiting master's container is ready. Other containers may be ready only with the master. */
  readonly needsReadyMaster: boolean;
  readonly isSupervised: boolean;
  readonly proofSeconds: number;
}

/** `revision` is that of the last good template. */
export type CanaryStepGoal = RolloutGoal & { readonly canary?: CanaryGoal | undefined };

/** Gives each canary its settings, and removes them once its template is proven. */
export function markCanaries(
  members: readonly Member[],
  { revision, canary }: CanaryStepGoal,
): Action {
  for (const member of members.filter(({ deleting }) => !deleting)) {
    const { name, pod } = member;
    if (member.revision === revision && isCanary(member))
      return { type: "MarkCanary", pod: name, settings: null, message: `${name} is proven.` };
    const settings = member.revision === canary?.revision ? canary.settings(member) : undefined;
    const text = settings && JSON.stringify(settings);
    if (text !== undefined && text !== pod.metadata?.annotations?.[CANARY_ANNOTATION])
      return { type: "MarkCanary", pod: name, settings: text, message: `${name} is the canary.` };
  }
  return nothing;
}

/**
 * Switches over from a canary that is primary, if its template has failed or was withdrawn. Usually
 * its sidecar has gone back already.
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

/** Gives one standby the new template and makes it primary. The others stay until it is proven. */
export function tryCanary(
  members: readonly Member[],
  goal: CanaryStepGoal,
  canary: CanaryGoal,
): Action {
  const canaries = members.filter(({ revision }) => revision === canary.revision);
  const primary = primaryOf(members);
  if (goal.isPaused) return wait("UpdatePaused", "spec.update.paused is true.");
  const [first] = canaries;
  if (first === undefined) return createCanary(members, goal, canary);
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
    const loss = `As primary it removes ${excluded.join(", ")} from all members, because spec.exclude matches that. Going back doesn't restore it`;
    return askToSwitchOver(fit, [loss]);
  }
  if (primary === undefined) return makeWay(members, fit);
  const target = bestTarget(members, goal.maxLagSeconds, isFit);
  if (target === undefined) return wait("Updating", whyNotFit(first));
  if (canary.isSupervised) return askToSwitchOver(target, []);
  const message = `Switching over to ${target.name}, to try the new pod template.`;
  return { type: "Switchover", target: target.name, message };
}

function askToSwitchOver({ name }: Member, warnings: readonly string[]): Action {
  const state = sentences([`${name} has the new pod template and can take over`, ...warnings]);
  const command = `kubectl metamaster rollout resume ${name.replace(/-\d+$/, "")}`;
  return wait("UpdatePaused", `${state} To switch over to it, run: ${command}`);
}

/** A member whose master can't start keeps the Lease for minutes. The canary may be the remedy. */
function makeWay(members: readonly Member[], canary: Member): Action {
  const stuck = members.find(({ role, pod, report, deleting }) => {
    const master = pod.metadata?.annotations?.[MASTER_ANNOTATION] ?? "";
    return role === "Promoting" && !deleting && masterFailure(pod, master, report) !== undefined;
  });
  if (stuck === undefined) return wait("Updating", "Waiting for a primary.");
  const message = `Replacing ${stuck.name}, whose master doesn't start, so that ${canary.name} can take over.`;
  return { type: "DeletePod", pod: stuck.name, message };
}

function createCanary(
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
    return wait("Updating", `${action.pod} stays, because it is the last pod that has served.`);
  }
  // The canary will be primary, so it replaces the best of equal standbys. Their lag changes all the
  // time, and with a stale list of pods another choice would delete a second pod.
  const chosen = members.find(({ name }) => name === action.pod);
  const isEqual = chosen !== undefined && canTakeOver(chosen) && good.length === members.length;
  const steady = members.map((member) => ({ ...member, lagSeconds: 0 }));
  return replace((isEqual ? bestTarget(steady, 0)?.name : undefined) ?? action.pod);
}

function replace(pod: string): Action {
  const message = `Replacing ${pod}, to try the new pod template.`;
  return { type: "DeletePod", pod, forCanary: true, message };
}

function isMasterReady({ pod }: Member): boolean {
  const master = pod.metadata?.annotations?.[MASTER_ANNOTATION];
  return pod.status?.containerStatuses?.find(({ name }) => name === master)?.ready !== false;
}

function whyNotFit(canary: Member): string {
  const { name, hasError, podFailure } = canary;
  const goal = `Waiting until ${name}, which has the new pod template, can take over`;
  if (!canTakeOver(canary) || hasError || podFailure !== undefined)
    return sentences([goal, describeMember(canary)]);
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
 * Whether the StatefulSet gets the unproven template. It has it only from the deletion of a pod for
 * the canary until the canary exists, so that every other pod comes back with the good one.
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
