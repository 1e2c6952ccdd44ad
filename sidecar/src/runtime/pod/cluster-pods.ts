import { CLUSTER_LABEL } from "../../../../api/src/labels.ts";
import { hasCode } from "../../base/errors.ts";
import { field } from "../../base/text/json.ts";
import type { KubeClient, KubeObject } from "../kube/kube-client.ts";
import { isNotFound } from "../kube/kube-errors.ts";
import type { KubeResource } from "../kube/kube-resource.ts";

const MEMBERS_MAX = 99;
/** The members' Role names the pods in steps of ten. */
const ROLE_STEP = 10;

export type PodResource = KubeResource & { readonly namespace: string; readonly name: string };

/** Null removes a label or an annotation; others stay. */
export interface MetadataPatch {
  readonly labels?: Readonly<Record<string, string | null>>;
  readonly annotations?: Readonly<Record<string, string | null>>;
  /** With this or `resourceVersion`, the patch fails if the pod has another one. */
  readonly uid?: string;
  readonly resourceVersion?: string | undefined;
}

/**
 * The pods of a cluster's StatefulSet. They are read by name, because the right to list pods can't
 * be limited to names, and would show the `env` of every pod in the namespace.
 */
export class ClusterPods {
  readonly #client: KubeClient;
  readonly #cluster: string;

  constructor(client: KubeClient, cluster: string) {
    this.#client = client;
    this.#cluster = cluster;
  }

  resource(name: string): PodResource {
    return { group: "", version: "v1", resource: "pods", namespace: this.#client.namespace, name };
  }

  /** Undefined: there is no such pod. */
  async get(name: string, signal: AbortSignal): Promise<KubeObject | undefined> {
    try {
      return await this.#client.get(this.resource(name), signal);
    } catch (error) {
      if (isNotFound(error)) return undefined;
      throw error;
    }
  }

  /** All that the Role names, in order. A pod on a dead node may remain behind any gap. */
  async *all(signal: AbortSignal): AsyncGenerator<KubeObject> {
    for (let ordinal = 0; ordinal < MEMBERS_MAX; ordinal++) {
      const pod = await this.get(`${this.#cluster}-${ordinal}`, signal).catch((error: unknown) => {
        const isBehindRole = ordinal > 0 && ordinal % ROLE_STEP === 0;
        if (!isBehindRole || !hasCode(error, "KubeAccessDenied")) throw error;
        return null;
      });
      if (pod === null) return;
      if (pod !== undefined && field(pod, "metadata", "labels", CLUSTER_LABEL) === this.#cluster)
        yield pod;
    }
  }

  /**
   * Writes through the subresource `status`, which accepts labels and annotations. Admission
   * webhooks for pods don't see it, and its right can't change an image (docs/decisions/0037).
   */
  async patch(name: string, metadata: MetadataPatch, signal: AbortSignal): Promise<void> {
    await this.#client.patch(
      { ...this.resource(name), subresource: "status" },
      { metadata },
      signal,
    );
  }
}
