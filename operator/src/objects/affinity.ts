import type { V1Affinity, V1PodSpec, V1WeightedPodAffinityTerm } from "@kubernetes/client-node";
import { ZONE_LABEL } from "../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import { selectorLabels } from "./metadata.ts";

/**
 * Returns the template's affinity, plus a preference to put the members on different nodes and in
 * different zones. A preference never keeps a pod from being scheduled, so the template's required
 * rules win.
 */
export function affinityOf(cluster: MetaMasterCluster, { affinity }: V1PodSpec): V1Affinity {
  const apart = (topologyKey: string, weight: number): V1WeightedPodAffinityTerm => ({
    weight,
    podAffinityTerm: { topologyKey, labelSelector: { matchLabels: selectorLabels(cluster) } },
  });
  const own = affinity?.podAntiAffinity?.preferredDuringSchedulingIgnoredDuringExecution;
  return {
    ...affinity,
    podAntiAffinity: {
      ...affinity?.podAntiAffinity,
      preferredDuringSchedulingIgnoredDuringExecution: [
        // If the user's value is not a list, pass it on for the API server to validate.
        ...[own ?? []].flat(),
        apart("kubernetes.io/hostname", 100),
        apart(ZONE_LABEL, 50),
      ],
    },
  };
}
