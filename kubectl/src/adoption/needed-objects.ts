/**
 * The members and their clients need some of the user's objects, such as Services and Secrets. The
 * tool that has created them knows them only as parts of the old StatefulSet, and would delete them
 * with it. This file lists these objects, and keeps tools that prune from deleting them.
 */
import type { V1RoleBinding } from "@kubernetes/client-node";
import { CLUSTER_LABEL } from "../../../api/src/labels.ts";
import type { Spec } from "../../../crds/src/index.ts";
import { nameOf, type KubeObject } from "../../../operator/src/base/object.ts";
import { userPodSpec } from "../../../operator/src/objects/user-pod.ts";
import { unlessRefused, type Objects, type Reference } from "./objects.ts";
import { existingClaimsOf, referencesOf, referencesTo, type Workload } from "./workload.ts";

/** `kubectl apply --prune` deletes only objects with this annotation, or with the label below. */
export const LAST_APPLIED_ANNOTATION = "kubectl.kubernetes.io/last-applied-configuration";
export const APPLY_SET_LABEL = "applyset.kubernetes.io/part-of";
const ARGO_ANNOTATION = "argocd.argoproj.io/sync-options";
const FLUX_ANNOTATION = "kustomize.toolkit.fluxcd.io/prune";

const REFERENCE_FIELDS: ReadonlyMap<string, Reference["kind"]> = new Map([
  ["secretRef", "Secret"],
  ["secretKeyRef", "Secret"],
  ["configMapKeyRef", "ConfigMap"],
]);

/** A needed object. `live` is undefined if it is missing, or if the user may not read it. */
export interface Needed extends Reference {
  readonly live: KubeObject | undefined;
}

/** An object of any kind, which this program doesn't read. */
export interface Named {
  readonly kind: string;
  readonly name: string;
}

/** A needed object, with the values that its annotations for Argo CD and Flux had before. */
export interface Kept extends Reference {
  readonly annotations: Readonly<Record<string, string | null>>;
}

/** Fetches the user's objects that a cluster needs: these Services and policies, and the spec's. */
export async function findNeeded(
  objects: Objects,
  { services, policies }: Pick<Workload, "services" | "policies">,
  spec: Spec,
): Promise<Needed[]> {
  const { template: _template, ...settings } = spec;
  const { serviceAccount } = spec;
  const references: Reference[] = [
    ...referencesTo("Service", services.map(nameOf)),
    ...referencesTo("NetworkPolicy", policies.map(nameOf)),
    ...referencesOf(userPodSpec(spec)),
    ...referencesTo("ServiceAccount", [serviceAccount.name]),
    ...referencesIn(settings),
    ...(await permissionsOf(objects, serviceAccount.name ?? "default")),
  ];
  const distinct = new Map(references.map((each) => [textOf(each), each]));
  // Kubernetes maintains this one in every namespace.
  distinct.delete("ConfigMap/kube-root-ca.crt");

  const needed = await Promise.all(
    [...distinct.values()].map(async ({ kind, name }) => ({
      kind,
      name,
      live: await unlessRefused(403, objects.find(kind, name)),
    })),
  );
  return needed.filter(({ live }) => live?.metadata?.labels?.[CLUSTER_LABEL] === undefined);
}

/**
 * Fetches the objects that an adoption must keep: those of `findNeeded`, and the claims that are
 * not from a template. Such a claim is the only way back to the data from before the copy.
 */
export async function findKept(
  objects: Objects,
  workload: Workload,
  spec: Spec,
): Promise<Needed[]> {
  const copied = [...existingClaimsOf(workload).values()];
  const claims = workload.claims
    .filter((claim) => copied.includes(nameOf(claim)))
    .map((live): Needed => ({ kind: "PersistentVolumeClaim", name: nameOf(live), live }));
  return [...(await findNeeded(objects, workload, spec)), ...claims];
}

/** Lists the Secrets and ConfigMaps that any field below `value` refers to, as a store's keys do. */
function referencesIn(value: unknown): Reference[] {
  if (typeof value !== "object" || value === null) return [];
  return Object.entries(value).flatMap(([field, content]) => {
    const kind = REFERENCE_FIELDS.get(field);
    return kind === undefined ? referencesIn(content) : referencesTo(kind, [content?.name]);
  });
}

/**
 * Lists what the cluster needs indirectly: its namespace, its classes, and the owners of needed
 * objects. For example, Kubernetes deletes a Secret together with the ExternalSecret that owns it.
 */
export function indirectNeeds(needed: readonly Needed[], spec: Spec, namespace: string): Named[] {
  const { priorityClassName, runtimeClassName } = userPodSpec(spec);
  const named = {
    Namespace: namespace,
    StorageClass: spec.volumeClaimTemplate.spec.storageClassName,
    PriorityClass: priorityClassName,
    RuntimeClass: runtimeClassName,
  };
  const owners = needed.flatMap(({ live }) => live?.metadata?.ownerReferences ?? []);
  return [
    ...Object.entries(named).flatMap(([kind, name]) => (name ? { kind, name } : [])),
    ...owners.map(({ kind, name }) => ({ kind, name })),
  ];
}

/** Returns `Kind/name`. */
export function textOf({ kind, name }: Named): string {
  return `${kind}/${name}`;
}

/** Lists the bindings of a ServiceAccount and their roles, as far as the user may read them. */
async function permissionsOf(objects: Objects, account: string | undefined): Promise<Reference[]> {
  const bindsAccount = ({ subjects = [] }: V1RoleBinding): boolean =>
    subjects.some(
      ({ kind, name, namespace = objects.namespace }) =>
        kind === "ServiceAccount" && name === account && namespace === objects.namespace,
    );

  const found: Reference[] = [];
  for (const kind of ["RoleBinding", "ClusterRoleBinding"] as const) {
    const bindings = (await unlessRefused(403, objects.list(kind))) ?? [];
    for (const binding of bindings.filter(bindsAccount)) {
      const { roleRef } = binding;
      const role = roleRef.kind === "Role" ? "Role" : "ClusterRole";
      found.push({ kind, name: nameOf(binding) }, { kind: role, name: roleRef.name });
    }
  }
  return found;
}

/** Returns the needed objects that `protectFromPruning` changes: those in the namespace. */
export function keptOf(needed: readonly Needed[]): Kept[] {
  return needed
    .filter(({ kind }) => !kind.startsWith("Cluster"))
    .map(({ kind, name, live }) => {
      const own = live?.metadata?.annotations ?? {};
      const saved = [ARGO_ANNOTATION, FLUX_ANNOTATION].map((key) => [key, own[key] ?? null]);
      return { kind, name, annotations: Object.fromEntries(saved) };
    });
}

/**
 * Keeps Argo CD, Flux and `kubectl apply --prune` from deleting these objects when their manifests
 * disappear. Returns the objects that the user may not change.
 */
export async function protectFromPruning(objects: Objects, kept: readonly Kept[]): Promise<Kept[]> {
  const forbidden: Kept[] = [];
  for (const each of kept) {
    const own = each.annotations[ARGO_ANNOTATION]?.split(",") ?? [];
    const options = own.filter((option) => !/^\s*(Prune|Delete)=/.test(option));
    const annotations = {
      [ARGO_ANNOTATION]: [...options, "Prune=false", "Delete=false"].join(","),
      [FLUX_ANNOTATION]: "disabled",
      [LAST_APPLIED_ANNOTATION]: null,
    };
    const metadata = { annotations, labels: { [APPLY_SET_LABEL]: null } };
    if (!(await patchIfPermitted(objects, each, metadata))) forbidden.push(each);
  }
  return forbidden;
}

/** Undoes `protectFromPruning`. `kubectl apply` restores its own marks when it runs next. */
export async function allowPruning(objects: Objects, kept: readonly Kept[]): Promise<void> {
  for (const each of kept) await patchIfPermitted(objects, each, { annotations: each.annotations });
}

/** Changes the metadata of an object, if it exists. Returns false if the user may not. */
async function patchIfPermitted(
  objects: Objects,
  { kind, name }: Reference,
  metadata: object,
): Promise<boolean> {
  const request = unlessRefused(404, objects.patch(kind, name, { metadata })).then(() => true);
  return (await unlessRefused(403, request)) ?? false;
}
