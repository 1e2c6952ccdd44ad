import { CoordinationV1Api, type KubeConfig } from "@kubernetes/client-node";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import type { ObjectStore } from "../kube/object-store.ts";
import { NODE_LEASES, type NodeCheckDeps } from "./node-check.ts";

export interface NodeReaderDeps {
  readonly kubeConfig: KubeConfig;
  readonly clock: Clock;
  /** False: the operator may read neither nodes nor their Leases. */
  readonly clusterWide: boolean;
}

/** The operator's access to nodes. It doesn't watch their Leases, which change all the time. */
export function nodeReader(
  store: Pick<ObjectStore, "get">,
  { kubeConfig, clock, clusterWide }: NodeReaderDeps,
): NodeCheckDeps {
  if (!clusterWide) return { clock, node: async () => undefined, lease: async () => undefined };
  const api = kubeConfig.makeApiClient(CoordinationV1Api);
  return {
    clock,
    node: async (name) => store.get("Node", name) ?? "Gone",
    // The status then says that the state of the node is unknown.
    lease: (name) =>
      api.readNamespacedLease({ name, namespace: NODE_LEASES }).catch(() => undefined),
  };
}
