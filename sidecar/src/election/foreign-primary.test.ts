import { expect, test } from "@jest/globals";
import type { EntryHeader, ReadEntry } from "../formats/entry.ts";
import type { LeaseRecord, StoredLease } from "../kube/lease-store.ts";
import { ForeignPrimary } from "./foreign-primary.ts";
import { released, renewed, takenBy, uniqueTime } from "./lease-record.ts";

const leaseMs = 1000;
const at = (leases: number): string => uniqueTime(leases * leaseMs, 1);
const stored = (record: LeaseRecord): StoredLease => ({ resourceVersion: "1", record, object: {} });

// The primary p took the Lease after one lease.
const ofPrimary = takenBy({ uid: "p", nonce: "p" }, leaseMs, at(1), undefined);
const taken = takenBy({ uid: "s", nonce: "s" }, leaseMs, at(9), stored(ofPrimary));

/** What a member reads in its Lease, one after the other. */
const leases = {
  "doesn't change": [ofPrimary, ofPrimary],
  "is taken by a standby": [ofPrimary, taken],
  "was taken by a standby before": [taken, renewed(taken, leaseMs, at(10))],
  "was given back by a standby before": [released(taken, at(10))],
  "is renewed by the primary": [ofPrimary, renewed(ofPrimary, leaseMs, at(2))],
  "is released by the primary": [ofPrimary, released(ofPrimary, at(2))],
};

function entry(inLeases: number, more: Partial<EntryHeader> = {}): ReadEntry {
  const writer = { member: "p", nonce: "p" };
  const header = { kind: "heartbeat", epoch: 1, writer, wallTimeMs: inLeases * leaseMs, ...more };
  return { header } as ReadEntry;
}

const withoutLease = entry(9, {
  settings: { election: "Lease", leaseMs, durability: "Async", leaseRenewedWallMs: leaseMs },
});
const byStandby = entry(11, { kind: "release", by: { member: "s", nonce: "s" } });

/** The last entries of the log, and whether they show a later renewal by the primary. */
const logs: [string, ReadEntry[], boolean][] = [
  ["ends at the renewal", [entry(1.5)], false],
  ["continues without the Lease", [withoutLease], false],
  ["continues with a Lease", [entry(10)], true],
  ["says that the Lease is back", [withoutLease, entry(10)], true],
  ["ends at the renewal, and is released by a standby", [entry(1.5), byStandby], false],
  ["is first read at a standby's release", [byStandby], false],
  ["continues, and is released by a standby", [entry(10), byStandby], true],
];

const cells = Object.entries(leases).flatMap(([lease, records]) =>
  logs.map(([log, entries, isLater]) => {
    const waits = isLater && !lease.endsWith("by the primary");
    return { lease, log, waits, records, entries };
  }),
);

test.each(cells)(
  "if the Lease $lease and the log $log, a member waits for a foreign primary: $waits",
  ({ records, entries, waits }) => {
    const foreign = new ForeignPrimary(leaseMs, "Lease");
    for (const record of records) foreign.leaseRead(stored(record), 0);
    for (const each of entries) foreign.observed(each, 0);
    expect(foreign.waitUntilMs > 0).toBe(waits);
  },
);
