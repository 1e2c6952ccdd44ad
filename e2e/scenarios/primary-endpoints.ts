import { eventually } from "../tools/wait.ts";
import type { MetaCluster } from "./meta-cluster.ts";

/** Waits until the primary's Service leads to exactly these pods, ready or not. */
export async function untilEndpoints(meta: MetaCluster, pods: readonly string[]): Promise<void> {
  const slices = ["endpointslices", "-l", `kubernetes.io/service-name=${meta.name}-primary`];
  await eventually(`the Service leads to [${pods.join(", ")}]`, async () => {
    const names = "jsonpath={.items[*].endpoints[*].targetRef.name}";
    const found = await meta.cluster.kubectl(["get", ...slices, "-o", names]);
    if (found !== pods.join(" ")) throw new Error(`It leads to [${found}]`);
    return true;
  });
}
