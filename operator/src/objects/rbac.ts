import type {
  RbacV1Subject,
  V1ClusterRoleBinding,
  V1Role,
  V1RoleBinding,
  V1ServiceAccount,
} from "@kubernetes/client-node";
import { MEMBERS_MAX, type MetaMasterCluster } from "../../../crds/src/index.ts";
import type { Manifest } from "../base/object.ts";
import { labelsWithoutOwner, namespaceOf, ownedMetadata, podName } from "./metadata.ts";

const API_GROUP = "rbac.authorization.k8s.io";
const API_VERSION = `${API_GROUP}/v1`;
/**
 * From the chart. It lets a standby read whether the primary's node is Ready, so that it can take
 * over before the lease expires.
 */
const MEMBER_CLUSTER_ROLE = "metamaster-member";

export function serviceAccount(cluster: MetaMasterCluster): Manifest<V1ServiceAccount> {
  const { annotations } = cluster.spec.serviceAccount;
  return {
    apiVersion: "v1",
    kind: "ServiceAccount",
    metadata: { ...ownedMetadata(cluster), annotations },
  };
}

/** The permissions of a member (docs/reference/permissions.md), each limited to names. */
export function role(cluster: MetaMasterCluster): Manifest<V1Role> {
  const { name } = cluster.metadata;
  const pods = Array.from({ length: podNameCount(cluster) }, (_, ordinal) =>
    podName(cluster, ordinal),
  );
  return {
    apiVersion: API_VERSION,
    kind: "Role",
    metadata: ownedMetadata(cluster),
    rules: [
      {
        apiGroups: ["coordination.k8s.io"],
        resources: ["leases"],
        verbs: ["create", "get", "update"],
        resourceNames: [name],
      },
      {
        apiGroups: [""],
        resources: ["pods"],
        verbs: ["get", "watch", "delete"],
        resourceNames: pods,
      },
      { apiGroups: [""], resources: ["pods/status"], verbs: ["patch"], resourceNames: pods },
      {
        apiGroups: [""],
        resources: ["namespaces"],
        verbs: ["get"],
        resourceNames: [namespaceOf(cluster)],
      },
    ],
  };
}

/** Grows in steps of ten, so that the Role rarely changes with the number of members. */
function podNameCount({ spec, status }: MetaMasterCluster): number {
  // A pod on a dead node outlasts a scale-down, and the next primary must remove its labels.
  const counts = (status?.members ?? []).map(({ name }) => Number(name.split("-").at(-1)) + 1);
  const most = Math.max(spec.replicas, status?.replicas ?? 0, 1, ...counts);
  return Math.min(MEMBERS_MAX, Math.ceil(most / 10) * 10);
}

export function roleBinding(
  cluster: MetaMasterCluster,
  accounts: readonly string[],
): Manifest<V1RoleBinding> {
  return {
    apiVersion: API_VERSION,
    kind: "RoleBinding",
    metadata: ownedMetadata(cluster),
    roleRef: { apiGroup: API_GROUP, kind: "Role", name: cluster.metadata.name },
    subjects: subjects(cluster, accounts),
  };
}

export function clusterRoleBindingName(cluster: MetaMasterCluster): string {
  return `metamaster:${namespaceOf(cluster)}:${cluster.metadata.name}`;
}

/** Cluster-scoped, so it can't have an owner in a namespace: the operator deletes it. */
export function clusterRoleBinding(
  cluster: MetaMasterCluster,
  accounts: readonly string[],
): Manifest<V1ClusterRoleBinding> {
  return {
    apiVersion: API_VERSION,
    kind: "ClusterRoleBinding",
    metadata: { name: clusterRoleBindingName(cluster), labels: labelsWithoutOwner(cluster) },
    roleRef: { apiGroup: API_GROUP, kind: "ClusterRole", name: MEMBER_CLUSTER_ROLE },
    subjects: subjects(cluster, accounts),
  };
}

function subjects(cluster: MetaMasterCluster, accounts: readonly string[]): RbacV1Subject[] {
  const namespace = namespaceOf(cluster);
  return [...new Set(accounts)]
    .toSorted()
    .map((name) => ({ kind: "ServiceAccount", name, namespace }));
}
