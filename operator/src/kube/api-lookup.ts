import type {
  KubeConfig,
  V1Container,
  V1Job,
  V1Lease,
  V1PersistentVolume,
  V1Pod,
} from "@kubernetes/client-node";
import { heapBytes } from "../base/heap-bytes.ts";
import type { Manifest } from "../base/object.ts";
import { apiMessage, statusCodeOf } from "./api-errors.ts";
import { newestPod, podSelectorOf } from "./job-pods.ts";
import { ObjectApi } from "./object-api.ts";
import { listEach } from "./object-list.ts";

/** Enough for 100 containers. The pods belong to any tenant. */
const REQUESTS_BYTES_MAX = 64 * 1024;

/** Requests that change nothing, for what is needed too rarely to watch it. */
export class ApiLookup {
  readonly #kubeConfig: KubeConfig;
  readonly #api: ObjectApi;

  constructor(kubeConfig: KubeConfig) {
    this.#kubeConfig = kubeConfig;
    this.#api = kubeConfig.makeApiClient(ObjectApi);
  }

  /** The object as admission would store it, or why it would be refused. */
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

  /** With its whole spec, which the store doesn't keep. */
  async pod(name: string, namespace: string): Promise<V1Pod | undefined> {
    return await this.#find(`/api/v1/namespaces/${namespace}/pods/${name}`);
  }

  async lease(name: string, namespace: string): Promise<V1Lease | undefined> {
    return await this.#find(`/apis/coordination.k8s.io/v1/namespaces/${namespace}/leases/${name}`);
  }

  /** The pods of all namespaces that use the node's resources, with only what says how much. */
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

  /** The newest pod of a Job. The store doesn't have it, because it lacks the cluster's label. */
  async podOfJob(job: V1Job): Promise<V1Pod | undefined> {
    const path = `/api/v1/namespaces/${job.metadata?.namespace ?? ""}/pods`;
    let found: V1Pod | undefined;
    await listEach(this.#kubeConfig, path, { labelSelector: podSelectorOf(job) }, (pod) => {
      found = newestPod([pod, ...(found === undefined ? [] : [found])]);
      return true;
    });
    return found;
  }

  async volume(name: string): Promise<V1PersistentVolume | undefined> {
    return await this.#find(`/api/v1/persistentvolumes/${name}`);
  }

  async hasStorageClass(name: string): Promise<boolean> {
    const path = `/apis/storage.k8s.io/v1/storageclasses/${encodeURIComponent(name)}`;
    return (await this.#find(path)) !== undefined;
  }

  async #find<T extends object>(path: string): Promise<T | undefined> {
    try {
      return await this.#api.getJson<T>(path);
    } catch (error) {
      if (statusCodeOf(error) === 404) return undefined;
      throw error;
    }
  }
}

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

function containerRequestsOf({ resources, restartPolicy }: V1Container): object {
  return { resources, restartPolicy };
}
