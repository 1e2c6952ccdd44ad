import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";

/**
 * Computes the condition `Spread`: whether each member has a node of its own, at least one member
 * is in the preferred zone if the spec has one, and the members are not all in one zone while they
 * could run in another. Zones are checked only once all desired members have a node.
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

  const [zone] = zones;
  const isInOneZone = zone !== undefined && placed.every((each) => each.zone === zone);
  if (isComplete && placed.length > 1 && isInOneZone) {
    const others = (state.nodeZones?.() ?? []).flatMap((each) =>
      each === zone ? [] : (each ?? []),
    );
    if (others.length > 0) {
      const fact = `All members are in the zone ${zone}, so they fail together.`;
      const message = `${fact} Require a spread over zones in spec.template, and then replace the volume of a standby to move it to ${[...new Set(others)].toSorted().join(" or ")}.`;
      return { status: "False", reason: "PoorPlacement", message };
    }
  }

  return { status: "True", reason: "AsExpected", message: "No two members share a node." };
}
