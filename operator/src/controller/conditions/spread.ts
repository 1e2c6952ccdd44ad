import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";

export function spread({
  cluster,
  members,
}: Pick<ClusterState, "cluster" | "members">): ConditionValue<"Spread"> {
  const placed = members.filter(({ pod, deleting }) => pod.spec?.nodeName && !deleting);
  if (placed.length === 0)
    return { status: "Unknown", reason: "NotScheduled", message: "No member has a node." };
  for (const [node, sharing] of Map.groupBy(placed, ({ pod }) => pod.spec?.nodeName)) {
    if (sharing.length === 1) continue;
    const names = sharing.map(({ name }) => name).join(" and ");
    const message = `${names} share the node ${node ?? ""}, so they fail together. Add a node that the template allows, and delete the pod of a standby. With a local volume, replace its volume.`;
    return { status: "False", reason: "SharedNode", message };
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
    return { status: "False", reason: "NotInPreferredZone", message };
  }
  return { status: "True", reason: "SeparateNodes", message: "No two members share a node." };
}
