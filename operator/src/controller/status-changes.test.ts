import { expect, test } from "@jest/globals";
import type { Status } from "../../../crds/src/index.ts";
import { latestUndo } from "../members/last-undo.ts";
import { testMember } from "../testing/test-members.ts";
import { statusChangeOf, eventsOf } from "./status-changes.ts";

const status: Status = {
  replicas: 1,
  durable: { slot: 9 },
  members: [{ name: "meta-0", role: "Primary", slot: 9 }],
};

test("the progress of the log is not a significant change", () => {
  expect(statusChangeOf(status, structuredClone(status))).toBe("Nothing");
  const members = [{ name: "meta-0", role: "Primary" as const, slot: 12 }];
  expect(statusChangeOf(status, { ...status, durable: { slot: 12 }, members })).toBe("Slots");
  expect(statusChangeOf(status, { ...status, members: [] })).toBe("Significant");
  expect(statusChangeOf(undefined, status)).toBe("Significant");
});

const degraded = (reason: string, message: string): Status => ({
  conditions: [{ type: "Degraded", status: "True", reason, message, lastTransitionTime: "" }],
});

const bucket = (reachable: "True" | "False", reason: string, message: string): Status => ({
  conditions: [
    { type: "BucketReachable", status: reachable, reason, message, lastTransitionTime: "" },
  ],
});

const blocked = (message: string, error: string): Status => ({
  conditions: [
    {
      type: "Progressing",
      status: "True",
      reason: "ChangeBlocked",
      message,
      lastTransitionTime: "",
    },
  ],
  members: [{ name: "meta-1", role: "Syncing", slot: 9, message: error }],
});

test.each<[string, Status | undefined, Status, string[]]>([
  ["a blocked change", {}, blocked("a", "x"), ["Warning ChangeBlocked a"]],
  ["another obstacle", blocked("a", "x"), blocked("b", "x"), ["Warning ChangeBlocked b"]],
  [
    "an obstacle that quotes the changing error of a member",
    blocked("x", "x"),
    blocked("y", "y"),
    [],
  ],
  [
    "a bucket that rejects the credentials",
    bucket("True", "AsExpected", ""),
    bucket("False", "BucketFailing", "403 in slot 1"),
    ["Warning BucketFailing 403 in slot 1"],
  ],
  [
    "the same outage with another message",
    bucket("False", "BucketFailing", "403 in slot 1"),
    bucket("False", "BucketFailing", "403 in slot 2"),
    [],
  ],
  [
    "the end of an outage",
    bucket("False", "BucketFailing", "no answer"),
    bucket("True", "AsExpected", "meta-0 can read and write the bucket."),
    ["Normal BucketReachable The bucket is reachable again. meta-0 can read and write the bucket."],
  ],
  ["a new warning", undefined, degraded("SpecNotApplied", "a"), ["Warning SpecNotApplied a"]],
  ["the same warning", degraded("SpecNotApplied", "a"), degraded("SpecNotApplied", "a"), []],
  [
    "the same reason with another message",
    degraded("SpecNotApplied", "a"),
    degraded("SpecNotApplied", "b"),
    ["Warning SpecNotApplied b"],
  ],
  ["a problem that is over", degraded("SpecNotApplied", "a"), degraded("AsExpected", ""), []],
  ["an error of a member, which may change all the time", {}, degraded("MemberFailing", "a"), []],
])("the events for %s", (_what, before, after, expected) => {
  const events = eventsOf(before, after);
  expect(events.map(({ type, reason, message }) => `${type} ${reason} ${message}`)).toEqual(
    expected,
  );
});

const failover = {
  to: "meta-1",
  cause: "LeaseExpired",
  epoch: 5,
  time: "2026-01-01T00:00:00.000Z",
  milliseconds: {},
};

test.each<[string, Status | undefined, Status, string[]]>([
  [
    "the first primary",
    undefined,
    { primary: "meta-0", epoch: 1 },
    ["Normal meta-0 is primary in epoch 1."],
  ],
  ["the same primary", { primary: "meta-0", epoch: 4 }, { primary: "meta-0", epoch: 4 }, []],
  ["no primary", { primary: "meta-0", epoch: 4 }, {}, []],
  [
    "the same primary after the operator couldn't reach it",
    { lastFailover: { ...failover, epoch: 4 } },
    { primary: "meta-0", epoch: 4 },
    [],
  ],
  [
    "a failover",
    { primary: "meta-0", epoch: 4 },
    { primary: "meta-1", epoch: 5, lastFailover: { ...failover, from: "meta-0" } },
    [
      "Warning meta-1 took over from meta-0 as primary in epoch 5, because the lease of the previous primary expired.",
    ],
  ],
])("the event PrimaryChanged for %s", (_what, before, after, expected) => {
  expect(eventsOf(before, after).map(({ type, message }) => `${type} ${message}`)).toEqual(
    expected,
  );
});

test("one event gives the downtime, when the Service leads to the new primary", () => {
  const healthy = { stop: 400, open: 2000 };
  const served = { ...healthy, service: 30_000 };
  const [first, ...rest] = [healthy, healthy, served, { ...served, firstWrite: 9000 }].map(
    (milliseconds): Status => ({ lastFailover: { ...failover, milliseconds } }),
  );
  const events = rest.map((after, index) => eventsOf(rest[index - 1] ?? first, after));
  const message = "The Service leads to meta-1. The change of the primary took 32.4 s.";
  expect(events).toEqual([[], [{ type: "Normal", reason: "PrimaryServing", message }], []]);
});

test("each undo causes one event, whichever members report it", () => {
  const first = { time: "2026-05-04T02:00:00.000Z", fromSlot: 1301, to: "slot 717" };
  // After a recovery from a backup, the slots begin again.
  const second = { time: "2026-05-05T02:00:00.000Z", fromSlot: 8, to: "the backup old" };
  const report = { role: "Standby", reason: "", epoch: 1, since: "" } as const;
  let before: Status = {};
  const events = [[first], [], [first, first], [second, first], [first], [second]].map((undos) => {
    const members = undos.map((lastUndo, index) =>
      testMember(index, "Standby", { report: { ...report, lastUndo } }),
    );
    const after = { lastUndo: latestUndo(members, before) };
    const messages = eventsOf(before, after).map(({ message }) => message);
    before = after;
    return messages;
  });
  expect(events).toEqual([
    [expect.stringContaining("from slot 1301 to slot 717")],
    [],
    [],
    [expect.stringContaining("from slot 8 to the backup old")],
    [],
    [],
  ]);
});
