import type { V1Pod } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { testMember } from "../../testing/test-members.ts";
import { conditions, member, message, status } from "../../testing/test-status.ts";

const unreachable =
  "slot 76 is not durable yet: Could not create log/76 in s3://bucket/meta: no answer within 5000 ms.";
const diskFull = "Could not write to /data/meta/000012.sst: no space is left on the device.";

test("the first crash of a new cluster's sidecar names the cause, such as a missing bucket", () => {
  const log = "error: 404 NoSuchBucket\n  code: BucketNotFound (docs/reference/errors.md)\n";
  const container = { name: "metamaster", image: "", imageID: "", ready: false, restartCount: 0 };
  const state = { terminated: { exitCode: 1, reason: "Error", message: log } };
  const pod: V1Pod = {
    metadata: { name: "meta-0" },
    status: { podIP: "10.0.0.1", initContainerStatuses: [{ ...container, state }] },
  };
  const members = [testMember(0, "Unknown", { pod })];
  expect(status(members).phase).toBe("BucketFailing");
  expect(message("BucketReachable", members)).toContain("404 NoSuchBucket");
  expect(conditions(members)["Degraded"]).toBe("True Consequence");
});

test("a missing Secret is named with its namespace", () => {
  const lastError = "The file AWS_ACCESS_KEY_ID in /etc/metamaster-credentials is missing.";
  const bucket = { url: "s3://bucket/meta", credentials: { secretRef: { name: "meta-buckt" } } };
  expect(
    message("BucketReachable", [member(0, "Syncing", { lastError })], { spec: { bucket } }),
  ).toBe(
    `meta-0: ${lastError} Secret meta-buckt doesn't exist in namespace default, or lacks this key.`,
  );
});

test("an outage that only the standbys have noticed is described as such", () => {
  const standbys = [1, 2].map((each) => member(each, "Standby", { bucketError: unreachable }));
  expect(message("BucketReachable", [member(0, "Primary"), ...standbys])).toBe(
    `meta-1: ${unreachable} meta-1 and meta-2 can't reach the bucket. The primary meta-0 reports no error yet, because it has uploaded nothing since.`,
  );
});

test("if only the primary can't reach the bucket, the message names its node and how to fail over", () => {
  const pod: V1Pod = { spec: { nodeName: "n-1", containers: [] } };
  const text = message("BucketReachable", [
    member(0, "Primary", { bucketError: unreachable }, { pod }),
    member(1, "Standby"),
    member(2, "Standby", { lastError: diskFull }),
  ]);
  expect(text).toContain(
    `meta-0: ${unreachable} meta-1 can reach it, so check the network of node n-1.`,
  );
  expect(text).toContain("kubectl delete pod meta-0");
});

test("credentials that would not survive a restart make the cluster degraded", () => {
  const warning = "The store rejects the new credentials.";
  const members = [member(0, "Primary", { warning })];
  expect(conditions(members)["Degraded"]).toBe("True MemberFailing");
});

test.each([
  ["403 AccessDenied", true],
  ["no answer for slot 403", false],
])("the error %s points to the credentials: %s", (cause, isDenied) => {
  const bucket = { url: "s3://bucket/meta", credentials: { secretRef: { name: "keys" } } };
  const members = [member(0, "Primary", { bucketError: `Could not read log/403: ${cause}` })];
  const text = message("BucketReachable", members, { spec: { bucket } });
  expect(text?.includes("Check the credentials in Secret keys")).toBe(isDenied);
});
