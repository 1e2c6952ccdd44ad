import { expect, test } from "@jest/globals";
import type { Condition } from "../../../crds/src/index.ts";
import { phaseOf } from "./phase.ts";

const healthy = "Ready=True/AllMembersReady AcknowledgedWritesDurable=False/Async";

function conditions(text: string): Condition[] {
  return text.split(" ").map((word) => {
    const [, type = "", status = "", reason = ""] = /^(\w+)=(\w+)\/(\w+)$/.exec(word) ?? [];
    return { type, status: status as "True", reason, message: "", lastTransitionTime: "" };
  });
}

test.each([
  [healthy, "Healthy"],
  [`${healthy} Degraded=True/RecentFailover`, "RecentFailover"],
  [`${healthy} Progressing=True/Updating Degraded=True/RecentFailover`, "Updating"],
  [
    `${healthy} Replicating=False/WritesNotDurable BucketReachable=False/BucketUnreachable Degraded=True/MemberFailing`,
    "BucketUnreachable",
  ],
  [`${healthy} Replicating=False/StandbyLagging Progressing=True/Updating`, "StandbyLagging"],
  ["Ready=True/AllMembersReady AcknowledgedWritesDurable=False/NeverSyncs", "WritesUnprotected"],
  ["Ready=True/AllMembersReady AcknowledgedWritesDurable=Unknown/MasterStarting", "Healthy"],
  ["Ready=False/NoPrimary PrimaryElected=False/LedElsewhere", "LedElsewhere"],
  ["Ready=False/ScaledToZero Replicating=False/NoPrimary", "ScaledToZero"],
  ["Ready=False/NoPrimary Progressing=True/Deleting", "Deleting"],
])("the phase for %s is %s", (text, expected) => {
  expect(phaseOf(conditions(text), { phase: "Healthy", epoch: 1 }, 0)).toBe(expected);
});

test("missing members are normal until all have been ready once, but errors are not", () => {
  const missing = conditions("Ready=True/MembersMissing Replicating=False/NoStandby");
  const none = conditions("Ready=False/NoPrimary");
  const failing = [...none, ...conditions("Degraded=True/MemberFailing")];
  const [starting, running] = ["Starting", "Healthy"].map((phase) => ({ phase, epoch: 1 }));
  expect([undefined, starting, running].map((before) => phaseOf(missing, before, 0))).toEqual([
    "Starting",
    "Starting",
    "NoStandby",
  ]);
  expect([undefined, running].map((before) => phaseOf(none, before, 0))).toEqual([
    "Starting",
    "NoPrimary",
  ]);
  expect(phaseOf(failing, starting, 0)).toBe("MemberFailing");
});

test("a new cluster whose problem is solved is starting, because it never had a primary", () => {
  const none = conditions("Ready=False/NoPrimary");
  expect(phaseOf(none, { phase: "BucketUnreachable" }, 0)).toBe("Starting");
});
