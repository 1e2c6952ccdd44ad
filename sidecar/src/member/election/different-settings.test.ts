import { expect, test } from "@jest/globals";
import { SystemRandom } from "../../base/system/system-random.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import type { EntryKind, ReadEntry } from "../../log/format/entry.ts";
import { header } from "../../log/testing/log-harness.ts";
import { ForeignPrimary } from "./foreign-primary.ts";
import { takenBy, uniqueTime } from "./lease-record.ts";
import { LogElection } from "./log-election.ts";

const LEASE_MS = 3000;

function lastEntry(kind: EntryKind, election: string, leaseMs: number, nowMs: number): ReadEntry {
  const settings = { election, leaseMs, durability: "Async" };
  return {
    header: header({ kind, settings, wallTimeMs: nowMs }),
    operations: [],
    position: { slot: 0, chain: "" },
    size: 1,
  };
}

test.each<[string, number, EntryKind, number, string | undefined]>([
  ["Log", 3000, "heartbeat", 3000, undefined],
  ["Log", 1000, "heartbeat", 3000, undefined],
  ["Log", 15_000, "heartbeat", 15_000, undefined],
  ["Log", 15_000, "release", 0, undefined],
])(
  "if the primary has %s and %i ms, a standby with Log and 3000 ms waits after a %s for %i ms",
  (type, leaseMs, kind, waitMs, code) => {
    for (const isFirst of [true, false]) {
      const clock = new ManualClock();
      const config = { member: "b", leaseMs: LEASE_MS };
      const election = new LogElection(config, {
        clock,
        random: new SystemRandom(),
        logger: silent,
      });
      const atMs = clock.monotonicMs();
      const last = lastEntry(kind, type, leaseMs, clock.wallMs());
      election.startStandby({ slot: 0, last: isFirst ? last : undefined, ownEpoch: false, atMs });
      if (!isFirst) election.recordEntry(last, atMs);
      expect(election.ineligibleReason).toEqual(code && expect.objectContaining({ code }));
      const mayClaim = (afterMs: number): boolean => {
        election.recordEmptyPoll(atMs + afterMs);
        return election.candidacy(atMs + afterMs) !== undefined;
      };
      expect([mayClaim(waitMs - 1), mayClaim(waitMs * 1.04)]).toEqual([false, true]);
    }
  },
);

test.each<[EntryKind, boolean]>([
  ["heartbeat", false],
  ["heartbeat", true],
  ["release", false],
  ["release", true],
])("a standby with Log never claims after a %s with Lease (its disk: %s)", (kind, ownEpoch) => {
  const clock = new ManualClock();
  const config = { member: "b", leaseMs: LEASE_MS };
  const election = new LogElection(config, { clock, random: new SystemRandom(), logger: silent });
  const atMs = clock.monotonicMs();
  const last = lastEntry(kind, "Lease", LEASE_MS, clock.wallMs());
  election.startStandby({ slot: 0, last, ownEpoch, atMs });
  election.recordEmptyPoll(atMs + 1000 * LEASE_MS);
  expect(election.candidacy(atMs + 1000 * LEASE_MS)).toBeUndefined();
  expect(election.ineligibleReason).toMatchObject({ code: "ElectionDiffers" });
});

test("a standby with Log that can't read the last entry learns from the claim that the primary has a Lease", () => {
  const clock = new ManualClock();
  const config = { member: "b", leaseMs: LEASE_MS };
  const election = new LogElection(config, { clock, random: new SystemRandom(), logger: silent });
  const atMs = clock.monotonicMs();
  const claim = lastEntry("claim", "Lease", LEASE_MS, clock.wallMs());
  election.startStandby({ slot: 1, last: undefined, claim, ownEpoch: false, atMs });
  election.recordEmptyPoll(atMs + 1000 * LEASE_MS);
  expect(election.candidacy(atMs + 1000 * LEASE_MS)).toBeUndefined();
  expect(election.ineligibleReason).toMatchObject({ code: "ElectionDiffers" });
});

test("a standby that can't read the last entry waits for the longer lease that the claim gives", () => {
  const clock = new ManualClock();
  const config = { member: "b", leaseMs: LEASE_MS };
  const election = new LogElection(config, { clock, random: new SystemRandom(), logger: silent });
  const atMs = clock.monotonicMs();
  const claim = lastEntry("claim", "Log", 15_000, clock.wallMs());
  election.startStandby({ slot: 1, last: undefined, claim, ownEpoch: false, atMs });
  election.recordEmptyPoll(atMs + 14_999);
  expect(election.candidacy(atMs + 14_999)).toBeUndefined();
  election.recordEmptyPoll(atMs + 16_000);
  expect(election.candidacy(atMs + 16_000)).toBeDefined();
});

test.each<[string, number, number[], number]>([
  ["is as new as the last entry", 3000, [0], -Infinity],
  ["is older than the last entry", 3001, [0, 0], 30_000],
  ["was renewed before the primary lost the API server", 60_000, [0, 1000, 1000], -Infinity],
])("if the Lease names the primary and %s", (_, entryMs, renewals, waitMs) => {
  const foreign = new ForeignPrimary(LEASE_MS, "Lease");
  const entry = lastEntry("heartbeat", "Lease", LEASE_MS, entryMs);
  const holder = { uid: "pod", nonce: entry.header.writer.nonce };
  foreign.recordEntry(entry, 0);
  for (const wallMs of renewals) {
    const record = takenBy(holder, LEASE_MS, uniqueTime(wallMs, 1), undefined);
    foreign.recordLeaseRead({ record, resourceVersion: "1", object: {} }, 1);
  }
  expect(foreign.waitUntilMs).toBe(waitMs);
});

test.each<[string, number, EntryKind, number, string | undefined]>([
  ["Log", 3000, "heartbeat", 30_000, "ElectionDiffers"],
  ["Log", 3000, "release", 6000, undefined],
  ["Lease", 15_000, "heartbeat", 150_000, "LedElsewhere"],
])(
  "if a primary elsewhere has %s and %i ms, a standby with Lease and 3000 ms waits after a %s for %i ms",
  (type, leaseMs, kind, waitMs, code) => {
    const foreign = new ForeignPrimary(LEASE_MS, "Lease");
    foreign.recordEntry(lastEntry(kind, type, leaseMs, 0), 0);
    foreign.recordLeaseRead(undefined, 1);
    expect([foreign.waitUntilMs, foreign.reason(1)?.code]).toEqual([waitMs, code]);
  },
);
