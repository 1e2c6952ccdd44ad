import { describe, expect, test } from "@jest/globals";
import type { EntryKind, ReadEntry } from "../../log/format/entry.ts";
import type { StoredLease } from "./lease-store.ts";
import { header } from "../../log/testing/log-harness.ts";
import {
  candidacyOf,
  pauseMs,
  startCandidate,
  step,
  waitUntilMs,
  wantsHandover,
  type CandidateEvent,
  type CandidateState,
  type CurrentFacts,
  type Step,
} from "./candidate-step.ts";
import type { StandbyStart } from "./election.ts";

// The Lease is read every 2000 ms, and `Wanted` counts for 7500 ms.
const config = { member: "b", self: { uid: "pod-b", nonce: "b" }, leaseMs: 15_000 };

/** An event at a time, and the facts that differ from the usual ones. */
type Timed = readonly [number, CandidateEvent, Partial<CurrentFacts>?];

function entryOf(kind: EntryKind, nonce = "a"): ReadEntry {
  const writer = { member: "a", nonce };
  return {
    header: header({ kind, writer }),
    operations: [],
    position: { slot: 0, chain: "" },
    size: 1,
  };
}

function leaseOf(holder: string): StoredLease {
  const durationMs = holder === "" ? 1000 : config.leaseMs;
  const record = { holder, durationMs, acquireTime: "", renewTime: "", transitions: 0, heldBy: [] };
  return { resourceVersion: holder, record, object: {} };
}

const ofA = leaseOf("pod-a_a");
const ofEarlierRun = leaseOf("pod-b_old");
const own = leaseOf("pod-b_b");
const free = leaseOf("");

const tick: CandidateEvent = { kind: "Tick" };
const stop: CandidateEvent = { kind: "Stop" };
const ended: CandidateEvent = { kind: "HolderEnded", check: "Holder" };
const polled = (atMs: number): Timed => [atMs, { kind: "EndOfLog", atMs }];
const wanted = (atMs: number): Timed => [atMs, { kind: "Wanted", atMs }];
const entry = (atMs: number, kind: EntryKind, nonce?: string): Timed => [
  atMs,
  { kind: "Entry", entry: entryOf(kind, nonce), atMs, jitter: 0 },
];

function read(
  sentMs: number,
  stored: StoredLease,
  more: { writtenMs?: number; afterConflict?: boolean } = {},
  facts: Partial<CurrentFacts> = {},
): Timed {
  const usual = { writtenMs: undefined, afterConflict: false };
  return [sentMs, { kind: "LeaseRead", stored, sentMs, ...usual, ...more }, facts];
}

/** A Lease that was taken at 15 000. */
function held(changes: Partial<NonNullable<CurrentFacts["held"]>> = {}): Partial<CurrentFacts> {
  return { held: { sinceMs: 15_010, dueMs: 17_000, untilMs: 25_000, lost: undefined, ...changes } };
}

const lost = held({ lost: new Error("taken") });
const watching = [polled(0), wanted(0), read(0, ofA)];
const taking = [...watching, read(2000, ofA), wanted(14_000), read(15_000, ofA)];
const holding: Timed[] = [...taking, [15_010, { kind: "Taken", stored: own, sentMs: 15_000 }]];

function nowOf(ms: number, facts: Partial<CurrentFacts> = {}): CurrentFacts {
  return { ms, foreignUntilMs: -Infinity, held: undefined, ...facts };
}

/** The last step. Each state is frozen, so that a change in place fails. */
function play(events: readonly Timed[], changes: Partial<StandbyStart> = {}): Step {
  const start = { slot: 0, last: entryOf("claim"), ownEpoch: false, atMs: 0, ...changes };
  let last: Step = { state: startCandidate(config, start, 0), actions: [] };
  for (const [ms, event, facts] of events) {
    last = step(Object.freeze<CandidateState>(last.state), event, nowOf(ms, facts));
  }
  return last;
}

function kindsOf({ actions, request }: Step): string {
  return [...actions, ...(request === undefined ? [] : [request])]
    .map(({ kind }) => kind)
    .join(" ");
}

describe("a candidate without the Lease", () => {
  test.each<[string, readonly Timed[], string]>([
    ["reads it at each tick", [[0, tick]], "Read"],
    [
      "pauses after a failure",
      [
        [0, { kind: "Failed" }],
        [999, tick],
      ],
      "",
    ],
    [
      "reads it again after the pause",
      [
        [0, { kind: "Failed" }],
        [1000, tick],
      ],
      "Read",
    ],
    ["wakes when the member begins to want it", [wanted(0)], "Wake"],
    ["does not wake while the member keeps wanting it", [...watching, wanted(100)], ""],
    ["wakes for a release", [entry(0, "release")], "Wake"],
    ["does not wake for other entries", [entry(0, "wal")], ""],
    ["leaves a renewed Lease alone", [...watching, read(2999, ofA)], ""],
    ["checks the holder once a renewal is overdue", [...watching, read(3000, ofA)], "Check"],
    ["takes it if the holder has ended", [...watching, [3000, ended]], "Take"],
    ["leaves it if the check outlasted the wish", [...watching, [7501, ended]], ""],
    [
      "checks its own earlier run at once",
      [entry(0, "wal", "old"), polled(0), wanted(0), read(0, ofEarlierRun)],
      "Check",
    ],
    [
      "does not take it before it expires",
      [...watching, wanted(14_000), read(14_999, ofA)],
      "Check",
    ],
    ["takes it when it has expired", taking, "Take"],
    [
      "does not take it if the member never wanted it",
      [polled(0), read(0, ofA), read(15_000, ofA)],
      "",
    ],
    ["does not take it if the member no longer wants it", [...watching, read(15_000, ofA)], ""],
    ["wakes if the member wants an expired one", [...taking, wanted(15_001)], "Wake"],
    [
      "does not take it before the end of the log",
      [read(0, ofA), wanted(14_000), read(15_000, ofA)],
      "",
    ],
    [
      "leaves it to a primary that was elected elsewhere",
      [...watching, wanted(14_000), read(15_000, ofA, {}, { foreignUntilMs: 15_001 })],
      "",
    ],
    [
      "takes it after the holder's release",
      [...watching, entry(10, "release"), polled(20), read(30, ofA)],
      "Take",
    ],
    [
      "polls the log again if the holder has written the Lease since its release",
      [polled(0), wanted(0), entry(10, "release"), polled(20), read(30, ofA)],
      "PollLog",
    ],
    ["polls the log before it takes a free one", [...watching, read(10, free)], "PollLog"],
    [
      "takes a free one after that poll",
      [...watching, read(10, free), entry(15, "release"), polled(20), read(30, free)],
      "Take",
    ],
    ["polls the log again when it has won", holding, "Keep PollLog"],
    ["reads it after a conflict", [...taking, [15_010, { kind: "Conflict" }]], "Read"],
    [
      "waits for a tick before it tries again",
      [...taking, read(15_020, ofA, { afterConflict: true })],
      "",
    ],
    ["does not keep a write that it has forgotten", [...taking, read(16_000, own)], ""],
    [
      "does not keep a write of an earlier candidate",
      [...watching, read(10, own, { writtenMs: 0 })],
      "",
    ],
    [
      "does not keep another holder's write with its timestamp",
      [...taking, read(16_000, leaseOf("pod-c_c"), { writtenMs: 15_000 })],
      "",
    ],
    ["has nothing to give back if it never tried", [...watching, [10, stop]], ""],
    [
      "gives back what an attempt without an answer may have won",
      [...taking, [15_010, stop]],
      "GiveBack",
    ],
  ])("%s", (_name, events, kinds) => {
    expect(kindsOf(play(events))).toBe(kinds);
  });

  test("replaces only the version that it has read", () => {
    expect(play(taking).request).toEqual({ kind: "Take", from: ofA });
  });

  test("counts a win without an answer from when its write was sent", () => {
    const { actions } = play([...taking, read(19_000, own, { writtenMs: 15_000 })]);
    expect(actions[0]).toEqual({
      kind: "Keep",
      stored: own,
      sentMs: 15_000,
      reason: "LeaseExpired",
    });
  });
});

describe("a candidate with the Lease", () => {
  test.each<[string, readonly Timed[], string]>([
    ["waits until a renewal is due", [[16_999, tick, held()]], ""],
    ["renews it", [[17_000, tick, held()]], "Renew"],
    ["lets it expire if the member makes no progress", [[24_000, tick, held()]], ""],
    ["renews it while the member polls the log", [polled(20_000), [24_000, tick, held()]], "Renew"],
    ["forgets it when it is lost", [[17_000, tick, lost]], "Forget Wake"],
    [
      "gives it back to a primary that was elected elsewhere",
      [[16_000, tick, { ...held(), foreignUntilMs: 99_000 }]],
      "GiveBack",
    ],
    ["keeps it after a late entry", [entry(16_000, "wal"), [17_000, tick, held()]], "Renew"],
    [
      "gives it back to a primary that continues for a lease",
      [entry(30_011, "heartbeat"), [30_020, tick, held()]],
      "GiveBack",
    ],
    ["gives it back when it stops", [[16_000, stop, held()]], "GiveBack"],
  ])("%s", (_name, events, kinds) => {
    expect(kindsOf(play([...holding, ...events]))).toBe(kinds);
  });

  test("keeps it at a stop if this disk may hold writes that the log lacks", () => {
    expect(kindsOf(play([...holding, [16_000, stop, held()]], { ownEpoch: true }))).toBe("");
  });

  test.each<[string, readonly Timed[], CurrentFacts, boolean]>([
    ["after a poll that was sent after the win", [polled(15_010)], nowOf(16_000, held()), true],
    ["after an older poll", [polled(15_009)], nowOf(16_000, held()), false],
    ["after a new entry", [polled(15_010), entry(15_020, "wal")], nowOf(16_000, held()), false],
    [
      "after a new entry and a poll",
      [entry(15_020, "wal"), polled(30_019)],
      nowOf(30_019, held({ untilMs: 40_000 })),
      false,
    ],
    [
      "a lease after a new entry",
      [entry(15_020, "wal"), polled(30_020)],
      nowOf(30_020, held({ untilMs: 40_000 })),
      true,
    ],
    ["after the renew deadline", [polled(15_010)], nowOf(25_000, held()), false],
    ["after the Lease is lost", [polled(15_010)], nowOf(16_000, lost), false],
    ["after the Lease is given back", [polled(15_010)], nowOf(16_000), false],
    [
      "while another Kubernetes cluster leads",
      [polled(15_010)],
      nowOf(16_000, { ...held(), foreignUntilMs: 99_000 }),
      false,
    ],
  ])("may claim or not %s", (_name, events, now, may) => {
    const won = { reason: "LeaseExpired", detectMs: 2000, leaseMs: 13_010 };
    expect(candidacyOf(play([...holding, ...events]).state, now)).toEqual(may ? won : undefined);
  });

  test.each([
    ["the last entry's", "a", true],
    ["another run's", "c", false],
  ])("waits for the log or not if %s master has ended", (_name, nonce, may) => {
    const taken: Timed = [3010, { kind: "Taken", stored: own, sentMs: 3000 }];
    const events = [...watching, [3000, ended] as const, taken, entry(3020, "wal", nonce)];
    const { state } = play([...events, polled(3030)]);
    expect(candidacyOf(state, nowOf(3040, held({ sinceMs: 3010 }))) !== undefined).toBe(may);
  });

  test("asks no run that has ended for a handover", () => {
    const { state } = play([...holding, entry(16_000, "heartbeat"), polled(16_010)]);
    const log = { ...state.log, isWithoutLease: true };
    const asks = (nonce: string): boolean =>
      wantsHandover({ ...state, log, ended: nonce }, nowOf(17_010, held()));
    expect([asks("a"), asks("c")]).toEqual([false, true]);
  });

  test("asks a primary that continues for a handover, and takes over after its release", () => {
    const continued = [...holding, entry(16_000, "heartbeat"), polled(16_010)];
    const { state } = play(continued);
    expect([17_009, 17_010].map((ms) => wantsHandover(state, nowOf(ms, held())))).toEqual([
      false,
      true,
    ]);
    const released = play([...continued, entry(18_000, "release"), polled(18_010)]).state;
    expect(wantsHandover(released, nowOf(18_020, held()))).toBe(false);
    expect(candidacyOf(released, nowOf(18_020, held()))?.reason).toBe("Released");
  });
});

test.each([
  ["an empty disk", {}, 15_000],
  ["a disk that may be a clone", { ownEpoch: true, mayBeClone: true }, 10_000],
  ["the same disk in the same boot", { ownEpoch: true }, 0],
])("the pod of a primary without its Lease waits for the log with %s", (_, disk, waitMs) => {
  const settings = { election: "Lease", leaseMs: 0, durability: "Async", leaseRenewedWallMs: 0 };
  const usual = entryOf("heartbeat", "old");
  const last = { ...usual, header: { ...usual.header, settings } };
  const taken: Timed[] = [
    ...watching,
    read(0, ofEarlierRun),
    [0, { kind: "HolderEnded", check: "OwnMaster" }],
    [0, { kind: "Taken", stored: own, sentMs: 0 }],
  ];
  const mayClaim = (ms: number): boolean => {
    const { state } = play([...taken, polled(ms)], { ...disk, last });
    return candidacyOf(state, nowOf(ms, held({ sinceMs: 0 }))) !== undefined;
  };
  expect([mayClaim(Math.max(0, waitMs - 1)), mayClaim(waitMs)]).toEqual([waitMs === 0, true]);
});

test.each<[string, readonly Timed[], CurrentFacts, number]>([
  ["after a retry period", watching, nowOf(0), 2000],
  ["when the Lease expires", watching, nowOf(14_500), 500],
  ["after the pause that follows a failure", [[0, { kind: "Failed" }]], nowOf(100), 900],
  ["when a renewal is due", holding, nowOf(16_700, held()), 300],
  ["soon while a renewal is overdue", holding, nowOf(17_000, held()), 500],
])("the next tick comes %s", (_name, events, now, ms) => {
  expect(pauseMs(play(events).state, now)).toBe(ms);
});

test.each([
  ["a standby", false, false, false, 150_000],
  ["the primary's disk in the same boot", true, false, false, -Infinity],
  ["the primary's disk after a reboot, or its clone", true, true, false, 105_000],
  ["its clone in another namespace", true, true, true, 150_000],
])("%s waits for a primary that our Lease doesn't show", (_, ownEpoch, mayBeClone, other, ms) => {
  const start = { slot: 0, last: entryOf("heartbeat"), ownEpoch, mayBeClone, atMs: 0 };
  const now = { ms: 0, foreignUntilMs: 150_000, isInOtherNamespace: other, held: undefined };
  expect(waitUntilMs(startCandidate(config, start, 0, undefined), now)).toBe(ms);
});
