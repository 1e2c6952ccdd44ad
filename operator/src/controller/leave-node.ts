import { NEW_VOLUME_ANNOTATION } from "../../../api/src/labels.ts";
import { isFollowing, primaryOf, type Member } from "../members/member.ts";
import { nothing, wait, type Action } from "./action.ts";
import type { HoldBack } from "./placement/replacement-check.ts";
import { isUnschedulable } from "./placement/budget-terms.ts";
import { bestTarget, isOnGoodNode } from "./switchover.ts";

export interface NodeGoal {
  /** The number of pods that must exist before one is moved to another node. */
  readonly currentReplicas: number;
  readonly maxLagSeconds: number;
  /** A drain may evict the primary even if it is the only member. */
  readonly mayEvictOnlyMember?: boolean;
}

/**
 * Chooses the next step that moves the primary off a node that is being drained or has been not
 * Ready for three minutes. A switchover is quicker than the handover of an evicted primary, because
 * the master serves while the standby prepares. If the nodes of all members are being drained, a
 * standby is moved first. Returns a `Wait` that says why if the move or the drain is blocked.
 */
export function leaveNode(members: readonly Member[], goal: NodeGoal, holdBack: HoldBack): Action {
  const primary = primaryOf(members);
  // An evicted primary hands over by itself, and no standby may be moved meanwhile.
  if (primary === undefined || primary.deleting) return nothing;
  if (members.length === 1 && goal.mayEvictOnlyMember === true) return nothing;
  if (isOnGoodNode(primary)) return waitForBlockedEviction(members);
  const { name, nodeDrained } = primary;
  if (nodeDrained === undefined && primary.nodeLongNotReady !== true) return nothing;

  const state = `The node of the primary ${name} ${nodeDrained ?? "is not Ready"}`;
  const target = bestTarget(members, goal.maxLagSeconds);
  if (target !== undefined) {
    const message = `Switching over to ${target.name}. ${state}.`;
    return { type: "Switchover", target: target.name, message };
  }

  const moves = standbysToMove(members, primary, goal).map(({ name: pod }) => {
    const message = `Moving ${pod} to another node, so that it can take over. The nodes of all members are being drained.`;
    return holdBack({ type: "DeletePod", pod, message });
  });
  const move = moves.find(({ type }) => type === "DeletePod") ?? moves[0];
  if (move?.type === "Wait" && move.reason === "ChangeBlocked") {
    return wait(
      "DrainBlocked",
      `${state}, and no standby is on a node that stays. ${move.message}`,
    );
  }
  if (move !== undefined) return move;

  const reason = nodeDrained === undefined ? "SwitchingOver" : "DrainBlocked";
  return wait(reason, `${state}, and ${whyNoTarget(members, primary)}`);
}

/**
 * Returns a `Wait` if a drain can't evict a standby because another member is unschedulable, and
 * `nothing` otherwise. The disruption budget lets a member go only after the previous one is back,
 * unless its pod is Pending.
 */
function waitForBlockedEviction(members: readonly Member[]): Action {
  const away = members.find(isUnschedulable);
  const next = members.find(
    (each) =>
      isFollowing(each) && each.nodeDrained !== undefined && each.pod.status?.phase !== "Pending",
  );
  if (away === undefined || next === undefined) return nothing;
  return wait(
    "DrainBlocked",
    `The node of ${next.name} ${next.nodeDrained ?? ""}, but its eviction waits for ${away.name}, which has no node. Uncordon or add a node. If ${away.name} has a local volume, run: kubectl annotate pod ${away.name} ${NEW_VOLUME_ANNOTATION}=true`,
  );
}

/**
 * Lists the standbys whose pod may be deleted to move it to another node, the last one first. The
 * list is empty unless all pods exist, all standbys follow, and all their nodes and the primary's
 * are being drained.
 *
 * An upgrade of a node pool cordons all old nodes before it drains the first. No standby is then on
 * a node where the primary could stay, so with `gate: HoldStart` the drain would wait forever.
 */
function standbysToMove(
  members: readonly Member[],
  primary: Member,
  { currentReplicas }: NodeGoal,
): readonly Member[] {
  const standbys = members.filter((member) => member !== primary);
  const canMove =
    primary.nodeDrained !== undefined &&
    members.length >= currentReplicas &&
    standbys.every((each) => isFollowing(each) && each.nodeDrained !== undefined);
  return canMove ? standbys.toReversed() : [];
}

/** Explains why no standby can take over from the primary, as the end of a sentence. */
function whyNoTarget(members: readonly Member[], primary: Member): string {
  if (members.length === 1) {
    return "there is no standby. Increase spec.replicas to move the service without downtime, or delete the pod to move it with downtime. To allow that in every drain, set spec.primaryEviction to Immediate.";
  }
  const standbys = members.filter((member) => member !== primary);
  if (standbys.some(isOnGoodNode)) {
    return "no standby on another node is up to date enough to take over.";
  }
  return "the nodes of all standbys are being drained or not Ready. Add a node.";
}
