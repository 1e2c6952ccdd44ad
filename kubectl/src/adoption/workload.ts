import type * as k8s from "@kubernetes/client-node";
import { nameOf } from "../../../operator/src/base/object.ts";
import { selects } from "../../../operator/src/controller/conditions/user-services.ts";
import { hasLabels } from "../../../operator/src/controller/placement/node-filter.ts";
import { allContainers } from "../../../operator/src/objects/user-pod.ts";
import { Failure } from "../failure.ts";
import type { Objects, Reference } from "./objects.ts";

/** A StatefulSet as it runs before its adoption, and the objects around it. */
export interface Workload {
  readonly name: string;
  readonly set: k8s.V1StatefulSet;
  /** The spec of the StatefulSet's pod template. */
  readonly template: k8s.V1PodSpec;
  /** The names of all pods that the StatefulSet should have. */
  readonly podNames: readonly string[];
  /** The name of the pod whose data and name are adopted. */
  readonly podName: string;
  /** That pod, if it exists. */
  readonly pod: k8s.V1Pod | undefined;
  /** The StatefulSet's pods that exist. */
  readonly pods: readonly k8s.V1Pod[];
  /** The running pods of the namespace that don't belong to the StatefulSet. */
  readonly otherPods: readonly k8s.V1Pod[];
  /** All PersistentVolumeClaims of the namespace. */
  readonly claims: readonly k8s.V1PersistentVolumeClaim[];
  /** The Services that select one of the StatefulSet's pods. */
  readonly services: readonly k8s.V1Service[];
  /** The NetworkPolicies that apply to its pods. */
  readonly policies: readonly k8s.V1NetworkPolicy[];
  /** The PodDisruptionBudgets that count its pods. */
  readonly budgets: readonly k8s.V1PodDisruptionBudget[];
  /** The ConfigMaps that its pod template refers to. */
  readonly configMaps: readonly k8s.V1ConfigMap[];
  /** The options with which a kubectl command in an advice reaches these objects. */
  readonly flags: string;
}

/**
 * Reads a StatefulSet and the objects around it. `wantedPod` is the pod to adopt, and may be left
 * out if there is only one. Throws a `Failure` if the StatefulSet is missing or the pod is
 * unclear.
 */
export async function readWorkload(
  objects: Objects,
  name: string,
  wantedPod: string | undefined,
): Promise<Workload> {
  const set = await objects.find("StatefulSet", name);
  if (set === undefined) {
    throw new Failure(
      `There is no StatefulSet ${name} in the namespace ${objects.namespace}.`,
      "Check the name, or choose another namespace with -n.",
    );
  }
  const podNames = podNamesOf(set);
  const podName = choosePod(name, podNames, wantedPod);

  const [pods, claims, services, policies, budgets] = await Promise.all([
    objects.list("Pod"),
    objects.list("PersistentVolumeClaim"),
    objects.list("Service"),
    objects.list("NetworkPolicy"),
    objects.list("PodDisruptionBudget"),
  ]);
  const own = pods.filter((pod) => podNames.includes(nameOf(pod)));
  const { metadata, spec: template = { containers: [] } } = set.spec?.template ?? {};
  const configMaps = await Promise.all(
    referencesOf(template)
      .filter(({ kind }) => kind === "ConfigMap")
      .map((reference) => objects.find("ConfigMap", reference.name)),
  );

  return {
    name,
    set,
    template,
    podNames,
    podName,
    pod: own.find((pod) => nameOf(pod) === podName),
    pods: own,
    otherPods: pods.filter((pod) => !own.includes(pod) && pod.status?.phase === "Running"),
    claims,
    services: services.filter((service) => own.some((pod) => selects(service, pod))),
    policies: policies.filter(({ spec }) => hasLabels(spec?.podSelector ?? {}, metadata?.labels)),
    // Unlike a NetworkPolicy, a budget without a selector selects no pods.
    budgets: budgets.filter(
      ({ spec }) => spec?.selector && hasLabels(spec.selector, metadata?.labels),
    ),
    configMaps: configMaps.filter((each) => each !== undefined),
    flags: objects.api.flags,
  };
}

/** Returns the names of the pods that a StatefulSet has at its desired size. */
export function podNamesOf(set: k8s.V1StatefulSet): string[] {
  const { replicas = 1, ordinals } = set.spec ?? {};
  const start = ordinals?.start ?? 0;
  return Array.from({ length: replicas }, (_, index) => `${nameOf(set)}-${start + index}`);
}

/** Returns the number at the end of the name of a StatefulSet's pod. */
export function ordinalOf(podName: string): number {
  return Number(podName.split("-").at(-1));
}

function choosePod(name: string, podNames: readonly string[], wanted: string | undefined): string {
  const [first, second] = podNames;
  if (first === undefined) {
    throw new Failure(`Can't adopt ${name}, because it has no replicas.`, "Scale it up first.");
  }
  if (wanted === undefined && second === undefined) return first;
  if (wanted !== undefined && podNames.includes(wanted)) return wanted;

  const all = podNames.join(", ");
  if (wanted !== undefined) throw new Failure(`${name} has no pod ${wanted}. Its pods are ${all}.`);
  throw new Failure(
    `${name} has ${podNames.length} pods, and the data of only one can be adopted.`,
    `Ask your master which of ${all} is the leader, and pass it with --pod. A follower may lack the newest writes, and would serve without them and without an error. If each pod holds another shard of the data, this StatefulSet can't be adopted.`,
  );
}

/** Lists the Secrets, ConfigMaps and claims that a pod needs, each once. */
export function referencesOf(pod: k8s.V1PodSpec): Reference[] {
  const variables = allContainers(pod).flatMap(({ env = [] }) => env);
  const sources = allContainers(pod).flatMap(({ envFrom = [] }) => envFrom);
  const { volumes = [], imagePullSecrets = [] } = pod;
  const projections = volumes.flatMap(({ projected }) => projected?.sources ?? []);

  return [
    ...referencesTo("Secret", [
      ...variables.map(({ valueFrom }) => valueFrom?.secretKeyRef?.name),
      ...sources.map(({ secretRef }) => secretRef?.name),
      ...volumes.map(({ secret }) => secret?.secretName),
      ...volumes.map(({ csi }) => csi?.nodePublishSecretRef?.name),
      ...projections.map(({ secret }) => secret?.name),
      ...imagePullSecrets.map(({ name }) => name),
    ]),
    ...referencesTo("ConfigMap", [
      ...variables.map(({ valueFrom }) => valueFrom?.configMapKeyRef?.name),
      ...sources.map(({ configMapRef }) => configMapRef?.name),
      ...volumes.map(({ configMap }) => configMap?.name),
      ...projections.map(({ configMap }) => configMap?.name),
    ]),
    ...referencesTo(
      "PersistentVolumeClaim",
      volumes.map(({ persistentVolumeClaim }) => persistentVolumeClaim?.claimName),
    ),
  ];
}

/** Returns a reference for each distinct name, and skips undefined. */
export function referencesTo(
  kind: Reference["kind"],
  names: readonly (string | undefined)[],
): Reference[] {
  return [...new Set(names)].filter((name) => name !== undefined).map((name) => ({ kind, name }));
}

/** Returns the adopted pod's PersistentVolumeClaim for one of its `dataVolumesOf`, if it exists. */
export function claimOf(
  workload: Workload,
  volume: string,
): k8s.V1PersistentVolumeClaim | undefined {
  const name = existingClaimsOf(workload).get(volume) ?? `${volume}-${workload.podName}`;
  return workload.claims.find((claim) => nameOf(claim) === name);
}

/** Returns the names of the pod's volumes whose data the members get. */
export function dataVolumesOf(workload: Workload): string[] {
  return [...claimTemplatesOf(workload.set), ...existingClaimsOf(workload).keys()];
}

/**
 * Returns the claims with data that are not from a template, as with a chart's `existingClaim`, by
 * the names of their volumes. A claim that several nodes can mount stays shared by the members,
 * unless the pod has no other. The pods of a group have no such claim of their own.
 */
export function existingClaimsOf({
  set,
  template,
  podNames,
  claims,
}: Workload): Map<string, string> {
  const templates = claimTemplatesOf(set);
  const mounts = allContainers(template).flatMap(({ volumeMounts = [] }) => volumeMounts);
  const written = (template.volumes ?? []).flatMap(({ name, persistentVolumeClaim: source }) => {
    const claim = claims.find((each) => nameOf(each) === source?.claimName);
    const isWritten = mounts.some((mount) => mount.name === name && mount.readOnly !== true);
    const isOwn = podNames.length === 1 && !templates.includes(name);
    return claim && isOwn && isWritten && source?.readOnly !== true ? [{ name, claim }] : [];
  });

  const unshared = written.filter(({ claim }) => !isShareable(claim));
  const chosen = templates.length + unshared.length > 0 ? unshared : written;
  return new Map(chosen.map(({ name, claim }) => [name, nameOf(claim)]));
}

/** Whether pods on several nodes can mount the claim. */
export function isShareable({ spec }: k8s.V1PersistentVolumeClaim): boolean {
  return spec?.accessModes?.some((mode) => mode.endsWith("Many")) === true;
}

/** Returns the names of a StatefulSet's claim templates. */
export function claimTemplatesOf(set: k8s.V1StatefulSet): string[] {
  return (set.spec?.volumeClaimTemplates ?? []).map(nameOf);
}

/** Returns the names of the claims that pods of the StatefulSet `name` would get from a template. */
export function claimsFrom(
  claims: readonly k8s.V1PersistentVolumeClaim[],
  template: string,
  name: string,
): string[] {
  const prefix = `${template}-${name}-`;
  return claims
    .map(nameOf)
    .filter((claim) => claim.startsWith(prefix) && /^\d+$/.test(claim.slice(prefix.length)));
}

/** Builds the error with which a StatefulSet is refused. */
export function refusal({ name }: Workload, reason: string, remedy?: string): Failure {
  return new Failure(`Can't adopt ${name}. ${reason}`, remedy);
}
