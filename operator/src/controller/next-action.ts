import type {
  V1PersistentVolumeClaim,
  V1ServiceAccount,
  V1StatefulSet,
} from "@kubernetes/client-node";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import { secondsOf } from "../base/duration.ts";
import type { Member } from "../members/member.ts";
import { offeredRevision, storedRendering } from "../objects/rendering.ts";
import { nothing, wait, type Action } from "./action.ts";
import { leaveCanary, markCanaries, tryCanary, type CanaryGoal } from "./canary/canary-step.ts";
import type { RolloutPlan } from "./canary/rollout-plan.ts";
import { replaceVolumes, replicasForVolumes, type VolumeGoal } from "./changes/replace-volumes.ts";
import { replaceStaleToken } from "./changes/stale-token.ts";
import { guardVolume } from "./changes/volume-guard.ts";
import { leaveNode, type NodeGoal } from "./leave-node.ts";
import { guardStart } from "./master-start.ts";
import { replaceRequestedVolume } from "./new-volume.ts";
import type { HoldBack } from "./placement/replacement-check.ts";
import { rollout, type RolloutGoal } from "./rollout.ts";
import { scale, type ScaleGoal } from "./scale.ts";
import { guardRepeat } from "./switchover-attempt.ts";
import { pendingSwitchover, requestedSwitchover } from "./switchover.ts";

/** The state that the operator works towards, and the facts that its steps need. */
export interface Goal extends ScaleGoal, RolloutGoal, NodeGoal {
  readonly canary?: CanaryGoal | undefined;
  readonly accounts?: readonly V1ServiceAccount[];
  readonly claims?: readonly V1PersistentVolumeClaim[];
  /** True while no pod may be scaled or updated, so that a failed canary's output can be read. */
  readonly keepsPods?: boolean;
  readonly volumes?: VolumeGoal;
  readonly switchover: { readonly target: string; readonly maxLagSeconds: number } | undefined;
}

/** Turns the spec and the rollout's plan into the goal that `nextAction` works towards. */
export function goalOf(cluster: MetaMasterCluster, set: V1StatefulSet, plan: RolloutPlan): Goal {
  const { spec } = cluster;
  const switchover = pendingSwitchover(cluster);
  return {
    currentReplicas: set.spec?.replicas ?? spec.replicas,
    replicas: plan.replicas,
    switchover: switchover && {
      target: switchover.target,
      maxLagSeconds: secondsOf(switchover.maxLag),
    },
    revision: plan.proven.revision,
    updatePolicy: spec.update.policy === "OnDelete" ? "OnDelete" : "StandbysFirst",
    isPaused: spec.update.paused,
    canary: plan.canary,
    keepsPods: plan.keepsPods,
    maxLagSeconds: secondsOf(spec.checkpoint.interval),
    mayEvictOnlyMember: spec.primaryEviction === "Immediate",
  };
}

/**
 * Builds the goal for `nextAction` while the spec can't be applied: keep the members that the
 * StatefulSet has. The primary still leaves a node that is being drained, and broken pods with
 * another template than the last good one are replaced. The latter requires that the StatefulSet
 * has the good template, and that the policy is not `OnDelete`.
 */
export function maintenanceGoalOf(
  cluster: MetaMasterCluster,
  set: V1StatefulSet | undefined,
  members: readonly Member[],
): Goal {
  const replicas = set?.spec?.replicas ?? members.length;
  const { spec } = cluster;
  const revision = set && offeredRevision(set);
  // No pod is deleted that would come back with an unproven template.
  const stored = storedRendering(set);
  const isProven = stored !== undefined && stored.revision === revision;
  return {
    currentReplicas: replicas,
    replicas,
    switchover: undefined,
    revision: stored?.revision ?? "",
    updatePolicy: isProven && spec.update.policy !== "OnDelete" ? "BrokenOnly" : "OnDelete",
    maxLagSeconds: secondsOf(spec.checkpoint.interval),
    mayEvictOnlyMember: spec.primaryEviction === "Immediate",
  };
}

/**
 * Chooses the operator's next step towards the goal, without carrying it out. The steps are tried
 * in this order: canary annotations, stale tokens, leaving a failed canary, the requested
 * switchover, leaving a bad node, requested volumes, scaling, the pod template, outdated volumes.
 *
 * A step's action is held back if it would interrupt the start of a master, repeat a failed
 * switchover or delete the only copy of some data, or if `holdBack` replaces it. A requested
 * switchover is exempt from the first two rules, leaving a failed canary from the first, and a
 * canary's trial from the second. The first step that can act wins. If none can, the first `Wait`
 * is returned. While a requested switchover waits, the only other switchover allowed is the one
 * that leaves a bad node. While several members report that they are primary, the result is always
 * a `Wait`.
 */
export function nextAction(
  members: readonly Member[],
  goal: Goal,
  holdBack: HoldBack = (action) => action,
): Action {
  const primaries = members.filter(({ role }) => role === "Primary").map(({ name }) => name);
  if (primaries.length > 1) {
    return wait(
      "SwitchingOver",
      `${primaries.join(" and ")} both report that they are primary. Only the one with the higher epoch can write to the bucket. The other one should stop by itself.`,
    );
  }

  const requested = requestedSwitchover(members, goal.switchover, goal.replicas);
  const fromCanary = leaveCanary(members, goal);
  const fromNode = leaveNode(members, goal, holdBack);
  const replicas = replicasForVolumes(members, goal);
  const updating = (): Action => podUpdateAction(members, goal);
  const steps: readonly (() => Action)[] = [
    () => markCanaries(members, goal),
    () => replaceStaleToken(members, goal.accounts),
    () => fromCanary,
    () => requested,
    () => fromNode,
    () => replaceRequestedVolume(members),
    () => (goal.keepsPods === true ? nothing : scale(members, { ...goal, replicas })),
    updating,
    () => replaceVolumes(members, goal),
  ];

  let waiting: Action = nothing;
  for (const step of steps) {
    const wanted = step();
    const mayEndStart = wanted === requested || wanted === fromCanary;
    const allowed = mayEndStart ? wanted : guardStart(members, wanted);
    // A canary needs no guard against repeats, because it gets its verdict after at most two
    // attempts, and is then replaced.
    const isTrial = step === updating && goal.canary !== undefined;
    const untried = wanted === requested || isTrial ? allowed : guardRepeat(members, allowed);
    const action = holdBack(guardVolume(members, goal.claims ?? [], untried));

    if (action.type === "Nothing") continue;
    if (action.type === "Wait") {
      if (waiting.type === "Nothing") waiting = action;
      continue;
    }
    const competes =
      action.type === "Switchover" && requested.type === "Wait" && action !== fromNode;
    if (!competes) return action;
  }
  return waiting;
}

/**
 * Chooses the next step that updates pods: the trial of a canary, or else the rollout. Returns a
 * `Wait` while the output of a failed canary is still being collected.
 */
function podUpdateAction(members: readonly Member[], goal: Goal): Action {
  if (goal.keepsPods === true) {
    return wait("Updating", "Waiting for the last lines of output from the failed canary.");
  }
  return goal.canary === undefined ? rollout(members, goal) : tryCanary(members, goal, goal.canary);
}
