import type { V1PodDisruptionBudget } from "@kubernetes/client-node";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import type { Manifest } from "../base/object.ts";
import { ownedMetadata, selectorLabels } from "./metadata.ts";

/** The label in which Kubernetes repeats the name of a StatefulSet's pod. */
const POD_NAME_LABEL = "statefulset.kubernetes.io/pod-name";

/** Which pods a cluster's PodDisruptionBudget counts, and how many of them must stay. */
export interface BudgetTerms {
  /** The number of ready pods that must remain after an eviction. */
  readonly minAvailable: number;
  /** The pods that the budget neither counts nor protects. */
  readonly excluded: readonly string[];
  /** True if a pod that is not ready must stay too, while fewer than `minAvailable` are ready. */
  readonly keepsUnready?: boolean;
}

/** Builds the cluster's PodDisruptionBudget, which covers the primary and the standbys alike. */
export function disruptionBudget(
  cluster: MetaMasterCluster,
  { minAvailable, excluded, keepsUnready = false }: BudgetTerms,
): Manifest<V1PodDisruptionBudget> {
  const exclusion = { key: POD_NAME_LABEL, operator: "NotIn", values: [...excluded] };
  return {
    apiVersion: "policy/v1",
    kind: "PodDisruptionBudget",
    // An adopted StatefulSet often has a budget with its own name, so avoid that name.
    metadata: ownedMetadata(cluster, `${cluster.metadata.name}-members`),
    spec: {
      minAvailable,
      // Usually, a broken member must not block a drain.
      unhealthyPodEvictionPolicy: keepsUnready ? "IfHealthyBudget" : "AlwaysAllow",
      selector: {
        matchLabels: selectorLabels(cluster),
        ...(excluded.length === 0 ? {} : { matchExpressions: [exclusion] }),
      },
    },
  };
}
