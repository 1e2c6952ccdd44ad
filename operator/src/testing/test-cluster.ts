import { resource, type MetaMasterCluster, type ObjectMeta } from "../../../crds/src/index.ts";

/** What the spec of a test has, unless that test chooses otherwise. It also allows an undo. */
export const WITHOUT_PROXY_AND_TAILS = {
  durability: "Async",
  barrier: { waitFor: "Bucket" },
  restoreInPlace: "Allow",
};

/** A valid cluster named `meta`, with other values in its spec and metadata. */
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
      ...WITHOUT_PROXY_AND_TAILS,
      ...spec,
    },
  }) as MetaMasterCluster;
}
