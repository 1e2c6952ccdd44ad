import type { V1PersistentVolumeClaim } from "@kubernetes/client-node";
import type { Member } from "../../members/member.ts";
import { podNameOf } from "../volumes.ts";

/** The scheduler sets it on a claim whose volume is created for a node. */
const SELECTED_NODE_ANNOTATION = "volume.kubernetes.io/selected-node";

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
export function strandedCount(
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
