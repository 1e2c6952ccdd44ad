import { setImmediate as nextTurn } from "node:timers/promises";
import { afterEach, expect, test } from "@jest/globals";
import { codeOf, MetaMasterError } from "../../base/errors.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { WrappedBucket } from "../../bucket/wrapped-bucket.ts";
import { partsOf } from "../../log/format/mutable-file-set.ts";
import { encodeSnapshot } from "../../log/format/snapshot.ts";
import { backupKey } from "../../replica/restore/backup-id.ts";
import { FaultyBucket } from "../../log/testing/log-harness.ts";
import { deadline, differences } from "../../replica/testing/replica-world.ts";
import { verificationSpan } from "./backup-objects.ts";
import { withRun, type Run } from "./backup-runs.ts";
import { BackupWorld, DAY_MS, HOUR_MS, MINUTE_MS } from "./testing/backup-world.ts";

let backups: BackupWorld;

afterEach(() => backups.world.close());

const latest = async () => await (await backups.store()).load("latest", deadline());
const storedBytes = (): number =>
  backups.target.entries().reduce((sum, [, { length }]) => sum + length, 0);

/** Faster than a restore of every backup. */
async function expectLatestIntact(): Promise<void> {
  expect((await backups.verify()).problems).toEqual([]);
  const restored = await backups.restore(await latest());
  expect(differences(restored, await backups.world.files())).toEqual([]);
}

/** The backups in a store that refuses what exceeds the quota. */
function withQuota(bytesMax: number): Bucket {
  return new WrappedBucket(backups.target, async ({ operation, bytes }, call, work) => {
    if (operation.startsWith("put") && storedBytes() + bytes > bytesMax) {
      throw new MetaMasterError("BucketFull", "The quota is used up.");
    }
    return await work(call);
  });
}

/** Moves the clock in steps, so that timers and requests take turns. */
async function pass(seconds: number, each: () => void = () => undefined): Promise<void> {
  for (let second = 0; second < seconds; second++) {
    each();
    backups.clock.advance(1000);
    await nextTurn();
  }
}

/** A plain run that lasts until `end` is called. */
async function startRun(clock = backups.clock) {
  const started = Promise.withResolvers<Run>();
  const ended = Promise.withResolvers<void>();
  const deps = {
    bucket: backups.target,
    clock,
    logger: backups.logger,
    random: backups.world.random,
  };
  const result = withRun(deps, "plain", deadline(), (run) => {
    started.resolve(run);
    return ended.promise;
  }).catch((error: unknown) => error);
  return { run: await started.promise, end: ended.resolve, result };
}

test.each([1, 1000])(
  "a run each minute costs what has changed, however many came before (bases after %i slots)",
  async (baseAfterSlots) => {
    backups = await BackupWorld.open({ baseAfterSlots });
    await backups.database.put(100, 1000);
    await backups.primary.barrier();
    await backups.create({ partBytes: 1 << 20 });
    for (let minute = 1; minute < 20; minute++) {
      backups.clock.advance(MINUTE_MS);
      await backups.database.put(1, 100);
      await (minute % 5 === 0 ? backups.primary.checkpoint() : backups.primary.barrier());
      const target = new FaultyBucket(backups.target);
      const { uploadedBytes } = await backups.create({ target, partBytes: 1 << 20 });
      expect(uploadedBytes).toBeLessThan(10_000);
      // Every few runs join short parts.
      expect(target.calls.filter((call) => !call.startsWith("get tables/")).length).toBeLessThan(
        22,
      );
      expect(target.calls.filter((call) => call === "list tables/")).toHaveLength(1);
    }
    const files = [...(await latest()).files.values()];
    expect(Math.max(...files.map((file) => partsOf(file).length))).toBeLessThan(12);
    await expectLatestIntact();
  },
);

test("a run doesn't read the WAL that the newest backup has", async () => {
  backups = await BackupWorld.open({ baseAfterSlots: 1000 });
  for (let entry = 0; entry < 20; entry++) {
    await backups.database.put(1);
    await backups.primary.barrier();
  }
  await backups.primary.checkpoint();
  await backups.create();
  await backups.database.put(1);
  await backups.primary.barrier();
  const source = new FaultyBucket(backups.world.bucket);
  await backups.create({ source });
  expect(source.calls.filter((call) => call.startsWith("get log/")).length).toBeLessThan(12);
  await backups.expectIntact();
});

test("a damaged part of a WAL is repaired when it is joined with others", async () => {
  backups = await BackupWorld.open();
  const repaired: string[] = [];
  let damaged: string | undefined;
  for (let round = 0; round < 12; round++) {
    const before = backups.keys("tables/");
    await backups.database.put(1, 100);
    await backups.primary.barrier();
    repaired.push(...(await backups.create({ partBytes: 1 << 20 })).repaired);
    if (round === 3) {
      backups.rot((damaged = backups.keys("tables/").find((key) => !before.includes(key))!));
    }
  }
  expect(repaired).toEqual([damaged]);
  await expectLatestIntact();
});

test("the run after a killed first backup uploads no table again", async () => {
  backups = await BackupWorld.open();
  await backups.write();
  const killed = new FaultyBucket(backups.target);
  killed.fate = () => (killed.calls.includes("list tables/") ? "failed" : "right");
  await expect(backups.create({ target: killed })).rejects.toThrow();
  backups.clock.advance(DAY_MS);
  const { reusedBytes } = await backups.create();
  const tables = [...(await latest()).files.values()].filter((file) => file.kind === "table");
  expect(tables.length).toBeGreaterThan(1);
  expect(reusedBytes).toBe(tables.reduce((sum, { size }) => sum + size, 0));
  await backups.expectIntact();
});

test("a run lasts for as long as it makes progress, and others don't pile up behind it", async () => {
  backups = await BackupWorld.open();
  const { run, end, result } = await startRun();
  const refused = backups.create().catch((error: unknown) => error);
  while (backups.clock.sleeping < 4) await nextTurn();
  await pass(1000, run.onProgress);
  expect(await refused).toMatchObject({ code: "BackupRunning" });
  await backups.create({ name: "waits-for-none" });
  await run.checkMarker(deadline());
  const next = backups.create();
  await pass(20, run.onProgress);
  end();
  expect(await result).toBeUndefined();
  await pass(3);
  await next;
  expect(backups.keys("runs/")).toEqual([]);
});

test("a run that hangs delays no backup after 30 s, and ends after 5 minutes", async () => {
  backups = await BackupWorld.open();
  const { result } = await startRun();
  await pass(30);
  await backups.create();
  await pass(270);
  expect(await result).toMatchObject({ code: "BackupTooSlow" });
  expect(backups.keys("runs/")).toEqual([]);
});

test("a killed run blocks no machine whose clock is behind", async () => {
  backups = await BackupWorld.open();
  backups.clock.advance(HOUR_MS);
  const killed = await startRun(new ManualClock());
  const clock = new ManualClock();
  const created = backups.create({ clock });
  while (clock.monotonicMs() < MINUTE_MS / 2) {
    await nextTurn();
    if (clock.sleeping > 0) clock.advance(2000);
  }
  expect((await created).id).toMatch(/^1-/);
  killed.end();
});

/** It moves only with its own `advance`. */
function clockAhead(ms: number): ManualClock {
  const clock = new ManualClock();
  clock.advance(backups.clock.monotonicMs() + ms);
  return clock;
}

test("a machine whose clock is ahead waits for a live run, and doesn't end it", async () => {
  backups = await BackupWorld.open();
  await backups.create();
  const { run, end } = await startRun();
  const clock = clockAhead(2 * HOUR_MS);
  await backups.create({ clock, name: "x" });
  await run.checkMarker(deadline());
  let outcome: unknown;
  const settle = (result: unknown): void => void (outcome = result);
  void backups.create({ clock }).then(settle, settle);
  const isWaiting = (): boolean => outcome === undefined;
  while (isWaiting()) {
    await nextTurn();
    if (clock.sleeping === 0) continue;
    await pass(2, run.onProgress);
    clock.advance(2000);
  }
  expect(outcome).toMatchObject({ code: "BackupRunning" });
  end();
});

test("backups expire although the next run begins as soon as one ends", async () => {
  const ids = await openWithBackups(2 * DAY_MS);
  const target = new WrappedBucket(backups.target, async ({ operation, key }, call, work) => {
    const result = await work(call);
    if (operation === "delete" && key.startsWith("runs/")) {
      backups.target.poke(`runs/plain-${"0".repeat(32)}`, Buffer.from("\n"));
    }
    return result;
  });
  expect((await backups.create({ target })).expired).toContain(ids[0]);
  await backups.expectIntact();
});

test("a run warns if other runs have prevented expiry for more than a day", async () => {
  backups = await BackupWorld.open();
  await backups.create();
  for (const isOverdue of [false, true]) {
    backups.clock.advance(DAY_MS);
    backups.target.poke(`runs/special-${"0".repeat(32)}`, Buffer.from("\n"));
    await backups.create();
    expect(backups.logger.has("warn", "has expired since")).toBe(isOverdue);
  }
});

test("an expiry deletes no table that a run has resumed after the newest backup was deleted", async () => {
  backups = await BackupWorld.open();
  await backups.create();
  await backups.write({ replace: true });
  const { id } = await backups.create();
  backups.clock.advance(HOUR_MS);
  const target = new FaultyBucket(backups.target);
  let resumed: Promise<unknown> | undefined;
  target.gate = async (call, key) => {
    // The expiry has found no other run, and hasn't read the backups yet.
    if (call === "list" && key === "names/") {
      await backups.delete(id);
    }
    // It has read them, and has chosen the tables of the deleted one.
    else if (target.calls.includes("list names/") && call !== "get") {
      await (resumed ??= backups.create({ verify: true }));
    }
  };
  await backups.create({ target });
  await expectLatestIntact();
});

test.each([
  ["is deleted", (id: string) => backups.delete(id)],
  ["is lost", () => backups.target.delete(backups.keys("snapshots/").at(-1)!, {})],
])(
  "a late DELETE request of a cleanup harms no backup after the newest one %s",
  async (_, remove) => {
    backups = await BackupWorld.open();
    await backups.create();
    await backups.write({ replace: true });
    const before = backups.keys("tables/");
    const { id } = await backups.create();
    // A cleanup may delete these objects as soon as a later backup doesn't need them.
    const doomed = backups.keys("tables/").filter((key) => !before.includes(key));
    await remove(id);

    await backups.create();
    for (const key of doomed) await backups.target.delete(key, {});
    await expectLatestIntact();
  },
);

test("a run reads no more objects because an earlier one had a clock that was ahead", async () => {
  backups = await BackupWorld.open();
  await backups.create({ clock: clockAhead(2 * HOUR_MS) });
  const target = new FaultyBucket(backups.target);
  await backups.create({ target });
  const tables = [...(await latest()).files.values()].filter((file) => file.kind === "table");
  expect(tables.filter(({ key }) => target.calls.includes(`get ${key}`))).toEqual([]);
});

test("after a long pause, several runs share the check of a large backup", async () => {
  backups = await BackupWorld.open();
  const nowMs = backups.clock.wallMs();
  const hours: number[] = [];
  for (let checkedMs = nowMs - 700 * DAY_MS; checkedMs < nowMs;) {
    const { afterMs, untilMs } = verificationSpan(checkedMs, nowMs, 1e12);
    hours.push((untilMs - afterMs) / HOUR_MS);
    checkedMs = untilMs;
  }
  expect(hours).toEqual([25, 25, 25, 25, 25, 25, 18]);
});

test("a lost newest backup is reported, and the next run replaces it", async () => {
  backups = await BackupWorld.open();
  const first = await backups.create();
  await backups.write();
  const { id } = await backups.create();
  await backups.target.delete(backups.keys("snapshots/").at(-1)!, {});
  const error = expect.stringContaining(`The newest backup, ${id}, is lost`);
  const store = await backups.store();
  await expect(latest()).rejects.toMatchObject({ code: "BackupDamaged", message: error });
  expect(await store.newest(deadline())).toMatchObject({ id, error });
  expect(await store.summaries(deadline())).toMatchObject([{ id: first.id }, { id, error }]);
  expect((await backups.verify()).problems).toMatchObject([{ message: error }]);
  await store.load(first.id, deadline());
  await backups.write();
  await backups.create();
  expect(backups.logger.has("warn", `${id} in memory://backups is lost`)).toBe(true);
  await backups.expectIntact();
});

/** Backups that share no table, and new data. `isDated`: their slots are as far apart, too. */
async function openWithBackups(apartMs: number, isDated = false): Promise<string[]> {
  backups = await BackupWorld.open();
  const ids: string[] = [];
  for (let round = 0; round < 4; round++) {
    // So that no backup expires yet.
    const hour = new Date(Math.floor(backups.clock.wallMs() / HOUR_MS) * HOUR_MS);
    backups.target.poke("expired", Buffer.from(hour.toISOString()));
    const { id, slot } = await backups.create();
    ids.push(id);
    if (isDated) {
      const dated = { ...(await latest()), wallTimeMs: backups.clock.wallMs() };
      const bytes = await encodeSnapshot(dated, backups.world.compression);
      backups.target.poke(backupKey({ timeline: 1, slot }), bytes);
    }
    await backups.write({ replace: true });
    backups.clock.advance(apartMs);
  }
  return ids;
}

test("a run in a full store deletes expired backups, and then succeeds", async () => {
  const ids = await openWithBackups(2 * DAY_MS);
  const start = await backups.copyOfTarget();
  // The store is full at the marker, at an object, or later.
  for (const room of [-100, 1, 2000]) {
    backups.target = start;
    backups.target = await backups.copyOfTarget();
    const { expired } = await backups.create({ target: withQuota(storedBytes() + room) });
    expect(expired.slice(0, 2)).toEqual(ids.slice(0, 2));
    expect(backups.logger.has("warn", "is full")).toBe(true);
    await backups.expectIntact();
  }
});

test.each([MINUTE_MS, HOUR_MS])(
  "a run in a full store keeps recent backups that are %d ms apart, and fails",
  async (apartMs) => {
    const ids = await openWithBackups(apartMs, true);
    for (const room of [-100, 1, 2000]) {
      const run = backups.create({ target: withQuota(storedBytes() + room) });
      await expect(run).rejects.toMatchObject({ code: "BucketFull" });
      expect(await backups.ids()).toEqual(ids);
    }
    await backups.expectIntact();
  },
);

test.each([
  ["after its first backup", Infinity],
  ["in a full store, before its first backup", 0],
])("a copy with a shorter `keep` deletes no backup of the original %s", async (_when, quota) => {
  const ids = await openWithBackups(40 * DAY_MS, true);
  const copy = await backups.recover("cafe");
  const run = copy.create({ target: withQuota(quota) });
  const outcome = await run.then(({ expired }) => expired, codeOf);
  await copy.world.close();
  expect(outcome).toEqual(quota === 0 ? "BucketFull" : []);
  expect((await backups.ids()).slice(0, ids.length)).toEqual(ids);
  await backups.expectIntact();
});

test("a store that stays full keeps the newest backup, the names and what `keep` keeps", async () => {
  const ids = await openWithBackups(DAY_MS);
  await backups.create({ slot: Number(ids[0]!.slice(2)), name: "x" });
  const run = backups.create({ target: withQuota(0), keep: { daily: 1, weekly: 0, monthly: 0 } });
  await expect(run).rejects.toMatchObject({ code: "BucketFull" });
  expect(await backups.ids()).toEqual([ids[0], ids[3]]);
  await backups.expectIntact();
});

test("a full store keeps its recent backups while one can't be read, and the error names it", async () => {
  const ids = await openWithBackups(MINUTE_MS);
  backups.rot(backups.keys("snapshots/")[0]!);
  await expect(backups.create({ target: withQuota(0) })).rejects.toMatchObject({
    code: "BucketFull",
    hint: expect.stringContaining(`metamaster backup delete ${ids[0]}`),
  });
  expect(await backups.ids()).toEqual(ids);
});

test("a killed run doesn't keep a store full, although no write shows the store's time", async () => {
  await openWithBackups(2 * DAY_MS);
  backups.target.poke(`runs/plain-${"0".repeat(32)}`, Buffer.from("\n"));
  backups.clock.advance(6 * MINUTE_MS);
  await backups.create({ target: withQuota(storedBytes()) });
  expect(backups.keys("runs/")).toEqual([]);
});

test("a run in a full store deletes the uploads of failed runs that no backup will need", async () => {
  backups = await BackupWorld.open();
  await backups.create();
  const before = backups.keys("tables/");
  await backups.write({ replace: true });
  const target = new FaultyBucket(backups.target);
  target.fate = (call, key) =>
    call.startsWith("put") && key.startsWith("snap") ? "failed" : "right";
  await expect(backups.create({ target })).rejects.toThrow();
  for (const tables of [1, 0]) {
    await expect(backups.create({ target: withQuota(0) })).rejects.toThrow("quota");
    expect(backups.keys("tables/")).toHaveLength(before.length + tables);
    await backups.write({ replace: true });
  }
});

test("a cluster that is refused deletes nothing in a full store", async () => {
  await openWithBackups(MINUTE_MS);
  const recovered = await backups.recover("cafe");
  await recovered.create();
  await recovered.world.close();
  const before = backups.keys();
  const run = backups.create({ target: withQuota(0) });
  await expect(run).rejects.toMatchObject({ code: "BackupTimelineRefused" });
  expect(backups.keys()).toEqual(before);
});

test("a deletion frees a full store, but no object while a run is in progress", async () => {
  const ids = await openWithBackups(MINUTE_MS);
  const before = backups.keys("tables/");
  const full = withQuota(0);
  const { end, result } = await startRun();
  expect((await backups.delete(ids[0]!, full)).freedBytes).toBeUndefined();
  expect(backups.keys("tables/")).toEqual(before);
  end();
  await result;
  for (const id of [ids[1]!, ids[3]!]) await backups.delete(id, full);
  expect(backups.keys("tables/").length).toBeLessThan(before.length);
  await expect(backups.delete(ids[2]!, full)).rejects.toMatchObject({ code: "BackupInUse" });
  expect(await backups.ids()).toEqual([ids[2]]);
  await backups.expectIntact();
});
