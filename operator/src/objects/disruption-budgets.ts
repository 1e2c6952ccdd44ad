import type { V1Pod, V1PodDisruptionBudget } from "@kubernetes/client-node";
import { GROUP } from "../../../api/src/group.ts";
import { ROLE_LABEL } from "../../../api/src/labels.ts";
import { findCondition, type MetaMasterCluster } from "../../../crds/src/index.ts";
import { isPodReady, nameOf, type Manifest } from "../base/object.ts";
import { ownedMetadata, selectorLabels } from "./metadata.ts";

/**
 * Lists the standbys on their budget, so that each change makes Kubernetes recount the pods. It
 * doesn't recount when a pod leaves a budget by a change of its label. A promoted standby would
 * then still be counted, and the last real standby could be evicted.
 */
const STANDBYS_ANNOTATION = `${GROUP}/standbys`;

/**
 * Builds the cluster's two PodDisruptionBudgets. One protects the primary until another member has
 * taken over, unless `primaryEviction` is `Immediate`. The other lets one standby be evicted at a
 * time, or all if their pods are not ready. Both select by the role label, so they work without the
 * operator.
 *
 * They use `minAvailable`, because `maxUnavailable` counts all pods of the StatefulSet, including
 * those with the other role. Neither demands more pods than a healthy cluster has, because alerts
 * would fire.
 */
export function disruptionBudgets(
  cluster: MetaMasterCluster,
  replicas: number,
  pods: readonly V1Pod[],
): readonly Manifest<V1PodDisruptionBudget>[] {
  const { spec, status } = cluster;
  const isLedElsewhere = findCondition(status, "Ready")?.reason === "LedElsewhere";
  const hasPrimary = replicas > 0 && !isLedElsewhere;

  const standbys = pods.filter(
    ({ metadata }) =>
      metadata?.labels?.[ROLE_LABEL] === "standby" && metadata.deletionTimestamp === undefined,
  );
  // With `RoleAware`, a readiness probe may pass only on the primary. No budget protects such pods.
  const areNeverReady =
    spec.gate === "HoldStart" || (standbys.length > 0 && !standbys.some((pod) => isPodReady(pod)));
  const ofStandbys = budget(
    cluster,
    "standby",
    areNeverReady ? 0 : replicas - (hasPrimary ? 2 : 1),
  );
  const annotations = {
    [STANDBYS_ANNOTATION]: standbys.map(nameOf).toSorted().join(",") || "none",
  };

  return [
    budget(cluster, "primary", hasPrimary && spec.primaryEviction !== "Immediate" ? 1 : 0),
    { ...ofStandbys, metadata: { ...ofStandbys.metadata, annotations } },
  ];
}

/**
 * Builds the PodDisruptionBudget for the pods with this role. A negative `minAvailable` becomes 0.
 */
function budget(
  cluster: MetaMasterCluster,
  role: "primary" | "standby",
  minAvailable: number,
): Manifest<V1PodDisruptionBudget> {
  return {
    apiVersion: "policy/v1",
    kind: "PodDisruptionBudget",
    metadata: ownedMetadata(cluster, `${cluster.metadata.name}-${role}`),
    spec: {
      minAvailable: Math.max(0, minAvailable),
      // A broken member must not block a drain, and a dead sidecar can't remove its role label.
      unhealthyPodEvictionPolicy: "AlwaysAllow",
      selector: { matchLabels: { ...selectorLabels(cluster), [ROLE_LABEL]: role } },
    },
  };
}
