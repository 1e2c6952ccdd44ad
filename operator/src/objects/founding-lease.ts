import type { V1Lease } from "@kubernetes/client-node";
import { HELD_BY_ANNOTATION, MAY_FOUND_ANNOTATION } from "../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import type { Manifest } from "../base/object.ts";
import { namespaceOf, selectorLabels } from "./metadata.ts";

/**
 * A Lease without a holder, which tells the members whether they may found a cluster. For the
 * election it is the same as none.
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

export function permitOf({ metadata }: V1Lease): string | undefined {
  return metadata?.annotations?.[MAY_FOUND_ANNOTATION];
}

/** A member has written the Lease, which it does only after it has joined a cluster. */
export function wasUsed(lease: V1Lease | undefined): boolean {
  if (lease === undefined) return false;
  const isWritten = lease.spec?.renewTime ?? lease.metadata?.annotations?.[HELD_BY_ANNOTATION];
  return permitOf(lease) === undefined || isWritten !== undefined;
}
