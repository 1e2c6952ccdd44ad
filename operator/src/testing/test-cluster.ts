import { resource, type MetaMasterCluster, type ObjectMeta } from "../../../crds/src/index.ts";

/**
 * A valid cluster named `meta` that uses neither the proxy nor tails, with other values in its spec
 * and metadata.
 */
export function testCluster(
  spec: object = {},
  metadata: Partial<ObjectMeta> = {},
): MetaMasterCluster {
  return resource.parse({
    apiVersion: "metamaster.io/v1alpha1",
    kind: "MetaMasterCluster",
    metadata: { name: "meta", ...metadata },
    spec: {
      bucket: { url: "s3://bucket/meta" },
      template: { spec: { containers: [{ name: "master", image: "m" }] } },
      volumeClaimTemplate: { spec: { resources: { requests: { storage: "1Gi" } } } },
      durability: "Async",
      barrier: { waitFor: "Bucket" },
      restoreInPlace: "Allow",
      ...spec,
    },
  }) as MetaMasterCluster;
}
