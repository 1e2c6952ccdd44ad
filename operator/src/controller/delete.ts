import type { V1PersistentVolumeClaim, V1Pod, V1StatefulSet } from "@kubernetes/client-node";
import { CLUSTER_LABEL, TEMPLATE_ANNOTATION } from "../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import { nameOf } from "../base/object.ts";
import type { ApiLookup } from "../kube/api-lookup.ts";
import type { EventRecorder } from "../kube/event-recorder.ts";
import type { ObjectStore } from "../kube/object-store.ts";
import type { Writer } from "../kube/writer.ts";
import { isAliasSlice } from "../objects/aliases.ts";
import { wasUsed } from "../objects/founding-lease.ts";
import { namespaceOf, selectorLabels } from "../objects/metadata.ts";
import { clusterRoleBindingName } from "../objects/rbac.ts";
import { quarantineOf } from "./changes/volume-guard.ts";
import { hasHadPrimary } from "./failover.ts";

export interface DeletionDeps {
  readonly store: Pick<ObjectStore, "get" | "listOf">;
  readonly writer: Pick<Writer, "delete" | "deleteLabeled">;
  readonly lookup: Pick<ApiLookup, "lease">;
  readonly recorder: Pick<EventRecorder, "record">;
}

/**
 * Takes the next step in the deletion of a cluster. Returns what it waits for, or undefined when it
 * is done. If the cluster is deleted with `--cascade=orphan`, it deletes nothing and is done at
 * once.
 *
 * It deletes the StatefulSet first, so that the members stop and their last writes reach the
 * bucket. With `deletionPolicy: Delete` it then deletes the volumes, but keeps those that may have
 * the only copy of some writes, with a warning event. Last come the Lease and the
 * ClusterRoleBinding, which have no owner. Kubernetes deletes the rest with the cluster. The bucket
 * is never touched.
 */
export async function continueDeletion(
  cluster: MetaMasterCluster,
  { store, writer, lookup, recorder }: DeletionDeps,
): Promise<string | undefined> {
  const { name } = cluster.metadata;
  const namespace = namespaceOf(cluster);
  const set = store.get("StatefulSet", name, namespace);
  // With `--cascade=orphan`, everything must stay. Kubernetes first removes the owner references,
  // and then its finalizer `orphan`, so either sign counts.
  const isReleased = set !== undefined && (set.metadata?.ownerReferences ?? []).length === 0;
  if (isReleased || cluster.metadata.finalizers?.includes("orphan") === true) return undefined;

  await deleteAliases(cluster, { store, writer });
  if (set !== undefined && !isDeleting(set)) await writer.delete(set);
  // While the StatefulSet is recreated for new volumes, the pods have no owner for a moment.
  for (const pod of store.listOf("Pod", cluster)) if (isOrphan(pod)) await writer.delete(pod);
  if (set !== undefined || store.listOf("Pod", cluster).length > 0) {
    return "Waiting for the members to stop.";
  }

  // The operator deletes the volumes itself, because a retention policy on the StatefulSet would be
  // out of date while the spec can't be applied.
  if (cluster.spec.deletionPolicy === "Delete") {
    const all = store.listOf("PersistentVolumeClaim", cluster);
    const claims = all.filter(
      (each) => isDeleting(each) || quarantineOf(undefined, each) === undefined,
    );
    const kept = all.filter((each) => !claims.includes(each)).map(nameOf);
    if (kept.length > 0) {
      const message = `Some volumes are kept, because they have the only copy of quarantined data. If you don't need that data, run: kubectl delete pvc ${kept.join(" ")}`;
      await recorder.record(cluster, { type: "Warning", reason: "VolumesKept", message });
    }

    const staying = claims.filter((claim) => !isDeleting(claim));
    if (staying.length > 0 && (await mayHaveWritesOnlyInTails(cluster, lookup))) {
      const message = `The volumes stay, because the last primary has not stopped gracefully, and they may have the only copies of its last writes. If you don't need those, run: kubectl delete pvc -l ${CLUSTER_LABEL}=${name}`;
      await recorder.record(cluster, { type: "Warning", reason: "VolumesKept", message });
    } else if (claims.length > 0) {
      for (const claim of staying) await writer.delete(claim);
      return "Waiting for the volumes to be deleted.";
    }
  }

  // The operator must delete the Lease, because it has no owner, and no member knows whether it is
  // the last one to stop.
  await writer.deleteLabeled({
    apiVersion: "coordination.k8s.io/v1",
    kind: "Lease",
    metadata: { name, namespace, labels: selectorLabels(cluster) },
  });
  const binding = store.get("ClusterRoleBinding", clusterRoleBindingName(cluster));
  if (binding !== undefined) await writer.delete(binding);
  return undefined;
}

/**
 * Deletes the EndpointSlices of the aliases at once. A pod on a lost node can keep the resource for
 * long, and a plain master may need these DNS names.
 */
async function deleteAliases(
  cluster: MetaMasterCluster,
  { store, writer }: Pick<DeletionDeps, "store" | "writer">,
): Promise<void> {
  for (const slice of store.listOf("EndpointSlice", cluster).filter(isAliasSlice)) {
    await writer.delete(slice);
  }
}

/**
 * Returns whether a cluster without pods may have durable writes that are only in the tail files on
 * its volumes. It may read the Lease: a primary frees the Lease only after its release is in the
 * log, so a remaining holder has not stopped gracefully.
 */
async function mayHaveWritesOnlyInTails(
  cluster: MetaMasterCluster,
  lookup: DeletionDeps["lookup"],
): Promise<boolean> {
  const { metadata, spec, status } = cluster;
  const { tails, waitsFor } = status?.successor ?? {};
  if (waitsFor !== undefined) return true;
  if (tails === undefined && spec.barrier.waitFor === "Bucket") return false;
  const lease = await lookup.lease(metadata.name, namespaceOf(cluster));
  return wasUsed(lease) ? (lease?.spec?.holderIdentity ?? "") !== "" : hasHadPrimary(status);
}

function isDeleting({ metadata }: V1StatefulSet | V1PersistentVolumeClaim): boolean {
  return metadata?.deletionTimestamp !== undefined;
}

/** Returns whether this is a member's pod that has no owner and is not being deleted yet. */
function isOrphan({ metadata = {} }: V1Pod): boolean {
  const { annotations, ownerReferences = [], deletionTimestamp } = metadata;
  const isMember = annotations?.[TEMPLATE_ANNOTATION] !== undefined;
  return isMember && ownerReferences.length === 0 && deletionTimestamp === undefined;
}
