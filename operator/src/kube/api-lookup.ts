import type {
  KubeConfig,
  V1Container,
  V1Job,
  V1Lease,
  V1PersistentVolume,
  V1Pod,
  V1StatefulSet,
} from "@kubernetes/client-node";
import { heapBytes } from "../base/heap-bytes.ts";
import type { Manifest } from "../base/object.ts";
import { apiMessage, statusCodeOf } from "./api-errors.ts";
import { newestPod, podSelectorOf } from "./job-pods.ts";
import { ObjectApi } from "./object-api.ts";
import { listEach } from "./object-list.ts";

/**
 * The most memory that the resource requests of one pod may take, enough for 100 containers. It is
 * limited because the pods on a node can belong to any tenant.
 */
const REQUESTS_BYTES_MAX = 64 * 1024;

/**
 * Asks the API server directly for objects that are needed too rarely to be watched, and makes dry
 * runs. It changes nothing.
 */
export class ApiLookup {
  readonly #kubeConfig: KubeConfig;
  readonly #api: ObjectApi;

  constructor(kubeConfig: KubeConfig) {
    this.#kubeConfig = kubeConfig;
    this.#api = kubeConfig.makeApiClient(ObjectApi);
  }

  /**
   * Asks the API server to create an object as a dry run. Returns the object as it would be stored,
   * or the message with which it was refused. Any error response with a message counts as a
   * refusal, even a temporary one. Throws errors that have no such message.
   */
  async dryRunCreate<T extends Manifest>(
    manifest: T,
  ): Promise<{ readonly admitted?: T; readonly refusal?: string }> {
    try {
      return { admitted: await this.#api.post(manifest, true) };
    } catch (error) {
      const refusal = apiMessage(error);
      if (refusal === undefined) throw error;
      return { refusal };
    }
  }

  /**
   * Fetches a pod with its whole spec, which the store doesn't keep. Returns undefined if it is
   * missing.
   */
  async pod(name: string, namespace: string): Promise<V1Pod | undefined> {
    return await this.#find(`/api/v1/namespaces/${namespace}/pods/${name}`);
  }

  /** Fetches a StatefulSet, also one that isn't the operator's. Undefined if it doesn't exist. */
  async statefulSet(name: string, namespace: string): Promise<V1StatefulSet | undefined> {
    return await this.#find(`/apis/apps/v1/namespaces/${namespace}/statefulsets/${name}`);
  }

  /** Fetches a Lease. Returns undefined if it doesn't exist. */
  async lease(name: string, namespace: string): Promise<V1Lease | undefined> {
    return await this.#find(`/apis/coordination.k8s.io/v1/namespaces/${namespace}/leases/${name}`);
  }

  /**
   * Fetches the pods of all namespaces that are on the node and have not terminated. Each is
   * reduced to its UID, priority and resources, and is left out if it is still too large.
   */
  async podsOn(node: string): Promise<readonly V1Pod[]> {
    const fieldSelector = `spec.nodeName=${node},status.phase!=Succeeded,status.phase!=Failed`;
    // Only the API server's cache has an index of the pods by node.
    const query = { fieldSelector, resourceVersion: "0" };
    const pods: V1Pod[] = [];
    await listEach(this.#kubeConfig, "/api/v1/pods", query, (pod) => {
      const requests = requestsOf(pod);
      if (heapBytes(requests) <= REQUESTS_BYTES_MAX) pods.push(requests);
      return true;
    });
    return pods;
  }

  /**
   * Fetches the newest pod of a Job, if any. The store doesn't have such pods, because they lack
   * the cluster's label.
   */
  async podOfJob(job: V1Job): Promise<V1Pod | undefined> {
    const path = `/api/v1/namespaces/${job.metadata?.namespace ?? ""}/pods`;
    let found: V1Pod | undefined;
    await listEach(this.#kubeConfig, path, { labelSelector: podSelectorOf(job) }, (pod) => {
      found = newestPod([pod, ...(found === undefined ? [] : [found])]);
      return true;
    });
    return found;
  }

  /** Fetches a PersistentVolume. Returns undefined if it doesn't exist. */
  async volume(name: string): Promise<V1PersistentVolume | undefined> {
    return await this.#find(`/api/v1/persistentvolumes/${name}`);
  }

  /** Asks the API server whether a StorageClass with this name exists. */
  async hasStorageClass(name: string): Promise<boolean> {
    const path = `/apis/storage.k8s.io/v1/storageclasses/${encodeURIComponent(name)}`;
    return (await this.#find(path)) !== undefined;
  }

  /** Fetches the object at an API path. Returns undefined for a 404, and throws other errors. */
  async #find<T extends object>(path: string): Promise<T | undefined> {
    try {
      return await this.#api.getJson<T>(path);
    } catch (error) {
      if (statusCodeOf(error) === 404) return undefined;
      throw error;
    }
  }
}

/**
 * Returns a copy of a pod with only its UID, its priority and the fields that determine its
 * resources.
 */
function requestsOf({ metadata, spec }: V1Pod): V1Pod {
  const { priority, overhead, resources, containers, initContainers } = spec ?? {};
  return {
    metadata: { uid: metadata?.uid },
    spec: {
      priority,
      overhead,
      resources,
      containers: containers?.map(containerRequestsOf),
      initContainers: initContainers?.map(containerRequestsOf),
    },
  } as V1Pod;
}

/** Returns only the `resources` and the `restartPolicy` of a container. */
function containerRequestsOf({ resources, restartPolicy }: V1Container): object {
  return { resources, restartPolicy };
}
