import type { V1ObjectMeta } from "@kubernetes/client-node";
import { GROUP } from "../../../api/src/group.ts";
import { CLUSTER_LABEL, FIELD_MANAGER, MANAGED_BY_LABEL } from "../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import type { Manifest } from "../base/object.ts";

/** Keeps a deleted resource until the operator has cleaned up. */
export const FINALIZER = `${GROUP}/operator`;

export function namespaceOf(cluster: MetaMasterCluster): string {
  return cluster.metadata.namespace ?? "default";
}

export function podName(cluster: MetaMasterCluster, ordinal: number): string {
  return `${cluster.metadata.name}-${ordinal}`;
}

export function serviceAccountName({ metadata, spec }: MetaMasterCluster): string {
  return spec.serviceAccount.name ?? metadata.name;
}

/** Selects the pods of a cluster within its namespace. */
export function selectorLabels(cluster: MetaMasterCluster): Record<string, string> {
  return { [CLUSTER_LABEL]: cluster.metadata.name };
}

/** AKS gives a pod the identity of its ServiceAccount only if the pod has this label. */
export function identityLabels({
  serviceAccount,
}: Pick<MetaMasterCluster["spec"], "serviceAccount">): Record<string, string> {
  return serviceAccount.annotations["azure.workload.identity/client-id"] === undefined
    ? {}
    : { "azure.workload.identity/use": "true" };
}

export function labelsOf(cluster: MetaMasterCluster): Record<string, string> {
  return { ...labelsWithoutOwner(cluster), "app.kubernetes.io/instance": cluster.metadata.name };
}

/**
 * For an object without an owner. Argo CD takes the instance label for the name of an application,
 * and deletes such an object if the application's repository doesn't have it.
 */
export function labelsWithoutOwner(cluster: MetaMasterCluster): Record<string, string> {
  return {
    "app.kubernetes.io/name": "metamaster",
    [MANAGED_BY_LABEL]: FIELD_MANAGER,
    ...selectorLabels(cluster),
  };
}

/** For an object in the cluster's namespace. Kubernetes deletes it together with the cluster. */
export function ownedMetadata(
  cluster: MetaMasterCluster,
  name = cluster.metadata.name,
): V1ObjectMeta & Manifest["metadata"] {
  const { apiVersion, kind, metadata } = cluster;
  return {
    name,
    namespace: namespaceOf(cluster),
    labels: labelsOf(cluster),
    ownerReferences: [
      {
        apiVersion,
        kind,
        name: metadata.name,
        uid: metadata.uid ?? "",
        controller: true,
        blockOwnerDeletion: true,
      },
    ],
  };
}
