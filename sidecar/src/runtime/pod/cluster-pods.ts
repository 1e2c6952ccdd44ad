import { CLUSTER_LABEL } from "../../../../api/src/labels.ts";
import { hasCode } from "../../base/errors.ts";
import { field } from "../../base/text/json.ts";
import type { KubeClient, KubeObject } from "../kube/kube-client.ts";
import { isNotFound } from "../kube/kube-errors.ts";
import type { KubeResource } from "../kube/kube-resource.ts";

const MEMBERS_MAX = 99;
/** The members' RBAC Role lists pod names up to a multiple of this number. */
const ROLE_STEP = 10;

/** Identifies one pod in the Kubernetes API. */
export type PodResource = KubeResource & { readonly namespace: string; readonly name: string };

/** A change of a pod's labels and annotations. Null removes one, and those not listed stay. */
export interface MetadataPatch {
  readonly labels?: Readonly<Record<string, string | null>>;
  readonly annotations?: Readonly<Record<string, string | null>>;
  /** A precondition, like `resourceVersion`: the patch fails if the pod has a different value. */
  readonly uid?: string;
  readonly resourceVersion?: string | undefined;
}

/**
 * Reads and patches the pods of a cluster's StatefulSet. It reads them by name, because the
 * permission to list pods can't be limited to names, and would show the `env` of every pod in the
 * namespace.
 */
export class ClusterPods {
  readonly #client: KubeClient;
  readonly #cluster: string;

  constructor(client: KubeClient, cluster: string) {
    this.#client = client;
    this.#cluster = cluster;
  }

  /** Returns the identifier that `KubeClient` needs for the pod with this name. */
  resource(name: string): PodResource {
    return { group: "", version: "v1", resource: "pods", namespace: this.#client.namespace, name };
  }

  /** Reads a pod from the API server. Returns undefined if there is no such pod. */
  async get(name: string, signal: AbortSignal): Promise<KubeObject | undefined> {
    try {
      return await this.#client.get(this.resource(name), signal);
    } catch (error) {
      if (isNotFound(error)) return undefined;
      throw error;
    }
  }

  /**
   * Yields the cluster's pods in the order of their ordinals, with one request for each name that
   * the RBAC Role allows. It skips a pod that lacks the cluster's label. It doesn't stop at a
   * missing pod, because a pod with a higher ordinal may remain on a dead node.
   */
  async *all(signal: AbortSignal): AsyncGenerator<KubeObject> {
    for (let ordinal = 0; ordinal < MEMBERS_MAX; ordinal++) {
      const pod = await this.get(`${this.#cluster}-${ordinal}`, signal).catch((error: unknown) => {
        const mayBeEndOfRole = ordinal > 0 && ordinal % ROLE_STEP === 0;
        if (!mayBeEndOfRole || !hasCode(error, "KubeAccessDenied")) throw error;
        return null;
      });
      if (pod === null) return;
      if (pod !== undefined && field(pod, "metadata", "labels", CLUSTER_LABEL) === this.#cluster) {
        yield pod;
      }
    }
  }

  /**
   * Changes a pod's labels and annotations. It writes through the subresource `status`, because
   * admission webhooks for pods don't see that request, and the permission for it can't be used to
   * change an image.
   */
  async patch(name: string, metadata: MetadataPatch, signal: AbortSignal): Promise<void> {
    await this.#client.patch(
      { ...this.resource(name), subresource: "status" },
      { metadata },
      signal,
    );
  }
}
