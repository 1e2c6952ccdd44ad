import { expect, test } from "@jest/globals";
import type { EntryHeader, ReadEntry } from "../../log/format/entry.ts";
import type { LeaseRecord, StoredLease } from "./lease-store.ts";
import { ForeignPrimary } from "./foreign-primary.ts";
import { released, renewed, takenBy, uniqueTime } from "./lease-record.ts";

const leaseMs = 1000;
const at = (leases: number): string => uniqueTime(leases * leaseMs, 1);
const stored = (record: LeaseRecord): StoredLease => ({ resourceVersion: "1", record, object: {} });

// The primary p took the Lease after one lease.
const ofPrimary = takenBy({ uid: "p", nonce: "p" }, leaseMs, at(1), undefined);
const taken = takenBy({ uid: "s", nonce: "s" }, leaseMs, at(9), stored(ofPrimary));

/** What a member reads in its Lease, one after the other, and which run writes it last. */
const leases: [string, LeaseRecord[], string][] = [
  ["doesn't change", [ofPrimary, ofPrimary], ""],
  ["is taken by a standby", [ofPrimary, taken], "s"],
  ["was taken by a standby before", [taken, renewed(taken, leaseMs, at(10))], "s"],
  ["was given back by a standby before", [released(taken, at(10))], "s"],
  ["is renewed by the primary", [ofPrimary, renewed(ofPrimary, leaseMs, at(2))], "p"],
  ["is released by the primary", [ofPrimary, released(ofPrimary, at(2))], "p"],
];

function entry(inLeases: number, more: Partial<EntryHeader> = {}): ReadEntry {
  const writer = { member: "p", nonce: "p" };
  const header = { kind: "heartbeat", epoch: 1, writer, wallTimeMs: inLeases * leaseMs, ...more };
  return { header } as ReadEntry;
}

const withoutLease = entry(9, {
  settings: { election: "Lease", leaseMs, durability: "Async", leaseRenewedWallMs: leaseMs },
});
const releasedBy = (nonce: string): ReadEntry =>
  entry(10.5, { kind: "release", by: { member: "s", nonce } });

const rest = entry(10.5, { kind: "wal", by: { member: "s", nonce: "other" } });

/** The last entries of the log, and the runs of which one must have written the Lease since. */
const logs: [string, ReadEntry[], string[] | undefined][] = [
  ["ends at the renewal", [entry(1.5)], undefined],
  ["continues without the Lease", [withoutLease], undefined],
  ["continues with a Lease", [entry(10)], ["p"]],
  ["says that the Lease is back", [withoutLease, entry(10)], ["p"]],
  ["is first read at a standby's pieces", [rest], undefined],
  ["continues, and ends with a standby's pieces", [entry(10), rest], ["p"]],
  ["is released by that standby", [entry(1.5), releasedBy("s")], ["p", "s"]],
  ["is first read at that standby's release", [releasedBy("s")], ["p", "s"]],
  ["is first read at another standby's release", [releasedBy("other")], ["p"]],
];

const cells = leases.flatMap(([lease, records, run]) =>
  logs.map(([log, entries, runs]) => {
    return { lease, log, waits: runs?.includes(run) === false, records, entries };
  }),
);

test.each(cells)(
  "if the Lease $lease and the log $log, a member waits for a foreign primary: $waits",
  ({ records, entries, waits }) => {
    const foreign = new ForeignPrimary(leaseMs, "Lease");
    for (const record of records) foreign.recordLeaseRead(stored(record), 0);
    for (const each of entries) foreign.recordEntry(each, 0);
    expect(foreign.waitUntilMs > 0).toBe(waits);
  },
);

test("a primary that has its Lease back counts as foreign only after another read", () => {
  const foreign = new ForeignPrimary(leaseMs, "Lease");
  foreign.recordEntry(withoutLease, 0);
  foreign.recordLeaseRead(stored(ofPrimary), 1);
  foreign.recordEntry(entry(10), 2);
  expect(foreign.reason(3)).toBeUndefined();
  foreign.recordLeaseRead(stored(ofPrimary), 3);
  foreign.recordEntry(entry(11), 4);
  expect(foreign.reason(5)?.code).toBe("LedElsewhere");
});
