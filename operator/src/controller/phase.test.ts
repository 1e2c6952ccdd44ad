import { expect, test } from "@jest/globals";
import type { Condition, Status } from "../../../crds/src/index.ts";
import { testCluster } from "../testing/test-cluster.ts";
import { phaseOf } from "./phase.ts";

const healthy = "Ready=True/AsExpected AcknowledgedWritesDurable=False/Disabled";

function conditions(text: string): Condition[] {
  return text.split(" ").map((word) => {
    const [, type = "", status = "", reason = ""] = /^(\w+)=(\w+)\/(\w+)$/.exec(word) ?? [];
    return { type, status: status as "True", reason, message: "", lastTransitionTime: "" };
  });
}

function phaseAfter(present: Condition[], before: Status | undefined): string {
  const cluster = { ...testCluster(), ...(before && { status: before }) };
  return phaseOf(present, { cluster, members: [], replicas: 3, nowMs: 0 });
}

test.each([
  [healthy, "Healthy"],
  ["Ready=Unknown/NotObserved Degraded=True/MemberUnreachable", "Unknown"],
  [`${healthy} Degraded=True/RecentFailover`, "RecentFailover"],
  [`${healthy} Progressing=True/Updating Degraded=True/RecentFailover`, "Updating"],
  [
    `${healthy} Replicating=False/Consequence BucketReachable=False/BucketFailing Degraded=True/MemberFailing`,
    "BucketFailing",
  ],
  [`${healthy} Replicating=False/StandbyLagging Progressing=True/Updating`, "StandbyNotReady"],
  ["Ready=True/AsExpected AcknowledgedWritesDurable=False/WritesUnprotected", "WritesUnprotected"],
  ["Ready=True/AsExpected AcknowledgedWritesDurable=Unknown/NotObserved", "Healthy"],
  ["Ready=False/LedElsewhere PrimaryElected=False/Consequence", "LedElsewhere"],
  ["Ready=False/ScaledToZero Replicating=False/Consequence", "ScaledToZero"],
  ["Ready=False/NoPrimary Progressing=True/Deleting", "Deleting"],
])("the phase for %s is %s", (text, expected) => {
  expect(phaseAfter(conditions(text), { phase: "Healthy", epoch: 1 })).toBe(expected);
});

test("missing members are normal until all have been ready once, but errors are not", () => {
  const missing = conditions("Ready=True/AsExpected Replicating=False/StandbyMissing");
  const none = conditions("Ready=False/NoPrimary");
  const failing = [...none, ...conditions("Degraded=True/MemberFailing")];
  const [starting, running] = ["Starting", "Healthy"].map((phase) => ({ phase, epoch: 1 }));
  expect([undefined, starting, running].map((before) => phaseAfter(missing, before))).toEqual([
    "Starting",
    "Starting",
    "StandbyNotReady",
  ]);
  expect([undefined, running].map((before) => phaseAfter(none, before))).toEqual([
    "Starting",
    "NoPrimary",
  ]);
  expect(phaseAfter(failing, starting)).toBe("MemberFailing");
});

test("a new cluster whose problem is solved is starting, because it never had a primary", () => {
  const none = conditions("Ready=False/NoPrimary");
  expect(phaseAfter(none, { phase: "BucketFailing" })).toBe("Starting");
});
