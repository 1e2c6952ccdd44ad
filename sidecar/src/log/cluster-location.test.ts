import { expect, test } from "@jest/globals";
import { codeOf } from "../base/testing/error-code.ts";
import { JumpingClock } from "../base/testing/test-clock.ts";
import { MemoryBucket } from "../bucket/testing/memory-bucket.ts";
import { openCluster } from "./cluster-identity.ts";
import type { ClusterLocation } from "./cluster-location.ts";
import { never, SmallRandom } from "./testing/log-harness.ts";

const FIRST = "s3://bucket/a/meta";

test.each<[ClusterLocation | undefined, ClusterLocation | undefined, string]>([
  [{ url: FIRST }, { url: FIRST }, "none"],
  [{ url: FIRST }, { url: "s3://bucket//a/met%61/" }, "none"],
  [{ url: "file:///mnt/my bucket/" }, { url: "file:///mnt/my%20bucket" }, "none"],
  [{ url: "s3://bucket" }, { url: "s3://bucket/" }, "none"],
  [{ url: FIRST }, { url: "s3://bucket/b/meta" }, "ClusterCopied"],
  [{ url: FIRST }, { url: "s3://bucket/a" }, "ClusterCopied"],
  [{ url: FIRST }, { url: "s3://replica/a/meta" }, "ClusterCopied"],
  [{ url: FIRST }, { url: "gs://bucket/a/meta" }, "ClusterCopied"],
  [{ url: FIRST }, { url: "file:///copy", originalUrl: `${FIRST}/` }, "none"],
  [{ url: FIRST }, { url: "file:///copy", originalUrl: "s3://other" }, "ClusterCopied"],
  [{ url: "s3://other", originalUrl: FIRST }, { url: FIRST }, "ClusterCopied"],
  [undefined, { url: FIRST }, "ClusterCopied"],
  [undefined, undefined, "none"],
])("a cluster created at %j and opened at %j gives the error %s", async (first, second, code) => {
  const deps = {
    bucket: new MemoryBucket(),
    clock: new JumpingClock(),
    random: new SmallRandom(1),
  };
  await openCluster(deps, { name: "test", uid: undefined, location: first }, never);
  expect(
    await codeOf(openCluster(deps, { name: "test", uid: undefined, location: second }, never)),
  ).toBe(code);
});
