/** The second half of `leave`: it starts the master without MetaMaster. */
import type { V1LabelSelector, V1PodSpec, V1StatefulSet } from "@kubernetes/client-node";
import { CLUSTER_LABEL } from "../../../api/src/labels.ts";
import { dataVolume, type MetaMasterCluster } from "../../../crds/src/index.ts";
import { secondsOf } from "../../../operator/src/base/duration.ts";
import { nameOf } from "../../../operator/src/base/object.ts";
import { userPodSpec } from "../../../operator/src/objects/user-pod.ts";
import type { CommandContext } from "../command-context.ts";
import { claimOfMember } from "./adopted-data.ts";
import { returnToRelease, withoutRelease } from "./helm-release.ts";
import type { Objects } from "./objects.ts";
import { ensureStatefulSet, restoreOriginal, restoreSurroundings } from "./old-stateful-set.ts";
import { isPodLabel, withoutPodIdentity } from "./pod-identity.ts";
import type { Cutover, Original } from "./record.ts";
import { applyRoute, leadsToPrimary, routeOf, routeToPlainMaster } from "./services.ts";
import { waitUntilDone } from "./wait.ts";
import { claimTemplatesOf, ordinalOf, podNamesOf, referencesOf } from "./workload.ts";

/** Whether a StatefulSet has at most one pod, and that pod mounts `claim`. */
export function servesClaim(set: V1StatefulSet, claim: string): boolean {
  const { replicas = 1, ordinals, template } = set.spec ?? {};
  const pod = `${nameOf(set)}-${ordinals?.start ?? 0}`;
  const claims = [
    ...claimTemplatesOf(set).map((name) => `${name}-${pod}`),
    ...referencesOf(template?.spec ?? { containers: [] }).map(({ name }) => name),
  ];
  return replicas <= 1 && claims.includes(claim);
}

/** Whether the data on this member's volume is where the original StatefulSet expects it. */
export function isInPlace({ isCopy, pod }: Original, member: string): boolean {
  return !isCopy && member === pod;
}

/**
 * Starts the master on the volume of `member`, with the template that the cluster had last. The old
 * template might start an older version of the master on newer data. But if the status shows that
 * no master has ever started with the cluster's template, that template may be the reason, so the
 * old one is used.
 */
export async function startPlainMaster(
  objects: Objects,
  { original, cluster, isRecreated = false }: Cutover,
  member: string,
): Promise<void> {
  const mayHaveRun = isRecreated || cluster.status?.masterStart?.lastSeconds !== undefined;
  if (isInPlace(original, member) && !mayHaveRun) {
    return await restoreOriginal(objects, original, cluster);
  }
  await ensureStatefulSet(objects, plainStatefulSet(original, cluster, member));

  // Only one pod is left, so the Service of any old pod must lead to it.
  const wasGroup = podNamesOf(original.set).length > 1;
  const routes = original.routes.map((route) => {
    const shared = Object.entries(route.selector).filter(([key]) => !isPodLabel(key));
    const selector = { ...original.set.spec?.selector.matchLabels, ...Object.fromEntries(shared) };
    return wasGroup ? { ...route, selector } : route;
  });
  // A group's budget would block every drain of a single pod.
  const budgets = wasGroup ? [] : original.budgets;
  await restoreSurroundings(objects, { ...original, routes, budgets }, cluster);

  // Otherwise the chart would start the master on a volume that lacks the newer writes.
  if (original.release !== undefined && isInPlace(original, member)) {
    await returnToRelease(objects, original.release);
  }
}

/**
 * Builds a StatefulSet of one pod, which has the adopted pod's name and the volume of `member`. If
 * that is the pod's original volume, it has the original's immutable fields, so the user's own
 * manifest applies to it. Otherwise one of those fields differs, so Kubernetes rejects that
 * manifest, which would serve outdated data.
 */
export function plainStatefulSet(
  original: Original,
  cluster: MetaMasterCluster,
  member: string,
): V1StatefulSet {
  const { set, pod } = original;
  const { spec } = cluster;
  const before = set.spec?.template.spec ?? { containers: [] };
  const podSpec: V1PodSpec = {
    ...withoutPodIdentity(userPodSpec(spec), before, pod),
    ...(spec.serviceAccount.name !== undefined && { serviceAccountName: spec.serviceAccount.name }),
    terminationGracePeriodSeconds: Math.ceil(secondsOf(spec.stop.grace)),
  };
  const { labels, annotations = {} } = spec.template.metadata ?? {};
  const metadata = { labels: { ...labels, ...set.spec?.selector.matchLabels }, annotations };
  const same = { selector: {}, ...set.spec, template: { metadata, spec: podSpec } };
  if (isInPlace(original, member)) return { ...set, spec: same };

  const claimName = claimOfMember(cluster, member);
  const data = { name: dataVolume(spec), persistentVolumeClaim: { claimName } };
  podSpec.volumes = [...(podSpec.volumes ?? []), data];
  const selector = claimTemplatesOf(set).length > 0 ? same.selector : reworded(same.selector);
  return {
    metadata: {
      ...set.metadata,
      annotations: withoutRelease(set.metadata?.annotations),
    },
    spec: {
      ...same,
      selector,
      replicas: 1,
      ordinals: { start: ordinalOf(pod) },
      volumeClaimTemplates: [],
    },
  };
}

/** Returns a selector that selects the same pods, but that Kubernetes takes for a different one. */
function reworded({ matchLabels = {}, matchExpressions = [] }: V1LabelSelector): V1LabelSelector {
  const ofLabels = Object.entries(matchLabels).map(([key, value]) => ({
    key,
    operator: "In",
    values: [value],
  }));
  const added = ofLabels.length > 0 ? ofLabels : matchExpressions.slice(0, 1);
  return { matchExpressions: [...matchExpressions, ...added] };
}

/** Points the user's Services that still lead to the primary at a plain master. */
export async function releaseServices(objects: Objects, cluster: MetaMasterCluster): Promise<void> {
  for (const service of await objects.list("Service", `!${CLUSTER_LABEL}`)) {
    if (!leadsToPrimary(service, cluster.metadata.name)) continue;
    const route = routeToPlainMaster(routeOf(service), cluster);
    if (route !== undefined) await applyRoute(objects, route);
  }
}

/** Waits until all pods of the StatefulSet `name` are ready. Throws a `Failure` after `seconds`. */
export async function waitUntilReady(
  context: CommandContext,
  objects: Objects,
  name: string,
  seconds: number,
): Promise<void> {
  const hint = `The service may be down. Correct the StatefulSet, delete its pod if that is stuck, and run this command again. See: kubectl describe statefulset ${name} ${objects.api.flags}`;
  await waitUntilDone(context, { seconds, hint }, async () => {
    const { metadata, spec, status } = (await objects.find("StatefulSet", name)) ?? {};
    const { readyReplicas = 0, observedGeneration } = status ?? {};
    const isObserved = observedGeneration === metadata?.generation;
    if (isObserved && readyReplicas === spec?.replicas) return undefined;
    return {
      text: `${readyReplicas} of ${spec?.replicas} pods of the StatefulSet ${name} are ready.`,
    };
  });
}
