import { isFollowing, primaryOf, type Member } from "../members/member.ts";
import { nothing, wait, type Action } from "./action.ts";
import { bestTarget, isOnGoodNode } from "./switchover.ts";

export interface NodeGoal {
  /** The number of pods that must exist before one is moved to another node. */
  readonly currentReplicas: number;
  readonly maxLagSeconds: number;
  /** There is a node that is Ready and accepts new pods. */
  readonly hasOpenNode: boolean;
}

/**
 * Moves the primary off a node that is being drained, which unblocks the eviction of its pod, or
 * off a node that is not Ready, where Kubernetes will evict it.
 */
export function leaveNode(members: readonly Member[], goal: NodeGoal): Action {
  const primary = primaryOf(members);
  if (primary === undefined || isOnGoodNode(primary)) return nothing;
  const { name, nodeDrained } = primary;
  const state = `The node of the primary ${name} ${nodeDrained ?? "is not Ready"}`;
  const target = bestTarget(members, goal.maxLagSeconds);
  if (target !== undefined) {
    const message = `Switching over to ${target.name}. ${state}.`;
    return { type: "Switchover", target: target.name, message };
  }
  const moved = standbyToMove(members, primary, goal);
  if (moved !== undefined) {
    const message = `Moving ${moved.name} to another node, so that it can take over. The nodes of all members are being drained.`;
    return { type: "DeletePod", pod: moved.name, message };
  }
  const reason = nodeDrained === undefined ? "SwitchingOver" : "DrainBlocked";
  return wait(reason, `${state}, and ${whyNoTarget(members, primary)}`);
}

/**
 * Upgrades of node pools cordon all old nodes before they drain the first one. Then no standby is
 * on a node where the primary could stay, and the drain would wait forever.
 */
function standbyToMove(
  members: readonly Member[],
  primary: Member,
  { currentReplicas, hasOpenNode }: NodeGoal,
): Member | undefined {
  const standbys = members.filter((member) => member !== primary);
  const canMove =
    hasOpenNode &&
    primary.nodeDrained !== undefined &&
    members.length >= currentReplicas &&
    standbys.every((each) => isFollowing(each) && each.nodeDrained !== undefined);
  return canMove ? standbys.at(-1) : undefined;
}

function whyNoTarget(members: readonly Member[], primary: Member): string {
  if (members.length === 1)
    return "there is no standby. Increase spec.replicas to move the service without downtime, or delete the pod to move it with downtime. To allow that in every drain, set spec.primaryEviction to Immediate.";
  const standbys = members.filter((member) => member !== primary);
  if (standbys.some(isOnGoodNode))
    return "no standby on another node is up to date enough to take over.";
  return "the nodes of all standbys are being drained or not Ready. Add a node.";
}
