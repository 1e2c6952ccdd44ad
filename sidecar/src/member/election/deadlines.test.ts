import { expect, test } from "@jest/globals";
import { deadlinesOf, type Deadlines, type Proofs } from "./deadlines.ts";

test.each<[string, Proofs, Deadlines]>([
  [
    "without a Lease the last entry counts",
    { leaseSentMs: undefined, logSentMs: 100 },
    { stopMs: 10_100, deadMs: 12_600, renewLeaseMs: Infinity, heartbeatMs: 5100 },
  ],
  [
    "an entry after the last renewal of the Lease extends the term",
    { leaseSentMs: 100, logSentMs: 9000 },
    { stopMs: 19_000, deadMs: 21_500, renewLeaseMs: 2100, heartbeatMs: 14_000 },
  ],
  [
    "with a Lease an old entry shortens nothing",
    { leaseSentMs: 50_000, logSentMs: 100 },
    { stopMs: 60_000, deadMs: 62_500, renewLeaseMs: 52_000, heartbeatMs: 55_000 },
  ],
  [
    "a grant shortens both deadlines, and changes no renewal",
    { leaseSentMs: 100, logSentMs: 100, grant: { sentMs: 1000, detectionMs: 1500 } },
    { stopMs: 2000, deadMs: 2250, renewLeaseMs: 2100, heartbeatMs: 5100 },
  ],
  [
    "a grant doesn't replace the lease",
    { leaseSentMs: 100, logSentMs: 100, grant: { sentMs: 12_000, detectionMs: 1500 } },
    { stopMs: 10_100, deadMs: 12_600, renewLeaseMs: 2100, heartbeatMs: 5100 },
  ],
  [
    "the lease may end the barriers, and the grant the master",
    { leaseSentMs: 100, logSentMs: 100, grant: { sentMs: 10_000, detectionMs: 1500 } },
    { stopMs: 10_100, deadMs: 11_250, renewLeaseMs: 2100, heartbeatMs: 5100 },
  ],
  [
    "a successor that has left shortens nothing",
    { leaseSentMs: 100, logSentMs: 100, grant: { sentMs: Infinity, detectionMs: 1500 } },
    { stopMs: 10_100, deadMs: 12_600, renewLeaseMs: 2100, heartbeatMs: 5100 },
  ],
])("%s", (_name, proofs, deadlines) => {
  expect(deadlinesOf(15_000, proofs)).toEqual(deadlines);
});

test.each([1000, 1001, 2000, 15_000, 600_000])(
  "with a lease of %i ms a renewal comes before the stop, and a sixth remains after the kill",
  (leaseMs) => {
    for (const leaseSentMs of [0, undefined]) {
      const deadlines = deadlinesOf(leaseMs, { leaseSentMs, logSentMs: 0 });
      const { renewLeaseMs, heartbeatMs, stopMs, deadMs } = deadlines;
      expect(Math.min(renewLeaseMs, heartbeatMs)).toBeLessThanOrEqual(leaseMs / 3);
      expect(stopMs).toBeLessThan(deadMs);
      expect(leaseMs - deadMs).toBeGreaterThanOrEqual(leaseMs / 6);
    }
  },
);
