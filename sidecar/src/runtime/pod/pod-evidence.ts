import { fieldsOf, field } from "../../base/text/json.ts";
import type { KubeClient } from "../kube/kube-client.ts";
import type { ClusterPods } from "./cluster-pods.ts";

/**
 * Proves that a pod's containers have ended for good: the kubelet reported them as terminated, will
 * not restart the pod, and its node is Ready. A missing pod object or an unreachable node proves
 * nothing: the containers may still run on a partitioned node.
 */
export class PodEvidence {
  readonly #client: KubeClient;
  readonly #pods: ClusterPods;
  /** The pod that was asked for last. Without a name it is gone. */
  #last: { readonly uid: string; readonly name: string | undefined } | undefined;

  constructor(client: KubeClient, pods: ClusterPods) {
    this.#client = client;
    this.#pods = pods;
  }

  async hasEnded(uid: string, signal: AbortSignal): Promise<boolean> {
    const pod = await this.#find(uid, signal);
    if (pod === undefined || !allContainersEnded(pod) || mayStartAgain(pod)) return false;
    const node = field(pod, "spec", "nodeName");
    if (typeof node !== "string" || node === "") return false;
    return isNodeReady(
      await this.#client.get({ group: "", version: "v1", resource: "nodes", name: node }, signal),
    );
  }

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
 * Includes sidecars and other init containers. A container that is waiting may start at any moment.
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
 * After a node restart the kubelet starts a pod again under the same UID, and its next status may
 * be late. It does not restart a pod in a final phase, nor one whose deletion it has seen: from
 * Kubernetes 1.34 on `observedGeneration` tells whether it has.
 */
export function mayStartAgain(pod: unknown): boolean {
  const { phase, observedGeneration: seen } = fieldsOf(field(pod, "status"));
  const { deletionTimestamp, generation } = fieldsOf(field(pod, "metadata"));
  if (typeof seen === "number" && typeof generation === "number" && seen < generation) return true;
  return phase !== "Succeeded" && phase !== "Failed" && typeof deletionTimestamp !== "string";
}

/** The node controller sets the condition to Unknown when the kubelet stops reporting. */
export function isNodeReady(node: unknown): boolean {
  const conditions = field(node, "status", "conditions");
  if (!Array.isArray(conditions)) return false;
  return conditions.some(
    (each) => field(each, "type") === "Ready" && field(each, "status") === "True",
  );
}
