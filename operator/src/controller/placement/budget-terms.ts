// The disruption budget lets one member be evicted at a time, whatever its role. Kubernetes counts
// ready pods, but what matters is whether a member could serve, and the two differ both ways:
// - The pod of a standby that still restores its data may be ready. The budget excludes it by name.
// - With `gate: HoldStart`, the pod of a working standby is Pending, and with `RoleAware` it may
//   never be ready. The budget demands one pod less for each such standby. It can't protect the
//   standby itself, because the eviction API ignores all budgets for a Pending pod.
//
// While the tails stand in for the bucket, the budget keeps their two pods, ready or not.

import type { V1PersistentVolumeClaim } from "@kubernetes/client-node";
import type { MetaMasterCluster } from "../../../../crds/src/index.ts";
import { isPodReady } from "../../base/object.ts";
import { canTakeOver, type Member } from "../../members/member.ts";
import { backlogHolders } from "../../members/tails.ts";
import type { BudgetTerms } from "../../objects/disruption-budget.ts";
import { podName } from "../../objects/metadata.ts";
import { isOnGoodNode } from "../switchover.ts";
import { podNameOf } from "../volumes.ts";

/** The scheduler sets it on a claim whose volume is created for a node. */
const SELECTED_NODE_ANNOTATION = "volume.kubernetes.io/selected-node";

/** Decides which of a cluster's `replicas` pods its budget counts, and how many must stay. */
export function budgetTerms(
  cluster: MetaMasterCluster,
  replicas: number,
  members: readonly Member[],
  claims: readonly V1PersistentVolumeClaim[],
): BudgetTerms {
  const { gate, primaryEviction } = cluster.spec;
  // A missing pod is excluded too, because its replacement may be ready before it can take over.
  const names = Array.from({ length: replicas }, (_, ordinal) => podName(cluster, ordinal));
  const holders = backlogHolders(members, cluster.status?.successor);
  if (holders.length > 0) {
    const others = names.filter((name) => !holders.includes(name));
    return { minAvailable: holders.length, excluded: others, keepsUnready: true };
  }

  const excluded = names.filter(
    (name) => !members.some((each) => each.name === name && (leads(each) || isInReserve(each))),
  );

  if (replicas === 0) return { minAvailable: 0, excluded };
  if (replicas === 1) return { minAvailable: primaryEviction === "Immediate" ? 0 : 1, excluded };

  const mustStay = Math.max(1, replicas - 1 - strandedCount(members, claims));
  // A standby that the budget can't protect doesn't count on a drained node, where it may be
  // evicted at the same moment as the primary.
  const unready = members.filter(
    (each) => isInReserve(each) && !isPodReady(each.pod) && isOnGoodNode(each),
  );
  const uncounted = gate === "HoldProcess" ? 0 : unready.length;
  return { minAvailable: Math.max(0, mustStay - uncounted), excluded };
}

/** Whether the member is or may be primary, is becoming primary, or is stepping down. */
function leads({ role, maybePrimary }: Member): boolean {
  return maybePrimary || role === "Primary" || role === "Promoting" || role === "Fencing";
}

/** Whether the member is a standby that could take over, as far as the operator knows. */
function isInReserve(member: Member): boolean {
  return canTakeOver(member) || (member.maybeStandby && !member.deleting);
}

/** Whether the scheduler reports that it can't place the member's pod on a node. */
export function isUnschedulable({ pod }: Member): boolean {
  const scheduled = pod.status?.conditions?.find(({ type }) => type === "PodScheduled");
  return scheduled?.status === "False";
}

/**
 * Counts the evicted members whose volume ties them to a node that is being drained and still runs
 * another member. The disruption budget must not wait for them, because they come back only after
 * that drain.
 */
function strandedCount(
  members: readonly Member[],
  claims: readonly V1PersistentVolumeClaim[],
): number {
  const waiting = members.filter(isUnschedulable).map(({ name }) => name);
  const drained = members.flatMap(({ pod, nodeDrained, deleting }) =>
    nodeDrained === undefined || deleting ? [] : [pod.spec?.nodeName ?? ""],
  );
  return claims.filter((claim) => {
    const node = claim.metadata?.annotations?.[SELECTED_NODE_ANNOTATION];
    return waiting.includes(podNameOf(claim)) && node !== undefined && drained.includes(node);
  }).length;
}
