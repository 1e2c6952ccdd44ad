import { CLUSTER_LABEL, NEW_VOLUME_ANNOTATION } from "../../../../api/src/labels.ts";
import { canTakeOver, primaryOf, type Member } from "../../members/member.ts";
import { nothing, wait, type Action } from "../action.ts";
import { describeMember, reportsError, sentences } from "../conditions/member-text.ts";
import { bestTarget } from "../switchover.ts";

/** A member's volume. `Unbound` is also outdated, but has never held data. */
export type VolumeState = "Current" | "Outdated" | "Unbound" | "Deleting";

export interface VolumeGoal {
  /** By the name of the member. A member that is not listed has a current volume. */
  readonly states: ReadonlyMap<string, VolumeState>;
  /** The StatefulSet creates claims as the spec says. */
  readonly isOffered: boolean;
  /** A new pod template goes first. */
  readonly isRollingOut: boolean;
  /** `Held`: the user has paused updates, or replaces pods by hand. */
  readonly policy: "Automatic" | "Supervised" | "Held";
  /** A new primary must have served for so long before another volume goes. */
  readonly minReadyMs: number;
  readonly nowMs: number;
}

interface Goal {
  readonly volumes?: VolumeGoal | undefined;
  readonly currentReplicas: number;
  readonly maxLagSeconds: number;
}

/** The scheduler waits ten minutes for a volume before the pod shows a failure. */
const PROVISION_MS = 120_000;
/** A pod counts as unschedulable while its volume is being provisioned. */
const SCHEDULE_MS = 30_000;
const CORRECT =
  "The other volumes stay. If the new one is too small or can't be provisioned, correct spec.volumeClaimTemplate";

/**
 * Gives one member at a time a new volume, and the primary last, after a switchover. A volume with
 * data goes only while a primary serves and every member with a new volume has restored.
 */
export function replaceVolumes(members: readonly Member[], goal: Goal): Action {
  const { volumes } = goal;
  const outdated = members.filter(
    ({ name }) => (volumes?.states.get(name) ?? "Current") !== "Current",
  );
  if (volumes === undefined || outdated.length === 0) return nothing;
  const names = outdated.map(({ name }) => name).join(", ");
  if (volumes.policy === "Held")
    return wait(
      "UpdatePaused",
      `The volumes of ${names} don't match the spec, and spec.update keeps the operator from replacing them. To replace a standby's, run: kubectl annotate pod NAME ${NEW_VOLUME_ANNOTATION}=true`,
    );
  const afterRollout = wait("Updating", `The volumes of ${names} are replaced after the rollout.`);
  if (!volumes.isOffered)
    return volumes.isRollingOut
      ? afterRollout
      : wait("Updating", `Preparing new volumes for ${names}.`);
  const primary = primaryOf(members);
  const unused = outdated.find(
    (each) => !each.deleting && volumes.states.get(each.name) === "Unbound",
  );
  if (unused !== undefined) return replace(unused);
  const leaving = members.find(
    (each) => each.deleting || (volumes.states.get(each.name) === "Deleting" && !isFit(each)),
  );
  if (leaving !== undefined) return wait("Updating", `Waiting for ${leaving.name} to be replaced.`);
  const unproven = members.find(
    (each) => each !== primary && !outdated.includes(each) && !isFit(each),
  );
  if (unproven !== undefined) return waitForNew(unproven, volumes.nowMs);
  if (primary === undefined || !primary.serving || primary.hasError)
    return wait("Updating", `The volumes of ${names} stay until a primary serves without errors.`);
  const standbys = outdated.filter((each) => each !== primary);
  // Its volume may be the cause, and it is no copy that could take over.
  const broken = standbys.find(isBroken);
  if (broken !== undefined) return replace(broken);
  const unfit = standbys.find((each) => !isFit(each));
  if (unfit !== undefined)
    return wait("Updating", sentences([`Waiting for ${unfit.name}`, describeMember(unfit)]));
  if (members.length < Math.max(2, goal.currentReplicas))
    return wait("Updating", `The volumes of ${names} stay until all pods exist.`);
  if (volumes.isRollingOut || members.some(({ revision }) => revision !== primary.revision))
    return afterRollout;
  const servedMs = volumes.nowMs - Date.parse(primary.report?.since ?? "");
  if (servedMs < volumes.minReadyMs || primary.report?.isCompletingSwitchover === true)
    return wait(
      "Updating",
      `The volumes of ${names} stay until ${primary.name} has served for ${volumes.minReadyMs / 1000} s.`,
    );
  // One whose claim is being deleted was chosen before the operator restarted.
  const next =
    standbys.find(({ name }) => volumes.states.get(name) === "Deleting") ?? standbys.at(-1);
  return next === undefined ? leaveVolume(members, primary, goal) : replace(next);
}

function isFit(member: Member): boolean {
  return canTakeOver(member) && !member.hasError && member.podFailure === undefined;
}

/**
 * Whether a member fails to start or to sync, so that its outdated volume may be replaced first. A
 * halted member keeps its data until a user has decided, and a silent one may be healthy.
 */
export function isBroken(member: Member): boolean {
  const { role, hasError, maybePrimary, maybeStandby, nodeNotReady, nodeFailure } = member;
  if (role === "Syncing") return hasError;
  const mayRun = maybePrimary || maybeStandby || nodeNotReady || nodeFailure !== undefined;
  return role === "Unknown" && reportsError(member) && !mayRun;
}

function replace({ name }: Member): Action {
  const message = `Replacing ${name} and its volume, which doesn't match spec.volumeClaimTemplate.`;
  return { type: "DeletePod", pod: name, withVolume: true, message };
}

function waitForNew(member: Member, nowMs: number): Action {
  const { name, hasError, podFailure, role, pod } = member;
  const ageMs = nowMs - new Date(pod.metadata?.creationTimestamp ?? nowMs).getTime();
  if (pod.spec?.nodeName === undefined && podFailure === undefined && ageMs > PROVISION_MS) {
    const state = `${name} still has no volume; see: kubectl describe pvc -l ${CLUSTER_LABEL}`;
    return wait("ChangeBlocked", sentences([state, CORRECT]));
  }
  const isNew = pod.spec?.nodeName === undefined && role === "Unknown" && ageMs < SCHEDULE_MS;
  const hasFailed = !isNew && (hasError || reportsError(member));
  const state = hasFailed
    ? `${name} doesn't work with its new volume`
    : `Waiting until ${name} has restored its data to its new volume`;
  const message = sentences([state, CORRECT, describeMember(member)]);
  return hasFailed
    ? { type: "Wait", reason: "ChangeBlocked", message, explains: member.ordinal }
    : wait("Updating", message);
}

/** Moves the primary to another member once only the primary has an outdated volume. */
function leaveVolume(members: readonly Member[], { name }: Member, goal: Goal): Action {
  const target = bestTarget(members, goal.maxLagSeconds);
  if (target === undefined)
    return wait("Updating", `Waiting for a standby that can take over from ${name}.`);
  if (goal.volumes?.policy === "Supervised")
    return wait(
      "UpdatePaused",
      `Only ${name} has an outdated volume. Switch over to ${target.name} when you are ready.`,
    );
  const message = `Switching over to ${target.name}, because ${name} needs a new volume.`;
  return { type: "Switchover", target: target.name, message };
}

/**
 * Returns the number of members that the cluster needs while its volumes are replaced. A cluster of
 * one gets a second member, so that its only volume is not the one that goes.
 */
export function replicasForVolumes(
  [first]: readonly Member[],
  goal: Goal & { readonly replicas: number },
): number {
  const { volumes, replicas, currentReplicas } = goal;
  if (replicas !== 1 || first?.ordinal !== 0 || volumes?.states.get(first.name) !== "Outdated")
    return replicas;
  return volumes.isOffered && volumes.policy !== "Held"
    ? 2
    : Math.min(2, Math.max(1, currentReplicas));
}
