import { fieldsOf, field } from "../../base/text/json.ts";
import type { KubeClient } from "../kube/kube-client.ts";
import type { ClusterPods } from "./cluster-pods.ts";

/**
 * Looks for proof in the Kubernetes API that a pod's containers have exited for good. A missing pod
 * object or an unreachable node proves nothing, because the containers may still run on a
 * partitioned node.
 */
export class PodEvidence {
  readonly #client: KubeClient;
  readonly #pods: ClusterPods;
  /** The result of the last search by UID. `name` is undefined if no such pod was found. */
  #last: { readonly uid: string; readonly name: string | undefined } | undefined;

  constructor(client: KubeClient, pods: ClusterPods) {
    this.#client = client;
    this.#pods = pods;
  }

  /**
   * Returns whether the pod with this UID has provably stopped for good: the kubelet reports all
   * its containers as terminated and will not restart them, and its node is Ready. Returns false if
   * the pod is not found.
   */
  async hasEnded(uid: string, signal: AbortSignal): Promise<boolean> {
    const pod = await this.#find(uid, signal);
    if (pod === undefined || !allContainersEnded(pod) || mayStartAgain(pod)) return false;
    const node = field(pod, "spec", "nodeName");
    if (typeof node !== "string" || node === "") return false;
    return isNodeReady(
      await this.#client.get({ group: "", version: "v1", resource: "nodes", name: node }, signal),
    );
  }

  /**
   * Reads the cluster's pod with this UID, or returns undefined. Remembers its name or its absence,
   * so that the next call for the same UID need not search all pods.
   */
  async #find(uid: string, signal: AbortSignal): Promise<unknown> {
    if (this.#last?.uid === uid) {
      const { name } = this.#last;
      const pod = name === undefined ? undefined : await this.#pods.get(name, signal);
      return field(pod, "metadata", "uid") === uid ? pod : undefined;
    }

    for await (const pod of this.#pods.all(signal)) {
      if (field(pod, "metadata", "uid") !== uid) continue;
      this.#last = { uid, name: String(field(pod, "metadata", "name")) };
      return pod;
    }
    this.#last = { uid, name: undefined };
    return undefined;
  }
}

/**
 * Returns whether the pod's status reports every container as terminated, including sidecars and
 * other init containers. A waiting container doesn't count as terminated, because it may start at
 * any moment.
 */
export function allContainersEnded(pod: unknown): boolean {
  const kinds = [
    ["containers", "containerStatuses"],
    ["initContainers", "initContainerStatuses"],
  ] as const;
  let count = 0;
  for (const [specs, statuses] of kinds) {
    const wanted = field(pod, "spec", specs) ?? [];
    const reported = field(pod, "status", statuses) ?? [];
    if (!Array.isArray(wanted) || !Array.isArray(reported)) return false;
    for (const container of wanted) {
      const name = field(container, "name");
      const status: unknown = reported.find((each) => field(each, "name") === name);
      if (field(status, "state", "terminated") === undefined) return false;
      count += 1;
    }
  }
  return count > 0;
}

/**
 * Returns whether the kubelet could still restart this pod's containers. After a reboot of the
 * node, it starts a pod again under the same UID, and may report that late.
 *
 * Returns false for a pod that is in a final phase or is being deleted, unless `observedGeneration`
 * shows that the kubelet has not seen the pod's latest change. Before Kubernetes 1.34 that field is
 * missing, and a deletion counts as seen.
 */
export function mayStartAgain(pod: unknown): boolean {
  const { phase, observedGeneration: seen } = fieldsOf(field(pod, "status"));
  const { deletionTimestamp, generation } = fieldsOf(field(pod, "metadata"));
  if (typeof seen === "number" && typeof generation === "number" && seen < generation) return true;
  return phase !== "Succeeded" && phase !== "Failed" && typeof deletionTimestamp !== "string";
}

/**
 * Returns whether the node's Ready condition is True. The node controller sets it to Unknown when
 * the kubelet stops reporting.
 */
export function isNodeReady(node: unknown): boolean {
  const conditions = field(node, "status", "conditions");
  if (!Array.isArray(conditions)) return false;
  return conditions.some(
    (each) => field(each, "type") === "Ready" && field(each, "status") === "True",
  );
}
