import type { Bucket } from "../../src/bucket/bucket.ts";
import { CLUSTER_KEY } from "../../src/log/format/entry.ts";
import { decodeCluster, encodeCluster } from "../../src/log/cluster-identity.ts";
import { overriding } from "../bugs/patching.ts";

const foreignUid = "f0".repeat(16);

/** The bucket as seen by a member of another cluster: `cluster.json` has that cluster's uid. */
export function withForeignIdentity(bucket: Bucket): Bucket {
  return overriding(bucket, {
    get: async (key, call) => {
      const bytes = await bucket.get(key, call);
      if (key !== CLUSTER_KEY || bytes === undefined) return bytes;
      try {
        return encodeCluster({ ...decodeCluster(bytes, bucket.url), uid: foreignUid });
      } catch {
        return bytes;
      }
    },
  });
}
