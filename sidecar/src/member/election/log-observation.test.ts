import { describe, expect, test } from "@jest/globals";
import type { EntryKind, Operation, ReadEntry } from "../../log/format/entry.ts";
import {
  startObservation,
  candidacyByLog,
  pollDelay,
  observeEnd,
  observeEntry,
  type LogObservation,
} from "./log-observation.ts";

const leaseMs = 15_000;
const settings = { member: "me", leaseMs, jitter: 0, idlePollMs: 1000 };

function entry(
  kind: EntryKind,
  member = "primary",
  handover?: { to: string; untilMs: number },
): ReadEntry {
  const operations: Operation[] = handover === undefined ? [] : [{ type: "handover", ...handover }];
  return {
    header: {
      version: 1,
      cluster: "c",
      slot: 7,
      epoch: 3,
      kind,
      previous: "",
      writer: { member, nonce: "n" },
      wallTimeMs: 0,
      more: false,
      sequences: [],
    },
    operations,
    position: { slot: 7, chain: "x" },
    size: 1,
  };
}

type Step =
  /** An entry was read at this time. */
  | readonly [atMs: number, "reads", EntryKind, { to?: string; untilMs?: number; by?: string }?]
  /** A poll that was sent at this time found nothing. */
  | readonly [atMs: number, "end"];

interface Case {
  readonly name: string;
  readonly start?: { slot?: number; last?: ReadEntry; ownEpoch?: boolean };
  readonly steps: readonly Step[];
  readonly nowMs: number;
  readonly may: string | undefined;
}

function observationOf({ start = {}, steps }: Pick<Case, "start" | "steps">): LogObservation {
  let observation = startObservation(
    { slot: start.slot ?? 7, last: start.last, ownEpoch: start.ownEpoch ?? false, atMs: 0 },
    settings.member,
  );
  for (const [atMs, what, kind, more] of steps) {
    if (what === "end") {
      observation = observeEnd(observation, atMs);
    } else if (kind !== undefined) {
      const { to, untilMs = 0, by } = more ?? {};
      const handover = to === undefined ? undefined : { to, untilMs };
      observation = observeEntry(observation, entry(kind, by, handover), atMs, settings.member);
    }
  }
  return observation;
}

const cases: readonly Case[] = [
  { name: "no poll yet", steps: [], nowMs: 100_000, may: undefined },
  { name: "the observation has just started", steps: [[10, "end"]], nowMs: 20, may: undefined },
  {
    name: "no new entry for less than a lease",
    steps: [
      [1, "end"],
      [14_999, "end"],
    ],
    nowMs: 14_999,
    may: undefined,
  },
  {
    name: "no new entry for a lease",
    steps: [
      [1, "end"],
      [15_000, "end"],
    ],
    nowMs: 15_010,
    may: "LeaseExpired",
  },
  {
    name: "frozen, without a poll afterwards",
    steps: [[1, "end"]],
    nowMs: 3_600_000,
    may: undefined,
  },
  {
    name: "frozen, and a poll afterwards finds no new entry",
    steps: [
      [1, "end"],
      [3_600_000, "end"],
    ],
    nowMs: 3_600_010,
    may: "LeaseExpired",
  },
  {
    name: "frozen, and a poll afterwards finds an entry",
    steps: [
      [1, "end"],
      [3_600_000, "reads", "heartbeat"],
    ],
    nowMs: 3_600_010,
    may: undefined,
  },
  {
    name: "a poll that was sent early and answered late",
    steps: [
      [1, "end"],
      [14_000, "end"],
    ],
    nowMs: 30_000,
    may: undefined,
  },
  {
    name: "a new entry restarts the wait",
    steps: [
      [1, "end"],
      [14_000, "reads", "wal"],
      [15_000, "end"],
      [28_999, "end"],
    ],
    nowMs: 29_000,
    may: undefined,
  },
  {
    name: "a lease after the last entry",
    steps: [
      [14_000, "reads", "wal"],
      [15_000, "end"],
      [29_000, "end"],
    ],
    nowMs: 29_000,
    may: "LeaseExpired",
  },
  {
    name: "an entry without a poll after it",
    steps: [
      [1, "end"],
      [15_000, "end"],
      [15_001, "reads", "wal"],
    ],
    nowMs: 40_000,
    may: undefined,
  },
  {
    name: "an announced handover",
    steps: [
      [1, "reads", "handover", { to: "", untilMs: 5000 }],
      [100, "end"],
    ],
    nowMs: 100,
    may: undefined,
  },
  {
    name: "a release to any member",
    steps: [
      [1, "reads", "release", { to: "", untilMs: 5000 }],
      [5, "end"],
    ],
    nowMs: 6,
    may: "Released",
  },
  {
    name: "a release to this member",
    steps: [
      [1, "reads", "release", { to: "me", untilMs: 5000 }],
      [5, "end"],
    ],
    nowMs: 6,
    may: "Released",
  },
  {
    name: "a release without a poll after it",
    steps: [[1, "reads", "release", { to: "me", untilMs: 5000 }]],
    nowMs: 6,
    may: undefined,
  },
  {
    name: "a release to another member, before its time is over",
    steps: [
      [1, "reads", "release", { to: "other", untilMs: 5000 }],
      [4999, "end"],
    ],
    nowMs: 4999,
    may: undefined,
  },
  {
    name: "a release to another member that did not claim in time",
    steps: [
      [1, "reads", "release", { to: "other", untilMs: 5000 }],
      [5002, "end"],
    ],
    nowMs: 5002,
    may: "Released",
  },
  {
    name: "this member's own release: others go first",
    steps: [
      [1, "reads", "release", { to: "", untilMs: 5000, by: "me" }],
      [1000, "end"],
    ],
    nowMs: 1000,
    may: undefined,
  },
  {
    name: "this member's own release, and no other claimed in time",
    steps: [
      [1, "reads", "release", { to: "", untilMs: 5000, by: "me" }],
      [5002, "end"],
    ],
    nowMs: 5002,
    may: "Released",
  },
  {
    name: "a claim after a release",
    steps: [
      [1, "reads", "release", { to: "", untilMs: 5000 }],
      [5, "reads", "claim"],
      [6, "end"],
    ],
    nowMs: 7,
    may: undefined,
  },
  {
    name: "a release from before the observation",
    start: { last: entry("release", "primary", { to: "", untilMs: 5000 }) },
    steps: [[1, "end"]],
    nowMs: 2,
    may: "Released",
  },
  { name: "no history", start: { slot: -1 }, steps: [[1, "end"]], nowMs: 2, may: "EmptyHistory" },
  {
    name: "no history, before the first poll",
    start: { slot: -1 },
    steps: [],
    nowMs: 60_000,
    may: undefined,
  },
  {
    name: "a history that another member has just started",
    start: { slot: -1 },
    steps: [
      [1, "reads", "claim"],
      [2, "end"],
    ],
    nowMs: 3,
    may: undefined,
  },
  {
    name: "an epoch of an earlier run of this member",
    start: { ownEpoch: true },
    steps: [[1, "end"]],
    nowMs: 2,
    may: "OwnEpoch",
  },
  {
    name: "an epoch of an earlier run, and a late entry of it",
    start: { ownEpoch: true },
    steps: [
      [1, "reads", "heartbeat", { by: "me" }],
      [2, "end"],
    ],
    nowMs: 3,
    may: "OwnEpoch",
  },
  {
    name: "an epoch of an earlier run, then a claim",
    start: { ownEpoch: true },
    steps: [
      [1, "reads", "claim"],
      [2, "end"],
    ],
    nowMs: 3,
    may: undefined,
  },
  {
    name: "an epoch of an earlier run, released to another member",
    start: { ownEpoch: true, last: entry("release", "me", { to: "other", untilMs: 5000 }) },
    steps: [[1, "end"]],
    nowMs: 2,
    may: undefined,
  },
  {
    name: "an epoch of an earlier run, released to any member",
    start: { ownEpoch: true, last: entry("release", "me", { to: "", untilMs: 5000 }) },
    steps: [[1, "end"]],
    nowMs: 2,
    may: "OwnEpoch",
  },
];

test.each(cases)("may claim? $name: $may", ({ may, nowMs, ...given }) => {
  expect(candidacyByLog(observationOf(given), settings, nowMs)?.reason).toBe(may);
});

test("the parts add up to the time since the last entry", () => {
  const observation = observationOf({
    steps: [
      [1000, "reads", "wal"],
      [1300, "end"],
      [16_000, "end"],
    ],
  });
  expect(candidacyByLog(observation, settings, 16_020)).toEqual({
    reason: "LeaseExpired",
    detectMs: 300,
    leaseMs: 14_720,
  });
});

test("jitter adds at most a thirtieth of a lease", () => {
  const observation = observationOf({
    steps: [
      [0, "reads", "wal"],
      [1, "end"],
      [15_500, "end"],
    ],
  });
  expect(candidacyByLog(observation, { ...settings, jitter: 0.99 }, 15_500)?.reason).toBe(
    "LeaseExpired",
  );
  const early = observationOf({
    steps: [
      [0, "reads", "wal"],
      [1, "end"],
      [15_200, "end"],
    ],
  });
  expect(candidacyByLog(early, { ...settings, jitter: 0.5 }, 15_200)).toBeUndefined();
});

function delay(steps: readonly Step[], nowMs: number): number {
  return pollDelay(observationOf({ steps }), settings, nowMs);
}

describe("the poll delay", () => {
  test("is the configured one while the log is idle", () => {
    expect(delay([[1, "end"]], 2000)).toBe(1000);
    expect(pollDelay(observationOf({ steps: [] }), { ...settings, idlePollMs: 400 }, 2000)).toBe(
      400,
    );
  });

  test("is shorter right after an entry", () => {
    expect(delay([[100, "reads", "wal"]], 200)).toBe(250);
    expect(
      pollDelay(
        observationOf({ steps: [[100, "reads", "wal"]] }),
        { ...settings, leaseMs: 3000 },
        200,
      ),
    ).toBe(100);
  });

  test("is the usual one after a heartbeat, because no entry follows soon", () => {
    expect(delay([[2000, "reads", "heartbeat"]], 2100)).toBe(1000);
  });

  test("ends exactly with the lease", () => {
    expect(delay([[1, "end"]], 14_700)).toBe(300);
  });

  test("is short from the announcement of a handover until the next claim", () => {
    const announced: Step = [100, "reads", "handover", { to: "", untilMs: 5000 }];
    expect(delay([announced], 200)).toBe(50);
    expect(delay([announced, [300, "reads", "wal"]], 400)).toBe(50);
    expect(delay([announced, [300, "reads", "wal"]], 5200)).toBe(1000);
    expect(delay([announced, [300, "reads", "claim"]], 400)).toBe(250);
  });
});
