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
 * The ClusterRole that the Helm chart installs for members. It lets a standby read whether the
 * primary's node is Ready, so that it can take over before the lease expires.
 */
const MEMBER_CLUSTER_ROLE = "metamaster-member";

/** Builds the members' ServiceAccount, with the annotations from the spec. */
export function serviceAccount(cluster: MetaMasterCluster): Manifest<V1ServiceAccount> {
  const { annotations } = cluster.spec.serviceAccount;
  return {
    apiVersion: "v1",
    kind: "ServiceAccount",
    metadata: { ...ownedMetadata(cluster), annotations },
  };
}

/**
 * Builds the members' Role (docs/guides/install.md#permissions-of-the-members). Each rule is
 * limited by name to the cluster's own Lease, pods or namespace.
 */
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

/**
 * Builds the Role for the preflight checks, which only read the Lease. It grants nothing else,
 * because the pods with the members' names are still those of the old StatefulSet.
 */
export function preflightRole(cluster: MetaMasterCluster): Manifest<V1Role> {
  const resourceNames = [cluster.metadata.name];
  const rule = { apiGroups: ["coordination.k8s.io"], resources: ["leases"], resourceNames };
  return { ...role(cluster), rules: [{ ...rule, verbs: ["get"] }] };
}

/**
 * Returns how many pod names the Role must list to cover all desired and existing members. It is
 * rounded up to a multiple of ten, so that the Role rarely changes.
 */
function podNameCount({ spec, status }: MetaMasterCluster): number {
  // A pod on a dead node outlasts a scale-down, and the next primary must remove its labels.
  const counts = (status?.members ?? []).map(({ name }) => Number(name.split("-").at(-1)) + 1);
  const most = Math.max(spec.replicas, status?.replicas ?? 0, 1, ...counts);
  return Math.min(MEMBERS_MAX, Math.ceil(most / 10) * 10);
}

/** Builds the RoleBinding that grants the members' Role to these ServiceAccounts. */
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

/** Returns `metamaster:<namespace>:<name>`, the name of the cluster's ClusterRoleBinding. */
export function clusterRoleBindingName(cluster: MetaMasterCluster): string {
  return `metamaster:${namespaceOf(cluster)}:${cluster.metadata.name}`;
}

/**
 * Builds the ClusterRoleBinding that lets these ServiceAccounts read nodes. A cluster-scoped object
 * can't have an owner in a namespace, so the operator must delete it itself.
 */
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

/** Converts names of ServiceAccounts to RBAC subjects, sorted and without duplicates. */
function subjects(cluster: MetaMasterCluster, accounts: readonly string[]): RbacV1Subject[] {
  const namespace = namespaceOf(cluster);
  return [...new Set(accounts)]
    .toSorted()
    .map((name) => ({ kind: "ServiceAccount", name, namespace }));
}
