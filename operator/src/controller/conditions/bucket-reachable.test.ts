import type { V1Pod } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { BUCKET_EXIT_CODE } from "../../../../api/src/problems.ts";
import { problemFrom } from "../../../../sidecar/src/base/testing/test-problems.ts";
import { testMember } from "../../testing/test-members.ts";
import {
  badCredentials,
  bucketTimeout,
  cantApply,
  cantCollect,
  cantShip,
  cantWatchPod,
  having,
  notDurable,
  standbyWithoutBucket,
  withBacklog,
} from "../../testing/test-reports.ts";
import { conditions, member, message, status } from "../../testing/test-status.ts";

test("the first crash of a new cluster's sidecar names the cause, such as a missing bucket", () => {
  const log = "error: 404 NoSuchBucket\n  code: BucketNotFound (docs/reference/errors.md)\n";
  const container = { name: "metamaster", image: "", imageID: "", ready: false, restartCount: 0 };
  const state = { terminated: { exitCode: BUCKET_EXIT_CODE, reason: "Error", message: log } };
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
  const text =
    "Can't connect to the bucket, retrying: The file AWS_ACCESS_KEY_ID in /etc/metamaster-credentials is missing.";
  const report = having(problemFrom("Sync", "BucketAccessDenied", text));
  const bucket = { url: "s3://bucket/meta", credentials: { secretRef: { name: "meta-buckt" } } };
  expect(message("BucketReachable", [member(0, "Syncing", report)], { spec: { bucket } })).toBe(
    `meta-0: ${text} Check that Secret meta-buckt exists in namespace default, and has valid credentials.`,
  );
});

test("an outage that only the standbys have noticed is described as such", () => {
  const standbys = [1, 2].map((each) => member(each, "Standby", standbyWithoutBucket));
  expect(message("BucketReachable", [member(0, "Primary"), ...standbys])).toBe(
    `meta-1: ${bucketTimeout.message} meta-1 and meta-2 can't reach the bucket. The primary meta-0 reports no error yet, because it has uploaded nothing since.`,
  );
});

const failingFor = (seconds: number) => ({ nowMs: Date.parse(notDurable.since) + seconds * 1000 });

test.each([
  ["before the primary's error", 4, 3],
  ["long ago", 20, 60],
  ["never", undefined, 60],
])(
  "a standby that has read the log %s is no reason to fail over",
  (_, logReadSecondsAgo, seconds) => {
    const standby = member(1, "Standby", { logReadSecondsAgo });
    const members = [member(0, "Primary", having(notDurable)), standby];
    expect(message("BucketReachable", members, failingFor(seconds))).toBe(
      `meta-0: ${notDurable.message}`,
    );
  },
);

test("if only the primary can't reach the bucket, the message names its node and how to fail over", () => {
  const pod: V1Pod = { spec: { nodeName: "n-1", containers: [] } };
  const text = message(
    "BucketReachable",
    [
      member(0, "Primary", having(notDurable), { pod }),
      member(1, "Standby", { logReadSecondsAgo: 1 }),
      member(2, "Standby", { ...having(cantApply), logReadSecondsAgo: 1 }),
    ],
    failingFor(2),
  );
  expect(text).toContain(
    `meta-0: ${notDurable.message} meta-1 can reach the bucket, so check the network of node n-1.`,
  );
  expect(text).toMatch(/kubectl delete pod meta-0 --grace-period=1$/);
});

test.each([badCredentials, cantCollect, cantWatchPod])(
  "a warning of the source $source makes the cluster degraded, and nothing else",
  (warning) => {
    const members = [member(0, "Primary", having(warning)), member(1, "Standby")];
    expect(conditions(members)).toMatchObject({
      Ready: "True AsExpected",
      Replicating: "True AsExpected",
      BucketReachable: "True AsExpected",
      Degraded: "True MemberFailing",
    });
    expect(message("Degraded", members)).toBe(`meta-0: ${warning.message}`);
  },
);

test("an outage of the bucket hides only the warnings that it may cause", () => {
  expect(conditions([member(0, "Primary", having(notDurable, cantCollect))])["Degraded"]).toBe(
    "True Consequence",
  );
  const members = [member(0, "Primary", having(notDurable, badCredentials, cantCollect))];
  expect(message("Degraded", members)).toBe(`meta-0: ${badCredentials.message}`);
});

test.each([
  ["BucketAccessDenied", "no", true],
  ["BucketCredentialsExpired", "no", true],
  ["BucketTimeout", "no answer for slot 403", false],
  ["BucketUnavailable", "403 AccessDenied, says a proxy", false],
] as const)("the error %s (%s) points to the credentials: %s", (code, cause, isDenied) => {
  const bucket = { url: "s3://bucket/meta", credentials: { secretRef: { name: "keys" } } };
  const report = having(problemFrom("Bucket", code, `Could not read log/403: ${cause}`));
  const text = message("BucketReachable", [member(0, "Primary", report)], { spec: { bucket } });
  expect(text?.includes("Check that Secret keys exists")).toBe(isDenied);
});

const stuck = { ship: { durableLagSeconds: 600, successorLagSeconds: 6 } };

test.each([
  [
    "has room",
    withBacklog("meta-1"),
    "True AsExpected",
    /for 10 min\..* lasts for 30 min\. meta-0: Slot/,
  ],
  [
    "is uploaded",
    withBacklog("meta-1", { isUploading: true }),
    "True AsExpected",
    /is uploaded\.$/,
  ],
  [
    "is full",
    withBacklog("meta-1", { roomSeconds: 0 }),
    "False WritesNotDurable",
    /wait, .* reached/,
  ],
  [
    "takes no write",
    { ...withBacklog("meta-1"), ...stuck },
    "False WritesNotDurable",
    /New writes wait/,
  ],
  [
    "lies on a failing disk",
    { ...withBacklog("meta-1"), ...having(notDurable, cantShip) },
    "False WritesNotDurable",
    /for 10 min/,
  ],
])(
  "a backlog that %s is reported, and Ready says whether writes continue",
  (_, report, ready, text) => {
    const members = [member(0, "Primary", report), member(1, "Standby", standbyWithoutBucket)];
    expect(conditions(members)).toMatchObject({
      Ready: ready,
      BucketReachable: "False BucketFailing",
      Replicating: "False Consequence",
      AcknowledgedWritesDurable: "True AsExpected",
    });
    expect(message("BucketReachable", members)).toMatch(text);
    expect(status(members).phase).toBe("BucketFailing");
  },
);

test("nobody is advised to delete a primary that has a backlog", () => {
  const members = [
    member(0, "Primary", withBacklog("meta-1")),
    member(1, "Standby", { logReadSecondsAgo: 1 }),
  ];
  const text = message("BucketReachable", members, failingFor(2));
  expect(text).toMatch(/The successor takes over without a loss/);
  expect(text).not.toMatch(/kubectl delete|not durable\./);
});
