import { cp, writeFile } from "node:fs/promises";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { BEGINNINGS } from "../testing/beginnings.ts";
import { codeOf } from "../../base/testing/error-code.ts";
import { CLUSTER_KEY, LOG_PREFIX, logKey, snapshotKey } from "../../log/format/entry.ts";
import type { ModelDatabase } from "../ship/testing/model-database.ts";
import { LocalReplica } from "./local-replica.ts";
import { deadline, rowCount, World, type Member } from "../testing/replica-world.ts";

// The bucket has lost entries of the log, and the primary has ended.
let world: World;
let primary: Member;
let database: ModelDatabase;
beforeEach(async () => {
  world = await World.open();
  ({ member: primary, database } = await world.primary());
});
afterEach(() => world.close());

/** Loses all entries from `slot` on. */
async function loseFrom(slot: number): Promise<void> {
  for (const [key] of world.bucket.entries()) {
    if (key.startsWith(LOG_PREFIX) && key >= logKey(slot)) await world.bucket.delete(key, {});
  }
}

async function newestSnapshot(): Promise<number> {
  return (await world.snapshots.list(deadline())).at(-1) ?? -1;
}

test("a former primary whose own claim is lost still continues its epoch", async () => {
  const { claims } = primary.shipper!.fileSet;
  await world.bucket.delete(logKey(claims[0]!), {});
  await primary.restart();
  expect(await primary.reconcile()).toMatchObject({ state: "Ahead" });
});

test("a copy of the primary's directory ships again what the log has lost", async () => {
  const { slot } = primary.writer!.position;
  await database.put(7);
  await primary.shipper!.finish(deadline());
  await loseFrom(slot + 1);
  for (const newer of await world.snapshots.list(deadline())) {
    if (newer > slot) await world.bucket.delete(snapshotKey(newer), {});
  }
  await cp(primary.directory, `${primary.directory}.copy`, { recursive: true });
  const copy = world.member("a", { directory: `${primary.directory}.copy` });
  expect(await copy.reconcile()).toMatchObject({ state: "Ahead" });
});

test.each([
  ["", 0],
  [" and the entry after it", 1],
])("a former primary follows its successor, whose claim%s is lost", async (_, more) => {
  await primary.die();
  const next = world.member("b");
  await next.lead();
  const claim = next.writer!.position.slot;
  await next.checkpoint();
  // So that entries remain behind the lost ones.
  for (const number of [100, 101]) {
    await writeFile(`${next.directory}/db/OPTIONS-000${number}`, "options");
    await next.checkpoint();
  }
  for (let slot = claim; slot <= claim + more; slot++) await world.bucket.delete(logKey(slot), {});
  await next.checkpoint();
  expect(await primary.reconcile()).toMatchObject({ state: "Following", how: "Rewound" });
});

test("a member claims behind the newest snapshot only, even if the log ends before it", async () => {
  const early = world.member("b");
  await early.follow();
  const { seen } = early.follower!;
  expect(await early.localReplica.findEnd(seen, deadline())).toBe("in");
  await database.put(5);
  await primary.checkpoint();
  const late = world.member("c");
  await late.follow();
  await primary.die();
  expect(late.follower!.seen.slot).toBe(await newestSnapshot());
  await loseFrom(seen.slot + 1);

  expect(await early.localReplica.findEnd(seen, deadline())).toBe("trimmed");
  // Its disk lacks the lost entries, and the snapshot can't be restored without them.
  expect(await codeOf(early.reconcile())).toBe("LogGap");
  expect(await late.localReplica.findEnd(late.follower!.seen, deadline())).toBe("in");
  await primary.restart();
  const found = await primary.reconcile();
  expect(found).toMatchObject({ state: "Ahead", fileSet: { position: late.follower!.seen } });
  expect(rowCount(await primary.disk())).toBe(35n);
});

test("a claim in a hole is refused although the snapshot behind it is stored at the same moment", async () => {
  const standby = world.member("b");
  await standby.follow();
  const { seen } = standby.follower!;
  await database.put(5);
  await primary.barrier();
  await database.put(5);
  await primary.checkpoint();
  await world.bucket.delete(logKey(seen.slot + 1), {});
  const snapshots = world.snapshotsOf(world.bucket);
  const { deps } = standby;
  const replica = new LocalReplica(
    { ...deps, snapshots: { list: async () => [], read: (...given) => snapshots.read(...given) } },
    { beginning: BEGINNINGS.New, farSlots: Infinity },
  );
  expect(await replica.findEnd(seen, deadline())).toBe("trimmed");
});

test("a restarted primary ships lost entries again, and its standbys compare their disks", async () => {
  const standby = world.member("b");
  await standby.follow();
  await database.put(5);
  await primary.barrier();
  const before = await newestSnapshot();
  await standby.follow();
  const { seen } = standby.follower!;
  await primary.restart();
  await loseFrom(before + 1);
  await primary.lead();
  await primary.checkpoint();
  expect(primary.writer!.position.slot).toBeGreaterThanOrEqual(seen.slot);
  const reconciled = await standby.reconcile();
  expect(reconciled).toMatchObject({ state: "Following", how: "Rewound" });
  expect(reconciled).not.toHaveProperty("quarantine");
  expect(rowCount(await standby.disk())).toBe(35n);
});

test("a member behind whose position the log ends may not claim", async () => {
  await database.put(5);
  await primary.barrier();
  const standby = world.member("b");
  await standby.follow();
  const { seen } = standby.follower!;
  await primary.die();
  expect(seen.slot).toBeGreaterThan(await newestSnapshot());
  await loseFrom(seen.slot);
  expect(await codeOf(standby.localReplica.findEnd(seen, deadline()))).toBe("HistoryMismatch");
});

test.each([
  ["a snapshot", [0]],
  ["a snapshot and an entry", [0, 1]],
])("a deleted cluster is reported although %s was put late", async (_, late) => {
  const standby = world.member("b");
  await standby.follow();
  await database.put(5);
  await primary.barrier();
  await database.put(5);
  await primary.checkpoint();
  await primary.die();
  const slot = await newestSnapshot();
  const kept = late.map((index) => [snapshotKey(slot), logKey(slot)][index]);
  for (const [key] of world.bucket.entries()) {
    if (!kept.includes(key)) await world.bucket.delete(key, {});
  }
  await standby.localReplica.findEnd(standby.follower!.seen, deadline()).catch(() => undefined);
  await expect(standby.reconcile()).rejects.toMatchObject({
    code: "ClusterDeleted",
    details: { hasLog: false },
  });
});

test("a member behind a hole says that the log is still there if only cluster.json is gone", async () => {
  const standby = world.member("b");
  await standby.follow();
  for (let entries = 0; entries < 2; entries++) {
    await database.put(5);
    await primary.barrier();
  }
  await world.bucket.delete(logKey(standby.follower!.seen.slot + 1), {});
  await world.bucket.delete(CLUSTER_KEY, {});
  await expect(
    standby.localReplica.findEnd(standby.follower!.seen, deadline()),
  ).rejects.toMatchObject({
    code: "ClusterDeleted",
    details: { hasLog: true },
  });
});
