import { CoordinationV1Api, type KubeConfig } from "@kubernetes/client-node";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import type { ObjectStore } from "../kube/object-store.ts";
import { NODE_LEASES, type NodeCheckDeps } from "./node-check.ts";

/** What `nodeReader` needs to read Leases from the API server. */
export interface NodeReaderDeps {
  readonly kubeConfig: KubeConfig;
  readonly clock: Clock;
  /** Whether the operator may read nodes and their Leases. */
  readonly clusterWide: boolean;
}

/**
 * Returns the functions with which `NodeCheck` reads nodes from the store, and their Leases from
 * the API server. Leases are not watched, because they change all the time. Without `clusterWide`,
 * both functions return undefined.
 */
export function nodeReader(
  store: Pick<ObjectStore, "get">,
  { kubeConfig, clock, clusterWide }: NodeReaderDeps,
): NodeCheckDeps {
  if (!clusterWide) return { clock, node: async () => undefined, lease: async () => undefined };
  const api = kubeConfig.makeApiClient(CoordinationV1Api);
  return {
    clock,
    node: async (name) => store.get("Node", name) ?? "Gone",
    // After an error, the status says that the state of the node is unknown.
    lease: (name) =>
      api.readNamespacedLease({ name, namespace: NODE_LEASES }).catch(() => undefined),
  };
}
