import type { V1Lease } from "@kubernetes/client-node";
import { HELD_BY_ANNOTATION, MAY_FOUND_ANNOTATION } from "../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import type { Manifest } from "../base/object.ts";
import { namespaceOf, selectorLabels } from "./metadata.ts";

/**
 * Builds the cluster's Lease. `permit` is the value of the annotation that tells the members
 * whether they may initialize a cluster. The Lease has no holder, so the election treats it like a
 * missing one.
 */
export function foundingLease(cluster: MetaMasterCluster, permit: string): Manifest<V1Lease> {
  return {
    apiVersion: "coordination.k8s.io/v1",
    kind: "Lease",
    metadata: {
      name: cluster.metadata.name,
      namespace: namespaceOf(cluster),
      labels: selectorLabels(cluster),
      annotations: { [MAY_FOUND_ANNOTATION]: permit },
    },
  };
}

/**
 * Returns the Lease's annotation that says whether members may initialize a cluster, if it has one.
 */
export function permitOf({ metadata }: V1Lease): string | undefined {
  return metadata?.annotations?.[MAY_FOUND_ANNOTATION];
}

/**
 * Whether a member has ever written this Lease, which it does only after it has joined a cluster. A
 * Lease without the operator's permit annotation also counts as used.
 */
export function wasUsed(lease: V1Lease | undefined): boolean {
  if (lease === undefined) return false;
  const isWritten = lease.spec?.renewTime ?? lease.metadata?.annotations?.[HELD_BY_ANNOTATION];
  return permitOf(lease) === undefined || isWritten !== undefined;
}
