import { describe, expect, test } from "@jest/globals";
import type { LeaseRecord, StoredLease } from "./lease-store.ts";
import { holderText, parseHolder, released, renewed, uniqueTime, takenBy } from "./lease-record.ts";
import {
  observeLease,
  mayTakeLease,
  type LeaseObservation,
  type LogFacts,
} from "./lease-observation.ts";

const self = { uid: "uid-a", nonce: "a2" };
const settings = { self, leaseMs: 6000, jitter: 0, failedMs: -Infinity };

function storing(record: LeaseRecord): StoredLease {
  return { resourceVersion: "1", record, object: {} };
}

function lease(holder: string, version = "1", durationMs = 6000): StoredLease {
  const record = {
    holder,
    durationMs,
    acquireTime: "",
    renewTime: `r${version}`,
    transitions: 0,
    heldBy: [],
  };
  return { resourceVersion: version, record, object: {} };
}

/** Read at 1000; later reads, sent at these times, found it unchanged. */
function observed(stored: StoredLease | undefined, ...readsMs: number[]): LeaseObservation {
  let view = observeLease(undefined, stored, { sentMs: 990, readMs: 1000 });
  for (const sentMs of readsMs) view = observeLease(view, stored, { sentMs, readMs: sentMs + 10 });
  return view;
}

/** The log of the primary b1 was quiet for a lease, or it continues. */
const life: LogFacts = { last: "Alive", mayClaim: true, writer: "b1", polledMs: 1000 };
const busy: LogFacts = { ...life, mayClaim: false };
const nothing: LogFacts = { ...life, last: "NoHistory", writer: undefined };
const own: LogFacts = { ...nothing, last: "OwnEpoch" };
const freed: LogFacts = { ...life, last: "Release" };
const reserved: LogFacts = { ...freed, mayClaim: false };

const yes = (reason: string) => ({ may: true, reason });
const until = (dueMs: number) => ({ may: false, dueMs });
const unless = (check: string, dueMs: number) => ({ may: false, check, dueMs });

describe("may this member take the lease", () => {
  const other = lease("uid-b_b1");
  const cases: readonly [string, LeaseObservation, LogFacts, object][] = [
    ["no lease, no history", observed(undefined), nothing, yes("EmptyHistory")],
    [
      "no lease, no history, a moment too early",
      observed(undefined),
      { ...nothing, mayClaim: false },
      until(Infinity),
    ],
    ["no lease, and a primary that may be alive", observed(undefined, 6999), life, until(7000)],
    ["no lease for a whole lease", observed(undefined, 7000), life, yes("LeaseExpired")],
    [
      "no lease, and an earlier run of this pod wrote last",
      observed(undefined),
      own,
      yes("OwnEpoch"),
    ],
    ["no lease, released in the log", observed(undefined), freed, yes("Released")],
    ["released", observed(lease("")), freed, yes("Released")],
    ["released, but not in the log", observed(lease("", "1", 1000)), life, until(7000)],
    ["cleared while the log continues", observed(lease(""), 12_999), busy, until(13_000)],
    ["cleared, and not taken back", observed(lease(""), 13_000), busy, yes("LeaseExpired")],
    ["expired while the log continues", observed(other, 7000), busy, yes("LeaseExpired")],
    ["cleared by a person, just read", observed(lease("")), life, until(7000)],
    ["cleared by a person, for a lease", observed(lease(""), 7000), life, yes("LeaseExpired")],
    ["released, but reserved for another member", observed(lease("")), reserved, until(Infinity)],
    ["held, but reserved for another member", observed(other, 99_000), reserved, until(Infinity)],
    ["held, released in the log by its holder", observed(other), freed, yes("Released")],
    [
      "held by a run that had released before the Lease was read",
      observed(other),
      { ...freed, polledMs: 999 },
      until(Infinity),
    ],
    ["held by another run than the primary", observed(lease("uid-c_c1")), life, until(7000)],
    [
      "held by another than who released in the log",
      observed(lease("uid-c_c1")),
      freed,
      unless("Holder", 7000),
    ],
    ["held, just read", observed(other), life, unless("Holder", 7000)],
    ["held, unchanged for not quite a lease", observed(other, 6999), life, unless("Holder", 7000)],
    ["held, unchanged for a lease", observed(other, 7000), life, yes("LeaseExpired")],
    [
      "held with a longer promise",
      observed(lease("uid-b_b1", "1", 15_000), 15_999),
      life,
      unless("Holder", 16_000),
    ],
    [
      "held with a longer promise, kept",
      observed(lease("uid-b_b1", "1", 15_000), 16_000),
      life,
      yes("LeaseExpired"),
    ],
    [
      "held with an impossibly long promise",
      observed(lease("uid-b_b1", "1", 1e12), 599_999),
      life,
      unless("Holder", 601_000),
    ],
    [
      "held with an impossibly long promise, for the longest lease",
      observed(lease("uid-b_b1", "1", 1e12), 601_000),
      life,
      yes("LeaseExpired"),
    ],
    [
      "held with a shorter promise",
      observed(lease("uid-b_b1", "1", 1000), 6999),
      life,
      unless("Holder", 7000),
    ],
    ["held by another program", observed(lease("another-program")), life, until(7000)],
    [
      "held by another member, and an earlier run of this pod wrote last",
      observed(other),
      own,
      unless("Holder", 7000),
    ],
    ["held by another member, without a history", observed(other), nothing, unless("Holder", 7000)],
    [
      "held by an earlier run of this pod",
      observed(lease("uid-a_a1")),
      { ...busy, writer: "a1" },
      unless("OwnMaster", Infinity),
    ],
    [
      "held by an earlier run of this pod that was not the last primary",
      observed(lease("uid-a_a1")),
      life,
      until(7000),
    ],
    ["held by this run, which stepped down", observed(lease("uid-a_a2"), 6999), life, until(7000)],
    [
      "held by this very run, with a tail to ship",
      observed(lease("uid-a_a2")),
      own,
      yes("OwnEpoch"),
    ],
  ];

  test.each(cases)("%s", (_name, view, log, expected) => {
    expect(mayTakeLease(view, log, settings)).toEqual(expected);
  });

  test("the time of an outage counts only if the log was quiet too", () => {
    const afterOutage = { ...settings, failedMs: 50_000 };
    const view = observed(other, 51_000);
    expect(mayTakeLease(view, busy, afterOutage)).toEqual(unless("Holder", 56_000));
    expect(mayTakeLease(view, life, afterOutage)).toEqual(yes("LeaseExpired"));
  });

  test("jitter only extends the wait", () => {
    expect(mayTakeLease(observed(other, 7000), life, { ...settings, jitter: 1 }).may).toBe(false);
    expect(mayTakeLease(observed(other, 7201), life, { ...settings, jitter: 1 })).toEqual(
      yes("LeaseExpired"),
    );
  });
});

describe("an unchanged lease", () => {
  const first = observed(lease("b_1"), 2000);

  test.each([
    ["a renewal", lease("b_1", "2")],
    ["another holder", { ...lease("b_1"), record: lease("c_1").record }],
    [
      "only another version, after a person has labelled it",
      { ...lease("b_1"), resourceVersion: "9" },
    ],
    ["its deletion", undefined],
  ])("%s restarts the wait", (_name, stored) => {
    const view = observeLease(first, stored, { sentMs: 3000, readMs: 3010 });
    expect(view).toEqual({
      stored,
      readAtMs: 3010,
      firstUnchangedMs: undefined,
      lastUnchangedMs: undefined,
    });
  });

  test("the wait counts from the first read to the sending of the latest one", () => {
    const view = observeLease(first, lease("b_1"), { sentMs: 3000, readMs: 9000 });
    expect(view).toMatchObject({ readAtMs: 1000, firstUnchangedMs: 2000, lastUnchangedMs: 3000 });
  });
});

const at = (wallMs: number): string => uniqueTime(wallMs, 1);

describe("records", () => {
  test("holders", () => {
    expect(parseHolder(holderText(self))).toEqual(self);
    expect(parseHolder("with_underscores_n")).toEqual({ uid: "with_underscores", nonce: "n" });
    for (const text of ["", "_", "x", "_n", "u_"]) expect(parseHolder(text)).toBeUndefined();
  });

  test("the last holders are kept, each once with its last write, newest first", () => {
    const taken = takenBy(self, 6000, at(10), lease("uid-b_b1"));
    expect(renewed(taken, 6000, at(20)).heldBy[0]).toEqual({ nonce: "a2", wallMs: 20 });
    const again = released(taken, at(30));
    const other = takenBy({ uid: "uid-b", nonce: "b1" }, 6000, at(40), storing(again));
    expect(other.heldBy).toEqual([
      { nonce: "b1", wallMs: 40 },
      { nonce: "a2", wallMs: 30 },
    ]);
    expect(again.heldBy.map(({ nonce }) => nonce)).toEqual(["a2", "b1"]);
    let record = other;
    for (let i = 0; i < 100; i++) {
      record = takenBy({ uid: "u", nonce: `n${i}` }, 6000, "t", storing(record));
    }
    expect(record.heldBy).toHaveLength(32);
    expect(record.heldBy[0]?.nonce).toBe("n99");
  });

  test("the times of two writes never match, and each has microseconds", () => {
    const stamps = [1, 2, 3].map((writeNumber) => uniqueTime(0, writeNumber));
    expect(new Set(stamps).size).toBe(3);
    expect(stamps[0]).toBe("1970-01-01T00:00:00.000001Z");
  });

  test("only taking the lease counts as a transition", () => {
    const taken = takenBy(self, 6000, "t", lease("uid-b_b1"));
    expect(taken).toEqual({
      holder: "uid-a_a2",
      durationMs: 6000,
      acquireTime: "t",
      renewTime: "t",
      transitions: 1,
      heldBy: ["a2", "b1"].map((nonce) => ({ nonce, wallMs: 0 })),
    });
    expect(takenBy(self, 6000, "t", undefined)).toMatchObject({
      transitions: 0,
      heldBy: [{ nonce: "a2" }],
    });
    expect(renewed(taken, 9000, "u")).toEqual({ ...taken, durationMs: 9000, renewTime: "u" });
    expect(released(taken, "u")).toEqual({
      ...taken,
      holder: "",
      durationMs: 1000,
      renewTime: "u",
    });
  });
});
