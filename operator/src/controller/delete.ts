import type { V1PersistentVolumeClaim, V1Pod, V1StatefulSet } from "@kubernetes/client-node";
import { CLUSTER_LABEL, TEMPLATE_ANNOTATION } from "../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import { nameOf } from "../base/object.ts";
import type { ApiLookup } from "../kube/api-lookup.ts";
import type { EventRecorder } from "../kube/event-recorder.ts";
import type { ObjectStore } from "../kube/object-store.ts";
import type { Writer } from "../kube/writer.ts";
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
 * is done.
 *
 * The members stop first, so that their last writes reach the bucket. The operator then deletes
 * what has no owner, and Kubernetes deletes the rest with the cluster. The bucket is never
 * touched.
 */
export async function continueDeletion(
  cluster: MetaMasterCluster,
  { store, writer, lookup, recorder }: DeletionDeps,
): Promise<string | undefined> {
  const { name } = cluster.metadata;
  const namespace = namespaceOf(cluster);
  const set = store.get("StatefulSet", name, namespace);
  // `--cascade=orphan`. Kubernetes removes the owner references, and then its finalizer.
  const isReleased = set !== undefined && (set.metadata?.ownerReferences ?? []).length === 0;
  if (isReleased || cluster.metadata.finalizers?.includes("orphan") === true) return undefined;
  if (set !== undefined && !isDeleting(set)) await writer.delete(set);
  // For a moment they have no StatefulSet, while it is created again for new volumes.
  for (const pod of store.listOf("Pod", cluster)) if (isOrphan(pod)) await writer.delete(pod);
  if (set !== undefined || store.listOf("Pod", cluster).length > 0)
    return "Waiting for the members to stop.";
  // Not the StatefulSet's retention policy: it is out of date while a spec can't be applied.
  if (cluster.spec.deletionPolicy === "Delete") {
    const all = store.listOf("PersistentVolumeClaim", cluster);
    const claims = all.filter(
      (each) => isDeleting(each) || quarantineOf(undefined, each) === undefined,
    );
    const kept = all.filter((each) => !claims.includes(each)).map(nameOf);
    if (kept.length > 0) {
      const message = `Volumes stay that have the only copy of quarantined data. If you don't need that, run: kubectl delete pvc ${kept.join(" ")}`;
      await recorder.record(cluster, { type: "Warning", reason: "VolumesKept", message });
    }
    const staying = claims.filter((claim) => !isDeleting(claim));
    if (staying.length > 0 && (await mayNameTails(cluster, lookup))) {
      const message = `The volumes stay, because the last primary has not stopped gracefully, and they may have the only copies of its last writes. If you don't need those, run: kubectl delete pvc -l ${CLUSTER_LABEL}=${name}`;
      await recorder.record(cluster, { type: "Warning", reason: "VolumesKept", message });
    } else if (claims.length > 0) {
      for (const claim of staying) await writer.delete(claim);
      return "Waiting for the volumes to be deleted.";
    }
  }
  // The Lease has no owner, and no member knows whether it is the last one.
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
 * Whether the log of a cluster without pods may still name tails. A primary frees the Lease only
 * after its release is in the log.
 */
async function mayNameTails(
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

function isOrphan({ metadata = {} }: V1Pod): boolean {
  const { annotations, ownerReferences = [], deletionTimestamp } = metadata;
  const isMember = annotations?.[TEMPLATE_ANNOTATION] !== undefined;
  return isMember && ownerReferences.length === 0 && deletionTimestamp === undefined;
}
