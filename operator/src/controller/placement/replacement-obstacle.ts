import type {
  V1Node,
  V1PersistentVolumeClaim,
  V1Pod,
  V1PodSpec,
  V1StatefulSet,
} from "@kubernetes/client-node";
import { NEW_VOLUME_ANNOTATION } from "../../../../api/src/labels.ts";
import { nameOf, type Manifest } from "../../base/object.ts";
import type { ApiLookup } from "../../kube/api-lookup.ts";
import type { ObjectStore } from "../../kube/object-store.ts";
import { isFollowing, type Member } from "../../members/member.ts";
import { resourceRemedy } from "../../objects/resource-remedy.ts";
import { reachesVolume, whyFull, whyUnfit, type PendingPod } from "./node-filter.ts";
import { claimUsage, fitsAfterDeletion, podUsage } from "./resource-usage.ts";

/**
 * The most nodes that are checked for room. Each costs a request. If there are more nodes, one of
 * the others is assumed to have room.
 */
const NODES_MEASURED_MAX = 20;

export interface ReplacementDeps {
  readonly store: Pick<ObjectStore, "get" | "list">;
  readonly lookup: ApiLookup;
}

export interface Replacement {
  readonly member: Member;
  readonly withVolume: boolean;
  readonly members: readonly Member[];
  readonly set: V1StatefulSet;
}

/**
 * Why a member would not come back if its pod were deleted now, and what to do about it. Undefined:
 * no reason is known. Without the right to read nodes, only admission is checked.
 */
export async function replacementObstacle(
  replacement: Replacement,
  deps: ReplacementDeps,
): Promise<string | undefined> {
  const { member, withVolume, set } = replacement;
  const { store, lookup } = deps;
  const nodeName = member.pod.spec?.nodeName;
  // This pod doesn't run, or ends anyway.
  if (nodeName === undefined || member.deleting || member.pod.status?.phase === "Failed")
    return undefined;
  if (member.nodeNotReady && (!withVolume || isFollowing(member)))
    return `its node ${nodeName} is not Ready, so the pod would never finish terminating. Repair or delete the node.`;
  const { namespace = "" } = set.metadata ?? {};
  const claim = store.get("PersistentVolumeClaim", claimNameOf(member, set), namespace);
  const knowsNodes = store.get("Node", nodeName) !== undefined;
  const ofClaim = withVolume ? await claimObstacle(set, claim, knowsNodes, lookup) : undefined;
  if (ofClaim !== undefined) return ofClaim;
  const manifest = nextPod(member, set);
  const { admitted, refusal } = await lookup.dryRunCreate(manifest);
  let pod = admitted ?? manifest;
  if (refusal !== undefined) {
    const old = (await lookup.pod(member.name, namespace)) ?? member.pod;
    if (!fitsAfterDeletion(refusal, (name) => podUsage(old, name)))
      return refused("pod", refusal, manifest, manifest.spec);
    // Admission may have added these, and would do so again.
    const tolerations = [...(pod.spec.tolerations ?? []), ...(old.spec?.tolerations ?? [])];
    pod = { ...pod, spec: { ...pod.spec, tolerations, priority: old.spec?.priority ?? 0 } };
  }
  if (!knowsNodes) return undefined;
  const volumeName = withVolume ? undefined : claim?.spec?.volumeName;
  const volume = volumeName === undefined ? undefined : await lookup.volume(volumeName);
  const peerNodes = replacement.members
    .filter((each) => each !== member)
    .flatMap((each) => store.get("Node", each.pod.spec?.nodeName ?? "") ?? []);
  return await nodeObstacle(member, { pod, volume, peerNodes }, deps);
}

/** Why the API server would refuse this missing pod, or its claim, now. */
export async function creationObstacle(
  name: string,
  set: V1StatefulSet,
  { store, lookup }: ReplacementDeps,
): Promise<string | undefined> {
  const member = { name };
  const claim = store.get(
    "PersistentVolumeClaim",
    claimNameOf(member, set),
    set.metadata?.namespace,
  );
  if (claim?.metadata?.deletionTimestamp !== undefined)
    return `the PersistentVolumeClaim ${nameOf(claim)} is still being deleted. See: kubectl describe pvc ${nameOf(claim)}`;
  const ofClaim = claim === undefined ? await claimObstacle(set, claim, false, lookup) : undefined;
  if (ofClaim !== undefined) return ofClaim;
  const manifest = nextPod(member, set);
  const { refusal } = await lookup.dryRunCreate(manifest);
  return refusal === undefined ? undefined : refused("pod", refusal, manifest, manifest.spec);
}

function claimNameOf({ name }: Pick<Member, "name">, set: V1StatefulSet): string {
  return `${set.spec?.volumeClaimTemplates?.[0]?.metadata?.name}-${name}`;
}

/** A name that is free: with that of the old object, the API server would answer nothing else. */
function trialName(set: V1StatefulSet): string {
  return `${nameOf(set)}-next`;
}

/** The pod that the StatefulSet would create. */
function nextPod(
  member: Pick<Member, "name">,
  set: V1StatefulSet,
): Manifest<V1Pod> & { readonly spec: V1PodSpec } {
  const { metadata, spec = { containers: [] } } = set.spec?.template ?? {};
  const { namespace = "", uid = "" } = set.metadata ?? {};
  const volume = nameOf(set.spec?.volumeClaimTemplates?.[0] ?? {});
  const data = { name: volume, persistentVolumeClaim: { claimName: claimNameOf(member, set) } };
  const owner = { apiVersion: "apps/v1", kind: "StatefulSet", name: nameOf(set), uid };
  return {
    apiVersion: "v1",
    kind: "Pod",
    metadata: {
      ...metadata,
      name: trialName(set),
      namespace,
      ownerReferences: [{ ...owner, controller: true }],
    },
    spec: {
      ...spec,
      hostname: member.name,
      subdomain: set.spec?.serviceName ?? "",
      volumes: [data, ...(spec.volumes ?? []).filter(({ name }) => name !== volume)],
    },
  };
}

async function claimObstacle(
  set: V1StatefulSet,
  old: V1PersistentVolumeClaim | undefined,
  mayReadClasses: boolean,
  lookup: ApiLookup,
): Promise<string | undefined> {
  const { metadata, spec = {} } = set.spec?.volumeClaimTemplates?.[0] ?? {};
  const manifest = {
    apiVersion: "v1",
    kind: "PersistentVolumeClaim",
    metadata: {
      ...metadata,
      name: trialName(set),
      namespace: set.metadata?.namespace ?? "",
      labels: { ...metadata?.labels, ...set.spec?.selector.matchLabels },
    },
    spec,
  };
  const { refusal } = await lookup.dryRunCreate(manifest);
  const freed = (name: string): number => (old === undefined ? 0 : claimUsage(old, name));
  if (refusal !== undefined && !fitsAfterDeletion(refusal, freed))
    return refused("volume claim", refusal, manifest);
  const { storageClassName = "" } = spec;
  // Volumes that an administrator creates by hand may have a class that exists only as a name.
  const isNew = storageClassName !== "" && storageClassName !== old?.spec?.storageClassName;
  return isNew && mayReadClasses && !(await lookup.hasStorageClass(storageClassName))
    ? `the StorageClass ${storageClassName} doesn't exist. Correct spec.volumeClaimTemplate.`
    : undefined;
}

function refused(what: string, refusal: string, { metadata }: Manifest, pod?: V1PodSpec): string {
  const remedy = resourceRemedy(refusal, pod) ?? "Correct the spec, or what refuses it.";
  const cause = refusal.replace(` "${metadata.name}"`, "").replace(/\.$/, "");
  return `the API server refuses the new ${what}: ${cause}. ${remedy}`;
}

async function nodeObstacle(
  member: Member,
  pending: PendingPod,
  { store, lookup }: ReplacementDeps,
): Promise<string | undefined> {
  const { name, pod } = member;
  const isOwn = (node: V1Node): boolean => nameOf(node) === pod.spec?.nodeName;
  const all = store.list("Node");
  const nodes = all
    .filter((node) => reachesVolume(node, pending))
    .toSorted((a, b) => Number(isOwn(b)) - Number(isOwn(a)));
  const reasons: string[] = [];
  let measured = 0;
  for (const node of nodes) {
    let reason = whyUnfit(node, pending);
    if (reason === undefined && ++measured <= NODES_MEASURED_MAX) {
      const pods = await lookup.podsOn(nameOf(node));
      const others = pods.filter(({ metadata }) => metadata?.uid !== pod.metadata?.uid);
      reason = whyFull(node, pending.pod, others);
    }
    if (reason === undefined) return undefined;
    // A tenant may not know the other nodes.
    reasons.push(`${isOwn(node) ? `its node ${nameOf(node)}` : "another node"} ${reason}`);
  }
  const why = [...new Set(reasons)].slice(0, 3).join(", and ");
  return nodes.length < all.length
    ? `no node that can use its volume accepts the new pod: ${why || "there is none"}. Correct that, or let it restore its data on another node: kubectl annotate pod ${name} ${NEW_VOLUME_ANNOTATION}=true`
    : `no node accepts the new pod: ${why}. Correct the template or add a node. If an autoscaler would add one, run: kubectl delete pod ${name}`;
}
