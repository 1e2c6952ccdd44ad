import { expect, test } from "@jest/globals";
import { SystemRandom } from "../base/system/system-random.ts";
import { silent } from "../base/testing/silent-logger.ts";
import { ManualClock } from "../base/testing/test-clock.ts";
import type { EntryKind, ReadEntry } from "../formats/entry.ts";
import { header } from "../log/testing/log-harness.ts";
import { ForeignPrimary } from "./foreign-primary.ts";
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
  ["Lease", 3000, "heartbeat", 30_000, "ElectionDiffers"],
  ["Lease", 15_000, "heartbeat", 150_000, "ElectionDiffers"],
  ["Lease", 3000, "release", 6000, undefined],
])(
  "if the primary has %s and %i ms, a standby with Log and 3000 ms waits after a %s for %i ms",
  (type, leaseMs, kind, waitMs, code) => {
    for (const isFirst of [true, false]) {
      const clock = new ManualClock();
      const config = { member: "b", leaseMs: LEASE_MS, onBucketLoss: "Fence" } as const;
      const election = new LogElection(config, {
        clock,
        random: new SystemRandom(),
        logger: silent,
      });
      const [atMs, last] = [clock.monotonicMs(), lastEntry(kind, type, leaseMs, clock.wallMs())];
      election.startStandby({ slot: 0, last: isFirst ? last : undefined, ownEpoch: false, atMs });
      if (!isFirst) election.observed(last, atMs);
      expect(election.ineligibleReason).toEqual(code && expect.objectContaining({ code }));
      const mayClaim = (afterMs: number): boolean => {
        election.observedEnd(atMs + afterMs);
        return election.candidacy(atMs + afterMs) !== undefined;
      };
      expect([mayClaim(waitMs - 1), mayClaim(waitMs * 1.04)]).toEqual([false, true]);
    }
  },
);

test.each<[string, number, EntryKind, number, string | undefined]>([
  ["Log", 3000, "heartbeat", 30_000, "ElectionDiffers"],
  ["Log", 3000, "release", 6000, undefined],
  ["Lease", 15_000, "heartbeat", 150_000, "LedElsewhere"],
])(
  "if a primary elsewhere has %s and %i ms, a standby with Lease and 3000 ms waits after a %s for %i ms",
  (type, leaseMs, kind, waitMs, code) => {
    const foreign = new ForeignPrimary(LEASE_MS, "Lease");
    foreign.observed(lastEntry(kind, type, leaseMs, 0), 0);
    foreign.leaseRead(undefined, 1);
    expect([foreign.waitUntilMs, foreign.reason(1)?.code]).toEqual([waitMs, code]);
  },
);
