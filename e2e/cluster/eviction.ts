import type { Cluster } from "./cluster.ts";

/** Evicts a pod. False: a disruption budget forbids it. */
export async function isEvicted(cluster: Pick<Cluster, "kubectl">, name: string): Promise<boolean> {
  const eviction = { apiVersion: "policy/v1", kind: "Eviction", metadata: { name } };
  const path = `/api/v1/namespaces/default/pods/${name}/eviction`;
  return await cluster
    .kubectl(["create", "--raw", path, "-f", "-"], JSON.stringify(eviction))
    .then(() => true)
    .catch((error: unknown) => {
      if (/disruption budget/.test(String(error))) return false;
      throw error;
    });
}
