import type { V1ObjectMeta } from "@kubernetes/client-node";
import { GROUP } from "../../../api/src/group.ts";
import { CLUSTER_LABEL, FIELD_MANAGER, MANAGED_BY_LABEL } from "../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import type { Manifest } from "../base/object.ts";

/** Keeps a deleted resource until the operator has cleaned up. */
export const FINALIZER = `${GROUP}/operator`;

/** Returns the cluster's namespace, or "default" if it specifies none. */
export function namespaceOf(cluster: MetaMasterCluster): string {
  return cluster.metadata.namespace ?? "default";
}

/** Returns the name of a member's pod, `<cluster>-<ordinal>`. */
export function podName(cluster: MetaMasterCluster, ordinal: number): string {
  return `${cluster.metadata.name}-${ordinal}`;
}

/**
 * Returns the name of the members' ServiceAccount: the one in the spec, or else the cluster's name.
 */
export function serviceAccountName({ metadata, spec }: MetaMasterCluster): string {
  return spec.serviceAccount.name ?? metadata.name;
}

/** Returns the labels that select the pods of a cluster within its namespace. */
export function selectorLabels(cluster: MetaMasterCluster): Record<string, string> {
  return { [CLUSTER_LABEL]: cluster.metadata.name };
}

/**
 * Returns the pod label for Azure Workload Identity if the ServiceAccount is annotated for it, and
 * otherwise {}. AKS gives a pod the identity of its ServiceAccount only if the pod has this label.
 */
export function identityLabels({
  serviceAccount,
}: Pick<MetaMasterCluster["spec"], "serviceAccount">): Record<string, string> {
  return serviceAccount.annotations["azure.workload.identity/client-id"] === undefined
    ? {}
    : { "azure.workload.identity/use": "true" };
}

/** Returns the standard labels of the objects that the operator creates for a cluster. */
export function labelsOf(cluster: MetaMasterCluster): Record<string, string> {
  return { ...labelsWithoutOwner(cluster), "app.kubernetes.io/instance": cluster.metadata.name };
}

/**
 * Returns the standard labels except `app.kubernetes.io/instance`, for an object without an owner
 * reference. Argo CD reads that label as the name of an application, and would delete such an
 * object because the application's repository doesn't have it.
 */
export function labelsWithoutOwner(cluster: MetaMasterCluster): Record<string, string> {
  return {
    "app.kubernetes.io/name": "metamaster",
    [MANAGED_BY_LABEL]: FIELD_MANAGER,
    ...selectorLabels(cluster),
  };
}

/**
 * Builds the metadata of an object in the cluster's namespace, with the standard labels and an
 * owner reference. Kubernetes then deletes the object together with the cluster.
 */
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
