import type * as k8s from "@kubernetes/client-node";
import { pathOf, kinds, type Kind, type Watched } from "../../../operator/src/kube/kinds.ts";
import { ApiError, type KubeApi } from "../kube-api.ts";

/** The kinds of objects that an adoption reads or changes, with their types. */
export interface Kinds extends Watched {
  ClusterRole: k8s.V1ClusterRole;
  ConfigMap: k8s.V1ConfigMap;
  Endpoints: k8s.V1Endpoints;
  NetworkPolicy: k8s.V1NetworkPolicy;
  Secret: k8s.V1Secret;
}

/** The kind and name of an object in the command's namespace, or of a cluster-scoped object. */
export interface Reference {
  readonly kind: keyof Kinds;
  readonly name: string;
}

const allKinds: Readonly<Record<keyof Kinds, Kind>> = {
  ...kinds,
  ClusterRole: { ...kinds.ClusterRoleBinding, plural: "clusterroles" },
  ConfigMap: { apiVersion: "v1", plural: "configmaps" },
  Endpoints: { apiVersion: "v1", plural: "endpoints" },
  NetworkPolicy: { apiVersion: "networking.k8s.io/v1", plural: "networkpolicies" },
  Secret: { apiVersion: "v1", plural: "secrets" },
};

/** The chart's policy for Services admits the changes of this field manager as intended. */
const FIELD_MANAGER = "kubectl-patch";

/**
 * Reads and writes the objects of one namespace by kind and name. Every method throws `ApiError` if
 * the API server refuses.
 */
export class Objects {
  readonly api: KubeApi;
  readonly namespace: string;
  readonly #isDryRun: boolean;

  constructor(api: KubeApi, namespace = api.namespace, isDryRun = false) {
    this.api = api;
    this.namespace = namespace;
    this.#isDryRun = isDryRun;
  }

  /** Returns a client whose writes are checked by the API server, but change nothing. */
  get dryRun(): Objects {
    return new Objects(this.api, this.namespace, true);
  }

  /** Returns a client for another namespace. */
  inNamespace(namespace: string): Objects {
    return new Objects(this.api, namespace, this.#isDryRun);
  }

  /** Fetches an object. Returns undefined if it doesn't exist. */
  async find<K extends keyof Kinds>(kind: K, name: string): Promise<Kinds[K] | undefined> {
    return await unlessRefused(404, this.api.get<Kinds[K]>(`${this.#path(kind)}/${name}`));
  }

  /** Fetches all objects of a kind, or those that match a label selector. */
  async list<K extends keyof Kinds>(kind: K, selector = ""): Promise<Kinds[K][]> {
    const query = `labelSelector=${encodeURIComponent(selector)}`;
    return await this.api.list<Kinds[K]>(`${this.#path(kind)}?${query}`);
  }

  /** Creates an object, and returns it as the API server has stored it. */
  async create<K extends keyof Kinds>(kind: K, object: object): Promise<Kinds[K]> {
    const manifest = { apiVersion: allKinds[kind].apiVersion, kind, ...object };
    return await this.api.create<Kinds[K]>(`${this.#path(kind)}?${this.#writeOptions}`, manifest);
  }

  /** Applies a JSON merge patch, in which null removes a field. */
  async patch(kind: keyof Kinds, name: string, change: object): Promise<void> {
    await this.api.patch(`${this.#path(kind)}/${name}?${this.#writeOptions}`, change);
  }

  /**
   * Starts the deletion of an object and of what it owns. Does nothing if it doesn't exist. With
   * `preconditions`, it throws if the object has another UID or version.
   */
  async delete(
    kind: keyof Kinds,
    name: string,
    more: Pick<k8s.V1DeleteOptions, "preconditions" | "gracePeriodSeconds"> = {},
  ): Promise<void> {
    const options = {
      propagationPolicy: "Background",
      ...more,
      dryRun: this.#isDryRun ? ["All"] : undefined,
    };
    await unlessRefused(404, this.api.delete(`${this.#path(kind)}/${name}`, options));
  }

  get #writeOptions(): string {
    return `fieldManager=${FIELD_MANAGER}`.concat(this.#isDryRun ? "&dryRun=All" : "");
  }

  #path(kind: keyof Kinds): string {
    const { clusterScoped = false } = allKinds[kind];
    return pathOf(allKinds[kind], clusterScoped ? undefined : this.namespace);
  }
}

/** Returns the result of a request, or undefined if the API server answers with `status`. */
export async function unlessRefused<T>(
  status: number,
  request: Promise<T>,
): Promise<T | undefined> {
  return await request.catch((error: unknown) => {
    if (error instanceof ApiError && error.status === status) return undefined;
    throw error;
  });
}

/** Returns the name, labels and annotations of an object, with which it can be created again. */
export function ownMetadata({ metadata = {} }: k8s.KubernetesObject): k8s.V1ObjectMeta {
  const { name = "", labels = {}, annotations = {} } = metadata;
  return { name, labels, annotations };
}
