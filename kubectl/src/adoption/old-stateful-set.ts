/** Stops the StatefulSet that is adopted, and restores it. */
import type { V1StatefulSet } from "@kubernetes/client-node";
import { CLUSTER_LABEL, SERVICE_NAME_LABEL } from "../../../api/src/labels.ts";
import { KIND, type MetaMasterCluster } from "../../../crds/src/index.ts";
import { nameOf } from "../../../operator/src/base/object.ts";
import { unfinishedCommand } from "../../../operator/src/controller/conditions/unfinished-command.ts";
import { hasHadPrimary } from "../../../operator/src/controller/failover.ts";
import type { CommandContext } from "../command-context.ts";
import { Failure } from "../failure.ts";
import { firstClaim } from "./adopted-data.ts";
import { returnToRelease, takeFromRelease } from "./helm-release.ts";
import { unlessRefused, type Objects } from "./objects.ts";
import {
  recordName,
  setUnfinished,
  writeRecord,
  type AdoptionRecord,
  type Cutover,
  type Original,
} from "./record.ts";
import { applyRoute, portsWithoutProxy } from "./services.ts";
import { deleteVolumeJobs } from "./volume-job.ts";
import { waitUntilDone } from "./wait.ts";
import { ordinalOf, podNamesOf } from "./workload.ts";

/** The time that a pod may take to disappear, in addition to its grace period. */
const STOP_MARGIN_SECONDS = 60;

/** Whether this is a StatefulSet that the operator has not created. */
export function isPlain(set: V1StatefulSet | undefined): set is V1StatefulSet {
  return set !== undefined && set.metadata?.labels?.[CLUSTER_LABEL] === undefined;
}

/** Builds the error for a StatefulSet that something else has changed while it was being stopped. */
export function changedFailure(name: string): Failure {
  return new Failure(
    `Something has changed the StatefulSet ${name} while this command stopped it, so its master may have run again.`,
    "Make sure that no tool, such as Argo CD, applies its manifest.",
  );
}

/**
 * Returns the steps in which a group shrinks before its last pods stop. Each step lists the pods
 * that keep running. Their ordinals are consecutive, so that a StatefulSet can keep just them.
 *
 * 1. The group shrinks to the smallest majority that includes the adopted pod, its leader.
 * 2. The leader stops alone. The pods that remain are too few to elect a new one, which would accept
 *    writes that the adopted data lacks.
 *
 * So the leader has a quorum until it has exited. Without one, a master that replies before it
 * replicates, as Curvine does, would acknowledge writes that it never stores.
 */
export function shrinkSteps({ set, pod }: Pick<Original, "set" | "pod">): string[][] {
  const all = podNamesOf(set);
  const size = Math.floor(all.length / 2) + 1;
  const index = all.indexOf(pod);
  // The leader is the first or the last of the majority, so that its followers are consecutive too.
  const first = index + 1 >= size ? index + 1 - size : index;
  const majority = all.slice(first, first + size);
  const followers = majority.filter((each) => each !== pod);
  return [majority, followers].filter(({ length }) => length > 0 && length < all.length);
}

/**
 * Scales the StatefulSet to zero, and waits until its pods are gone. A group first goes through its
 * `shrinkSteps`, except those that an earlier run has completed.
 */
export async function stopOldPods(
  context: CommandContext,
  objects: Objects,
  { set, pod }: Pick<Original, "set" | "pod">,
): Promise<void> {
  const name = nameOf(set);
  const all = podNamesOf(set);
  const replicas = (await objects.find("StatefulSet", name))?.spec?.replicas ?? all.length;
  const steps = shrinkSteps({ set, pod }).filter(({ length }) => length <= replicas);
  for (const kept of steps) {
    const ordinals = { start: Math.min(...kept.map(ordinalOf)) };
    await objects.patch("StatefulSet", name, { spec: { replicas: kept.length, ordinals } });
    const stopped = all.filter((each) => !kept.includes(each));
    await removePods(context, objects, set, stopped);
  }

  // Writes pause until the remaining followers are gone, so they get only a second to stop. They
  // are deleted before the StatefulSet is scaled to zero, because Kubernetes would give them their
  // full grace period, and the kubelet doesn't shorten one that has begun.
  for (const follower of steps.at(-1) ?? []) {
    await objects.delete("Pod", follower, { gracePeriodSeconds: 1 });
  }
  // With the old ordinals, anyone who scales the StatefulSet up by hand gets the old pods back.
  await objects.patch("StatefulSet", name, {
    spec: { replicas: 0, ordinals: set.spec?.ordinals ?? null },
  });
  await removePods(context, objects, set, [pod, ...all.filter((each) => each !== pod)]);
}

/**
 * Deletes pods that their StatefulSet no longer wants, and waits until they are gone. Kubernetes
 * itself would stop them one by one, and not at all once a pod has lost its quorum and is unready.
 */
async function removePods(
  context: CommandContext,
  objects: Objects,
  set: V1StatefulSet,
  names: readonly string[],
): Promise<void> {
  const grace = set.spec?.template.spec?.terminationGracePeriodSeconds ?? 30;
  await waitUntilDone(context, { seconds: grace + STOP_MARGIN_SECONDS }, async () => {
    // Until the controller has seen the change, it would create a deleted pod again.
    const live = await objects.find("StatefulSet", nameOf(set));
    if (live !== undefined && podNamesOf(live).some((name) => names.includes(name))) {
      throw changedFailure(nameOf(set));
    }
    if (live?.status?.observedGeneration !== live?.metadata?.generation) {
      return { text: "Waiting for Kubernetes to scale the StatefulSet." };
    }

    const found = await Promise.all(names.map((name) => objects.find("Pod", name)));
    const pods = found.filter((pod) => pod !== undefined);
    for (const pod of pods.filter((each) => each.metadata?.deletionTimestamp === undefined)) {
      await objects.delete("Pod", nameOf(pod));
    }
    if (pods.length === 0) return undefined;
    return { text: `Waiting for ${pods.map(nameOf).join(", ")} to stop.` };
  });
}

/**
 * Waits until Kubernetes has removed the stopped pods from the endpoints of these Services. It
 * stops updating a Service that has no selector, so the old addresses would stay in DNS forever.
 */
export async function waitForNoEndpoints(
  context: CommandContext,
  objects: Objects,
  services: readonly string[],
): Promise<void> {
  await waitUntilDone(context, { seconds: STOP_MARGIN_SECONDS }, async () => {
    for (const name of services) {
      const slices = await objects.list("EndpointSlice", `${SERVICE_NAME_LABEL}=${name}`);
      const hasPods = slices.some(({ endpoints }) => endpoints?.some(({ targetRef }) => targetRef));
      const subsets = (await objects.find("Endpoints", name))?.subsets ?? [];
      if (hasPods || subsets.length > 0) {
        return { text: `The Service ${name} still has endpoints.` };
      }
    }
    return undefined;
  });
}

/**
 * Returns whether the operator may have started a member: the old StatefulSet is gone, and a claim
 * has the cluster's label. Without that label the operator keeps waiting.
 */
export async function isHandedOver(
  objects: Objects,
  { cluster, original }: Cutover,
): Promise<boolean> {
  const { name } = cluster.metadata;
  const set = await objects.find("StatefulSet", name);
  if (set?.metadata?.uid === original.uid) return false;
  // A master that is ready has opened its databases, so no member has locked them.
  const isReady = (set?.status?.readyReplicas ?? 0) > 0;
  if (isReady && (await isCreatedAgain(objects, { cluster, original }))) return false;
  return (await objects.list("PersistentVolumeClaim", `${CLUSTER_LABEL}=${name}`)).length > 0;
}

/**
 * Returns whether something has created the old StatefulSet again during a cutover, before the
 * operator could take its name. A tool that applies the old manifests can be that fast.
 */
export async function isCreatedAgain(
  objects: Objects,
  { cluster, original }: Pick<Cutover, "cluster" | "original">,
): Promise<boolean> {
  const { name } = cluster.metadata;
  const set = await objects.find("StatefulSet", name);
  if (!isPlain(set) || set.metadata?.uid === original.uid) return false;

  const resource = await objects.find(KIND, name);
  if (unfinishedCommand(resource) !== "cutover" || hasHadPrimary(resource?.status)) return false;
  return (await objects.list("Pod", `${CLUSTER_LABEL}=${name}`)).length === 0;
}

/**
 * Takes the adopted objects out of their Helm release, unless that is done, and returns the record
 * that says so. Call it only once the old StatefulSet is gone, because the edits to Helm's history
 * can't be undone.
 */
export async function leaveRelease(
  objects: Objects,
  record: AdoptionRecord,
): Promise<AdoptionRecord> {
  const release = record.original?.release;
  if (release === undefined || record.isInRelease !== true) return record;
  await takeFromRelease(objects, release);
  const taken = { ...record, isInRelease: false };
  await writeRecord(objects, taken);
  return taken;
}

/**
 * Undoes a cutover that has not started a member yet. It deletes an unfinished copy and the record,
 * and leaves the resource. Throws a `Failure` if it is too late for that.
 */
export async function abandonCutover(
  context: CommandContext,
  objects: Objects,
  cutover: Cutover,
): Promise<void> {
  const { cluster, original, isStopping } = cutover;
  const { name } = cluster.metadata;
  if (await isHandedOver(objects, cutover)) {
    throw new Failure(`The old StatefulSet ${name} is deleted already.`);
  }
  if (isStopping === true) {
    await ensureStatefulSet(objects, original.set);
    await restoreSurroundings(objects, original, cluster);
  }
  await deleteVolumeJobs(context, objects, name);

  const claim = firstClaim(cluster);
  if (original.isCopy) {
    await objects.delete("PersistentVolumeClaim", claim);
    await waitUntilDone(context, { seconds: STOP_MARGIN_SECONDS }, async () => {
      const found = await objects.find("PersistentVolumeClaim", claim);
      return found && { text: `Waiting for the unfinished copy ${claim} to be deleted.` };
    });
  } else {
    const labels = { [CLUSTER_LABEL]: null };
    await objects.patch("PersistentVolumeClaim", claim, { metadata: { labels } });
  }
  await setUnfinished(objects, name, null);
  await objects.delete("ConfigMap", recordName(name));
}

/**
 * Makes the StatefulSet run as it did, and gives the Services, the budgets and the Helm release
 * back what the adoption has taken. It creates that StatefulSet if it is gone.
 */
export async function restoreOriginal(
  objects: Objects,
  original: Original,
  cluster: MetaMasterCluster,
): Promise<void> {
  await ensureStatefulSet(objects, original.set);
  await restoreSurroundings(objects, original, cluster);
  if (original.release !== undefined) await returnToRelease(objects, original.release);
}

/**
 * Gives the Services their old selectors, and creates the budgets again. A Service keeps the ports
 * that it has now, because they may have changed since, but no longer targets the sidecar's proxy.
 *
 * The fields of these objects and of the StatefulSet then get their old managers back. Otherwise a
 * server-side apply, as Helm 4 uses it, would report a conflict with this program's changes.
 */
export async function restoreSurroundings(
  objects: Objects,
  { routes, budgets, managers = [] }: Original,
  cluster: MetaMasterCluster,
): Promise<void> {
  for (const route of routes) {
    const live = await objects.find("Service", route.name);
    await applyRoute(objects, {
      ...route,
      ports: portsWithoutProxy(live?.spec?.ports, cluster, route.ports),
    });
  }
  for (const budget of budgets) {
    await unlessRefused(409, objects.create("PodDisruptionBudget", budget));
  }
  for (const { kind, name, managedFields } of managers) {
    await unlessRefused(404, objects.patch(kind, name, { metadata: { managedFields } }));
  }
}

/** Creates a StatefulSet. If one has its name, that one only gets its number of pods. */
export async function ensureStatefulSet(objects: Objects, set: V1StatefulSet): Promise<void> {
  if ((await objects.find("StatefulSet", nameOf(set))) === undefined) {
    await objects.create("StatefulSet", set);
    return;
  }
  const { replicas, ordinals = null } = set.spec ?? {};
  await objects.patch("StatefulSet", nameOf(set), { spec: { replicas, ordinals } });
}
