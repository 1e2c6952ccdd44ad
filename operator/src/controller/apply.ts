import type { V1Role } from "@kubernetes/client-node";
import { CLUSTER_LABEL, TEMPLATE_ANNOTATION } from "../../../api/src/labels.ts";
import type { Logger } from "../../../sidecar/src/base/logger.ts";
import { nameOf, type KubeObject, type Manifest } from "../base/object.ts";
import { RejectedError } from "../kube/api-errors.ts";
import type { ApiLookup } from "../kube/api-lookup.ts";
import type { ObjectStore } from "../kube/object-store.ts";
import type { Writer } from "../kube/writer.ts";
import type { Member } from "../members/member.ts";

export interface ApplyDeps {
  readonly store: Pick<ObjectStore, "current">;
  readonly writer: Pick<Writer, "apply" | "dryRun">;
  readonly logger: Logger;
}

export interface ForeignObjectsDeps {
  readonly store: Pick<ObjectStore, "current">;
  readonly writer: Pick<Writer, "checkOwner">;
  readonly lookup: Pick<ApiLookup, "pod" | "lease">;
}

/** The resources that a member's Role may change, with their kinds and their lookups. */
const GRANTED = [
  { resource: "leases", apiVersion: "coordination.k8s.io/v1", kind: "Lease", find: "lease" },
  { resource: "pods", apiVersion: "v1", kind: "Pod", find: "pod" },
] as const;

/**
 * Throws a `RejectedError` if someone else's object has the name of one of the manifests, or a name
 * to which a Role among them would grant access. It writes nothing, and sends no request once the
 * objects exist. `adopted` is the name of a StatefulSet that the cluster will replace, together
 * with its pods.
 *
 * Call it before the first write. A check of each object in its turn would come too late, because
 * the Role is applied early, and would let its holders delete the pods of another StatefulSet.
 */
export async function refuseForeignObjects(
  manifests: readonly Manifest[],
  deps: ForeignObjectsDeps,
  adopted?: string,
): Promise<void> {
  const { store, writer } = deps;
  for (const manifest of manifests) {
    const isAdopted = manifest.kind === "StatefulSet" && nameOf(manifest) === adopted;
    if (!isAdopted) await writer.checkOwner(manifest, store.current(manifest));
  }

  for (const role of manifests.filter(({ kind }) => kind === "Role")) {
    await refuseForeignGrants(role, deps, adopted);
  }
}

/** Throws a `RejectedError` if the Role would newly grant access to someone else's Lease or pod. */
async function refuseForeignGrants(
  role: Manifest,
  { store, lookup }: ForeignObjectsDeps,
  adopted: string | undefined,
): Promise<void> {
  const { namespace = "", labels } = role.metadata;
  const current = store.current(role) as V1Role | undefined;

  for (const { resource, apiVersion, kind, find } of GRANTED) {
    const granted = grantedNames(current, resource);
    const names = grantedNames(role, resource).filter((name) => !granted.includes(name));
    const found = await Promise.all(names.map((name) => lookup[find](name, namespace)));
    const foreign = found.find(
      (each) =>
        each !== undefined &&
        each.metadata?.labels?.[CLUSTER_LABEL] !== labels?.[CLUSTER_LABEL] &&
        !isOwnedBySet(each, adopted) &&
        // After a cutover, the pods of the old StatefulSet may still be terminating.
        each.metadata?.deletionTimestamp === undefined,
    );
    if (foreign === undefined) continue;
    throw new RejectedError(
      { apiVersion, kind, metadata: { name: nameOf(foreign) } },
      "An object with this name exists, and doesn't belong to this cluster, whose members would be allowed to change it. Delete it, or give this cluster another name.",
    );
  }
}

function isOwnedBySet({ metadata }: KubeObject, set: string | undefined): boolean {
  const owners = metadata?.ownerReferences ?? [];
  return owners.some(({ kind, name }) => kind === "StatefulSet" && name === set);
}

/** Lists the names of the objects of one resource to which a Role grants access. */
function grantedNames(role: V1Role | undefined, resource: string): readonly string[] {
  return (role?.rules ?? [])
    .filter(({ resources }) => resources?.includes(resource) === true)
    .flatMap(({ resourceNames = [] }) => resourceNames);
}

/**
 * Creates or updates the Kubernetes objects of a cluster, in the given order. Returns whether any
 * of them changed. Throws a `RejectedError` if the API server rejects one.
 */
export async function applyObjects(
  manifests: readonly Manifest[],
  { store, writer, logger }: ApplyDeps,
): Promise<boolean> {
  // The StatefulSet is applied last and rejected most often, because it contains the user's pod
  // template. The dry run keeps the other objects from changing without it.
  for (const manifest of manifests) {
    const current = manifest.kind === "StatefulSet" ? store.current(manifest) : undefined;
    if (current !== undefined) await writer.dryRun(manifest, current);
  }

  let changed = false;
  for (const manifest of manifests) {
    if (!(await writer.apply(manifest, store.current(manifest)))) continue;
    const { kind, metadata } = manifest;
    const { name, namespace } = metadata;
    logger.info({ kind, namespace, name }, `Applied ${kind} ${name}`);
    changed = true;
  }
  return changed;
}

/**
 * Lists the ServiceAccounts that the members' pods use. Only pods from the StatefulSet's template
 * count, because any pod can take the cluster's label.
 */
export function accountsOf(members: readonly Member[]): readonly string[] {
  return members.flatMap(({ pod: { metadata, spec } }) =>
    metadata?.annotations?.[TEMPLATE_ANNOTATION] === undefined
      ? []
      : (spec?.serviceAccountName ?? []),
  );
}
