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
 * The most nodes whose free resources are checked, because each costs a request. If there are more
 * nodes, the pod is assumed to fit on one of the others.
 */
const NODES_MEASURED_MAX = 20;

export interface ReplacementDeps {
  readonly store: Pick<ObjectStore, "get" | "list">;
  readonly lookup: ApiLookup;
}

/** A planned deletion of a member's pod, and the StatefulSet that would recreate it. */
export interface Replacement {
  readonly member: Member;
  readonly withVolume: boolean;
  readonly members: readonly Member[];
  readonly set: V1StatefulSet;
}

/**
 * Returns why a member would not come back if its pod were deleted now, and what to do about it, or
 * undefined if no reason is known. It checks admission with dry runs, and then, if the operator may
 * read nodes, whether a node would accept the pod. A node that is not Ready can also be an
 * obstacle, because the old pod would never terminate. A pod that has no node, has failed or is
 * already being deleted is not checked.
 */
export async function replacementObstacle(
  replacement: Replacement,
  deps: ReplacementDeps,
): Promise<string | undefined> {
  const { member, withVolume, set } = replacement;
  const { store, lookup } = deps;
  const nodeName = member.pod.spec?.nodeName;
  // Nothing is lost with a pod that doesn't run, or is terminating anyway.
  if (nodeName === undefined || member.deleting || member.pod.status?.phase === "Failed") {
    return undefined;
  }
  if (member.nodeNotReady && (!withVolume || isFollowing(member))) {
    return `its node ${nodeName} is not Ready, so the pod would never finish terminating. Repair or delete the node.`;
  }

  const { namespace = "" } = set.metadata ?? {};
  const claim = store.get("PersistentVolumeClaim", claimNameOf(member, set), namespace);
  const knowsNodes = store.get("Node", nodeName) !== undefined;
  const ofClaim = withVolume ? await claimObstacle(set, claim, knowsNodes, lookup) : undefined;
  if (ofClaim !== undefined) return ofClaim;

  const admission = await tryAdmission(replacement, namespace, lookup);
  if ("obstacle" in admission) return admission.obstacle;
  if (!knowsNodes) return undefined;

  const volumeName = withVolume ? undefined : claim?.spec?.volumeName;
  const volume = volumeName === undefined ? undefined : await lookup.volume(volumeName);
  const peerNodes = replacement.members
    .filter((each) => each !== member)
    .flatMap((each) => store.get("Node", each.pod.spec?.nodeName ?? "") ?? []);
  return await nodeObstacle(member, { pod: admission.pod, volume, peerNodes }, deps);
}

/**
 * Creates the member's next pod in a dry run. Returns the pod as the scheduler would see it, or why
 * the API server refuses it. A quota is no obstacle if deleting the old pod frees enough of it.
 */
async function tryAdmission(
  { member, set }: Replacement,
  namespace: string,
  lookup: ApiLookup,
): Promise<{ readonly pod: V1Pod } | { readonly obstacle: string }> {
  const manifest = nextPod(member, set);
  const { admitted, refusal } = await lookup.dryRunCreate(manifest);
  const pod = admitted ?? manifest;
  if (refusal === undefined) return { pod };

  const old = (await lookup.pod(member.name, namespace)) ?? member.pod;
  if (!fitsAfterDeletion(refusal, (name) => podUsage(old, name))) {
    return { obstacle: refusalMessage("pod", refusal, manifest, manifest.spec) };
  }

  // Admission may have added tolerations and a priority to the old pod, and would do so again.
  const tolerations = [...(pod.spec.tolerations ?? []), ...(old.spec?.tolerations ?? [])];
  return { pod: { ...pod, spec: { ...pod.spec, tolerations, priority: old.spec?.priority ?? 0 } } };
}

/**
 * Returns why the missing pod `name` or its volume claim can't be created now, according to dry
 * runs. Returns undefined if no reason is found.
 */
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
  if (claim?.metadata?.deletionTimestamp !== undefined) {
    return `the PersistentVolumeClaim ${nameOf(claim)} is still being deleted. See: kubectl describe pvc ${nameOf(claim)}`;
  }

  const ofClaim = claim === undefined ? await claimObstacle(set, claim, false, lookup) : undefined;
  if (ofClaim !== undefined) return ofClaim;
  const manifest = nextPod(member, set);
  const { refusal } = await lookup.dryRunCreate(manifest);
  return refusal === undefined
    ? undefined
    : refusalMessage("pod", refusal, manifest, manifest.spec);
}

function claimNameOf({ name }: Pick<Member, "name">, set: V1StatefulSet): string {
  return `${set.spec?.volumeClaimTemplates?.[0]?.metadata?.name}-${name}`;
}

/**
 * Returns an unused name for an object in a dry run. With the old object's name, the API server
 * would only answer that it exists.
 */
function trialName(set: V1StatefulSet): string {
  return `${nameOf(set)}-next`;
}

/** Builds the pod that the StatefulSet would create for a member, with a name for dry runs. */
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

/**
 * Returns why the StatefulSet couldn't get a new volume claim in place of `old`, or undefined. It
 * makes a dry run, and with `mayReadClasses` checks that a changed StorageClass exists.
 */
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
  if (refusal !== undefined && !fitsAfterDeletion(refusal, freed)) {
    return refusalMessage("volume claim", refusal, manifest);
  }

  const { storageClassName = "" } = spec;
  // Volumes that an administrator creates by hand may have a class that exists only as a name.
  const isNew = storageClassName !== "" && storageClassName !== old?.spec?.storageClassName;
  return isNew && mayReadClasses && !(await lookup.hasStorageClass(storageClassName))
    ? `the StorageClass ${storageClassName} doesn't exist. Correct spec.volumeClaimTemplate.`
    : undefined;
}

/** Builds the message for an object that the API server has refused in a dry run, with a remedy. */
function refusalMessage(
  what: string,
  refusal: string,
  { metadata }: Manifest,
  pod?: V1PodSpec,
): string {
  const remedy =
    resourceRemedy(refusal, pod) ?? "Correct the spec, or the policy or quota that refuses it.";
  const cause = refusal.replace(` "${metadata.name}"`, "").replace(/\.$/, "");
  return `the API server refuses the new ${what}: ${cause}. ${remedy}`;
}

/**
 * Returns why no node would accept the member's new pod, and what to do about it, or undefined if
 * one would. It reads the pods on candidate nodes to find their free resources.
 */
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
    if (reason === undefined && measured < NODES_MEASURED_MAX) {
      measured += 1;
      const pods = await lookup.podsOn(nameOf(node));
      const others = pods.filter(({ metadata }) => metadata?.uid !== pod.metadata?.uid);
      reason = whyFull(node, pending.pod, others);
    }
    if (reason === undefined) return undefined;
    // A tenant must not learn the names of other nodes.
    const subject = isOwn(node) ? `its node ${nameOf(node)}` : "another node";
    reasons.push(`${subject} ${reason}`);
  }

  const why = [...new Set(reasons)].slice(0, 3).join(", and ");
  return nodes.length < all.length
    ? `no node that can use its volume accepts the new pod: ${why || "there is none"}. Correct that, or let it restore its data on another node: kubectl annotate pod ${name} ${NEW_VOLUME_ANNOTATION}=true`
    : `no node accepts the new pod: ${why}. Correct the template or add a node. If an autoscaler would add one, run: kubectl delete pod ${name}`;
}
