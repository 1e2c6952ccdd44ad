import type { V1StatefulSet } from "@kubernetes/client-node";
import type { MetaMasterCluster } from "../../../../crds/src/index.ts";
import type { Manifest } from "../../base/object.ts";
import { apiMessage, RejectedError, statusCodeOf } from "../../kube/api-errors.ts";
import type { ApiLookup } from "../../kube/api-lookup.ts";
import type { Writer } from "../../kube/writer.ts";
import { claimTemplate, recordedVolumeSpec } from "../../objects/claim-template.ts";
import { ownedMetadata } from "../../objects/metadata.ts";

export interface StatefulSetReplacerDeps {
  readonly writer: Pick<Writer, "apply" | "delete">;
  readonly lookup: Pick<ApiLookup, "dryRunCreate">;
}

/**
 * Whether the StatefulSet's new volume claims get the size, access mode and storage class of the
 * spec.
 */
export function offersVolumes(cluster: MetaMasterCluster, set: V1StatefulSet): boolean {
  return (
    recordedVolumeSpec(set.spec?.volumeClaimTemplates?.[0]) ===
    recordedVolumeSpec(claimTemplate(cluster))
  );
}

/**
 * Gives a StatefulSet a new claim template while its pods continue to run. Kubernetes doesn't allow
 * changing a StatefulSet's claim template. So the StatefulSet is deleted without its pods, and a
 * copy adopts them. If the operator restarts in between, it creates the StatefulSet from the spec.
 */
export class StatefulSetReplacer {
  readonly #deps: StatefulSetReplacerDeps;
  #pending: { readonly oldUid: string | undefined; readonly copy: Manifest } | undefined;

  constructor(deps: StatefulSetReplacerDeps) {
    this.#deps = deps;
  }

  /**
   * Deletes the StatefulSet, without its pods, if its claim template is outdated, and keeps an
   * updated copy for `finish`. Returns a message if the API server refuses the copy in a dry run,
   * or refuses the deletion.
   */
  async begin(cluster: MetaMasterCluster, set: V1StatefulSet): Promise<string | undefined> {
    const { metadata = {}, spec } = set;
    if (offersVolumes(cluster, set) || metadata.deletionTimestamp !== undefined) return undefined;

    const { labels = {}, annotations = {} } = metadata;
    const copy = {
      apiVersion: "apps/v1",
      kind: "StatefulSet",
      metadata: { ...ownedMetadata(cluster), labels, annotations },
      spec: { ...spec, volumeClaimTemplates: [claimTemplate(cluster)] },
    };
    // The API server checks the name last, so "already exists" means that all else is accepted.
    const { refusal } = await this.#deps.lookup.dryRunCreate(copy);
    if (refusal !== undefined && !refusal.endsWith("already exists")) {
      return `New volumes need a new StatefulSet, which the API server refuses: ${refusal}`;
    }

    this.#pending = { oldUid: metadata.uid, copy };
    try {
      await this.#deps.writer.delete(set, undefined, "Orphan");
      return undefined;
    } catch (error) {
      const message = apiMessage(error);
      if (message === undefined || statusCodeOf(error) === 409) throw error;
      return `New volumes need a new StatefulSet, and the old one can't be deleted: ${message}`;
    }
  }

  /**
   * Creates the copy that `begin` has prepared, once the old StatefulSet is gone. Returns true if
   * it has just applied the copy, which the cache doesn't have yet. It discards the copy if the API
   * server rejects it, or if a new StatefulSet already exists.
   */
  async finish(set: V1StatefulSet | undefined): Promise<boolean> {
    if (set !== undefined && set.metadata?.uid !== this.#pending?.oldUid) this.#pending = undefined;
    if (set !== undefined || this.#pending === undefined) return false;

    try {
      await this.#deps.writer.apply(this.#pending.copy, undefined);
      return true;
    } catch (error) {
      if (!(error instanceof RejectedError)) throw error;
      // The reconciler now creates the StatefulSet from the spec, and reports a rejection of that.
      this.#pending = undefined;
      return false;
    }
  }
}
