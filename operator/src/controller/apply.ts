import { TEMPLATE_ANNOTATION } from "../../../api/src/labels.ts";
import type { Logger } from "../../../sidecar/src/base/logger.ts";
import type { Manifest } from "../base/object.ts";
import type { ObjectStore } from "../kube/object-store.ts";
import type { Writer } from "../kube/writer.ts";
import type { Member } from "../members/member.ts";

export interface ApplyDeps {
  readonly store: Pick<ObjectStore, "current">;
  readonly writer: Pick<Writer, "apply" | "dryRun">;
  readonly logger: Logger;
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
