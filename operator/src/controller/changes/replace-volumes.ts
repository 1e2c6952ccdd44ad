import { CLUSTER_LABEL, NEW_VOLUME_ANNOTATION } from "../../../../api/src/labels.ts";
import { canTakeOver, primaryOf, type Member } from "../../members/member.ts";
import { nothing, wait, type Action } from "../action.ts";
import { describeMember, hasKnownFailure, sentences } from "../conditions/member-text.ts";
import { bestTarget } from "../switchover.ts";

/** How a member's volume relates to the spec. `Unbound` is outdated, but has never held data. */
export type VolumeState = "Current" | "Outdated" | "Unbound" | "Deleting";

export interface VolumeGoal {
  /** The volumes' states by member name. A member that is not listed has a current volume. */
  readonly states: ReadonlyMap<string, VolumeState>;
  /** True if the StatefulSet already creates new claims as the spec says. */
  readonly isOffered: boolean;
  /** True if the spec has an unproven pod template, whose rollout goes first. */
  readonly isRollingOut: boolean;
  /** `Held`: the user has paused updates, or replaces pods by hand. */
  readonly policy: "Automatic" | "Supervised" | "Held";
  /** How long a new primary must have served before another volume is deleted. */
  readonly minReadyMs: number;
  readonly nowMs: number;
}

interface Goal {
  readonly volumes?: VolumeGoal | undefined;
  readonly currentReplicas: number;
  readonly maxLagSeconds: number;
}

/**
 * How long a new pod may wait for its volume before the change counts as blocked. The scheduler
 * itself shows a failure only after ten minutes.
 */
const PROVISION_MS = 120_000;
/** How long a new pod may be unschedulable, which is normal while its volume is provisioned. */
const SCHEDULE_MS = 30_000;
const CORRECT =
  "The other volumes stay. If the new one is too small or can't be provisioned, correct spec.volumeClaimTemplate";

/**
 * Chooses the next step that replaces outdated volumes: one member at a time, and the primary last,
 * after a switchover. A volume with data is deleted only while a primary serves and every member
 * with a new volume has restored its data. With the policy `Held` it replaces none, and returns a
 * `Wait`.
 */
export function replaceVolumes(members: readonly Member[], goal: Goal): Action {
  const { volumes } = goal;
  const outdated = members.filter(
    ({ name }) => (volumes?.states.get(name) ?? "Current") !== "Current",
  );
  if (volumes === undefined || outdated.length === 0) return nothing;

  const names = outdated.map(({ name }) => name).join(", ");
  if (volumes.policy === "Held") {
    return wait(
      "UpdatePaused",
      `The volumes of ${names} don't match the spec, and spec.update keeps the operator from replacing them. To replace a standby's volume, run: kubectl annotate pod NAME ${NEW_VOLUME_ANNOTATION}=true`,
    );
  }
  const afterRollout = wait("Updating", `The volumes of ${names} are replaced after the rollout.`);
  if (!volumes.isOffered) {
    return volumes.isRollingOut
      ? afterRollout
      : wait("Updating", `Preparing new volumes for ${names}.`);
  }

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
  if (primary === undefined || !primary.serving || primary.hasError) {
    return wait("Updating", `The volumes of ${names} stay until a primary serves without errors.`);
  }

  const standbys = outdated.filter((each) => each !== primary);
  // A broken standby goes first, because its volume may be the cause, and it can't take over
  // anyway.
  const broken = standbys.find(isBroken);
  if (broken !== undefined) return replace(broken);
  const unfit = standbys.find((each) => !isFit(each));
  if (unfit !== undefined) {
    return wait("Updating", sentences([`Waiting for ${unfit.name}`, describeMember(unfit)]));
  }

  if (members.length < Math.max(2, goal.currentReplicas)) {
    return wait("Updating", `The volumes of ${names} stay until all pods exist.`);
  }
  if (volumes.isRollingOut || members.some(({ revision }) => revision !== primary.revision)) {
    return afterRollout;
  }
  if (isNewPrimary(primary, volumes)) {
    return wait(
      "Updating",
      `The volumes of ${names} stay until ${primary.name} has served for ${volumes.minReadyMs / 1000} s.`,
    );
  }

  // A standby whose claim is being deleted was chosen before the operator restarted.
  const next =
    standbys.find(({ name }) => volumes.states.get(name) === "Deleting") ?? standbys.at(-1);
  return next === undefined ? leaveVolume(members, primary, goal) : replace(next);
}

/** Returns whether the primary took over less than `minReadyMs` ago, or is still taking over. */
function isNewPrimary({ report }: Member, { nowMs, minReadyMs }: VolumeGoal): boolean {
  const servedMs = nowMs - Date.parse(report?.since ?? "");
  return servedMs < minReadyMs || report?.isCompletingSwitchover === true;
}

/** Returns whether the member is a standby that can take over, without errors or a failing pod. */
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
  return role === "Unknown" && hasKnownFailure(member) && !mayRun;
}

/** Builds the action that deletes a member's pod together with its outdated volume. */
function replace({ name }: Member): Action {
  const message = `Replacing ${name} and its volume, which doesn't match spec.volumeClaimTemplate.`;
  return { type: "DeletePod", pod: name, withVolume: true, message };
}

/**
 * Builds the `Wait` for a member that is not yet working on its new volume. The reason is
 * `ChangeBlocked` if the volume isn't provisioned in time, or the member fails.
 */
function waitForNew(member: Member, nowMs: number): Action {
  const { name, hasError, podFailure, role, pod } = member;
  const ageMs = nowMs - new Date(pod.metadata?.creationTimestamp ?? nowMs).getTime();
  if (pod.spec?.nodeName === undefined && podFailure === undefined && ageMs > PROVISION_MS) {
    const state = `${name} still has no volume; see: kubectl describe pvc -l ${CLUSTER_LABEL}`;
    return wait("ChangeBlocked", sentences([state, CORRECT]));
  }

  const isNew = pod.spec?.nodeName === undefined && role === "Unknown" && ageMs < SCHEDULE_MS;
  const hasFailed = !isNew && (hasError || hasKnownFailure(member));
  const state = hasFailed
    ? `${name} doesn't work with its new volume`
    : `Waiting until ${name} has restored its data to its new volume`;
  const message = sentences([state, CORRECT, describeMember(member)]);
  return hasFailed
    ? { type: "Wait", reason: "ChangeBlocked", message, explains: member.ordinal }
    : wait("Updating", message);
}

/**
 * Returns the switchover away from a primary that has the last outdated volume. Returns a `Wait` if
 * no standby can take over, or if a person must start the switchover.
 */
function leaveVolume(members: readonly Member[], { name }: Member, goal: Goal): Action {
  const target = bestTarget(members, goal.maxLagSeconds);
  if (target === undefined) {
    return wait("Updating", `Waiting for a standby that can take over from ${name}.`);
  }
  if (goal.volumes?.policy === "Supervised") {
    return wait(
      "UpdatePaused",
      `Only ${name} has an outdated volume. Switch over to ${target.name} when you are ready.`,
    );
  }
  const message = `Switching over to ${target.name}, because ${name} needs a new volume.`;
  return { type: "Switchover", target: target.name, message };
}

/**
 * Returns the number of members that the cluster needs while its volumes are replaced. A cluster of
 * one gets a second member, so that its only volume is not the one that goes. That member is added
 * only once the StatefulSet offers the new volumes, and not with the policy `Held`.
 */
export function replicasForVolumes(
  [first]: readonly Member[],
  goal: Goal & { readonly replicas: number },
): number {
  const { volumes, replicas, currentReplicas } = goal;
  if (replicas !== 1 || first?.ordinal !== 0 || volumes?.states.get(first.name) !== "Outdated") {
    return replicas;
  }
  return volumes.isOffered && volumes.policy !== "Held"
    ? 2
    : Math.min(2, Math.max(1, currentReplicas));
}
