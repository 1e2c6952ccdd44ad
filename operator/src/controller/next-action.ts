import type { V1StatefulSet } from "@kubernetes/client-node";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import { secondsOf } from "../base/duration.ts";
import type { Member } from "../members/member.ts";
import { nothing, wait, type Action } from "./action.ts";
import { leaveNode, type NodeGoal } from "./leave-node.ts";
import { newVolume } from "./new-volume.ts";
import type { HoldBack } from "./placement/replacement-check.ts";
import { rollout, type RolloutGoal } from "./rollout.ts";
import { scale, type ScaleGoal } from "./scale.ts";
import { pendingSwitchover, requestedSwitchover } from "./switchover.ts";

export interface Goal extends ScaleGoal, RolloutGoal, NodeGoal {
  readonly switchover: { readonly target: string; readonly maxLagSeconds: number } | undefined;
}

/** What the spec asks for. */
export function goalOf(cluster: MetaMasterCluster, set: V1StatefulSet): Goal {
  const { spec } = cluster;
  const switchover = pendingSwitchover(cluster);
  return {
    currentReplicas: set.spec?.replicas ?? spec.replicas,
    replicas: spec.replicas,
    switchover: switchover && {
      target: switchover.target,
      maxLagSeconds: secondsOf(switchover.maxLag),
    },
    ...rolloutGoalOf(cluster, set),
  };
}

/**
 * What to do while the spec can't be applied: keep the members that the StatefulSet has. The
 * primary still leaves a node that is being drained, and broken pods are replaced.
 */
export function maintenanceGoalOf(
  cluster: MetaMasterCluster,
  set: V1StatefulSet | undefined,
  members: readonly Member[],
): Goal {
  const replicas = set?.spec?.replicas ?? members.length;
  const { updatePolicy, ...goal } = rolloutGoalOf(cluster, set);
  return {
    currentReplicas: replicas,
    replicas,
    switchover: undefined,
    ...goal,
    updatePolicy: updatePolicy === "OnDelete" ? "OnDelete" : "BrokenOnly",
  };
}

function rolloutGoalOf(
  { spec }: MetaMasterCluster,
  set: V1StatefulSet | undefined,
): Pick<RolloutGoal, "revision" | "updatePolicy" | "maxLagSeconds"> {
  const revision = set?.status?.updateRevision ?? "";
  // Kubernetes sets the revision some time after the template has changed.
  const isCurrent = set?.status?.observedGeneration === set?.metadata?.generation;
  return {
    revision,
    updatePolicy: isCurrent && revision !== "" ? spec.update.policy : "OnDelete",
    maxLagSeconds: secondsOf(spec.checkpoint.interval),
  };
}

/**
 * The next step towards the goal. The order is: the requested switchover, nodes that the primary
 * must leave, requested volumes, the number of members, the pod template. A step that waits lets
 * the later ones continue, as long as they don't change the primary.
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
  const fromNode = leaveNode(members, goal, holdBack);
  const steps: readonly (() => Action)[] = [
    () => requested,
    () => fromNode,
    () => newVolume(members),
    () => scale(members, goal),
    () => rollout(members, goal),
  ];
  let waiting: Action = nothing;
  for (const step of steps) {
    const action = holdBack(step());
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
