import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";

/**
 * Computes the condition `Spread`: whether each member has a node of its own, and at least one
 * member is in the preferred zone if the spec has one. The zone is checked only once all desired
 * members have a node.
 */
export function spread(state: ClusterState): ConditionValue<"Spread"> {
  const { cluster, members } = state;
  const placed = members.filter(({ pod, deleting }) => pod.spec?.nodeName && !deleting);
  if (placed.length === 0) {
    return { status: "Unknown", reason: "NotObserved", message: "No member has a node." };
  }

  // The plugin runs this on Node.js 20, which lacks Map.groupBy.
  for (const node of new Set(placed.map(({ pod }) => pod.spec?.nodeName))) {
    const sharing = placed.filter(({ pod }) => pod.spec?.nodeName === node);
    if (sharing.length === 1) continue;
    const names = sharing.map(({ name }) => name).join(" and ");
    const fact = `${names} share the node ${node ?? ""}, so they fail together.`;
    const message = `${fact} Add a node that spec.template allows, and then delete the pod of a standby to move it there. If that standby has a local volume, replace the volume.`;
    return { status: "False", reason: "PoorPlacement", message };
  }

  const { preferredZone } = cluster.spec.primaryPlacement;
  const zones = [...new Set(placed.flatMap(({ zone }) => zone ?? []))].toSorted();
  const isComplete = placed.length >= cluster.spec.replicas;
  if (preferredZone !== undefined && isComplete && !zones.includes(preferredZone)) {
    const remedy =
      zones.length === 0
        ? "Their nodes have no zone label, or the operator may not read nodes."
        : `They are in ${zones.join(", ")}. Correct spec.primaryPlacement.preferredZone, or move a member.`;
    const message = `No member is known to be in the preferred zone ${preferredZone}. ${remedy}`;
    return { status: "False", reason: "PoorPlacement", message };
  }

  return { status: "True", reason: "AsExpected", message: "No two members share a node." };
}
