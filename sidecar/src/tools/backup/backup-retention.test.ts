import { expect, test } from "@jest/globals";
import { silent } from "../../base/testing/silent-logger.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { snapshotKey } from "../../log/format/entry.ts";
import { EMPTY_IMAGE } from "../../log/format/image-state.ts";
import { encodeSnapshot } from "../../log/format/snapshot.ts";
import { compression, never } from "../../log/testing/log-harness.ts";
import { deleteBackup, expireBackups, type KeepConfig } from "./backup-retention.ts";
import { BackupStore } from "../../replica/restore/backup-store.ts";

const DAY_MS = 86_400_000;
const DIGEST = "a".repeat(64);
const NOTHING = { daily: 0, weekly: 0, monthly: 0 };

/** One backup for each time, in slots 0, 1, 2 and so on. Each has an object of its own. */
async function storeWith(times: readonly string[], storeClock = (ms: number): number => ms) {
  let nowMs = 0;
  const bucket = new MemoryBucket("memory://backups", () => storeClock(nowMs));
  for (const [slot, time] of times.entries()) {
    nowMs = Date.parse(`${time}Z`);
    const key = `tables/${slot}/backup/file-${DIGEST}`;
    const table = { kind: "table", key, size: 1, sha256: DIGEST, permissions: 0 } as const;
    const files = new Map([["db/000001.sst", table]]);
    const position = { slot, chain: DIGEST };
    const snapshot = { ...EMPTY_IMAGE, files, position, cluster: "c", wallTimeMs: nowMs };
    bucket.poke(key, Buffer.from("x"));
    bucket.poke(snapshotKey(slot), await encodeSnapshot(snapshot, compression));
  }
  const cluster = { formatVersion: 1, name: "test", uid: "c", createdAt: "" };
  const store = new BackupStore({ bucket, compression, cluster });
  const clock = new ManualClock();
  clock.advance(nowMs - clock.wallMs());
  const expire = async (keep: KeepConfig): Promise<(number | undefined)[]> => {
    await expireBackups({ store, clock, logger: silent }, keep, never);
    return (await store.summaries(never)).map(({ slot }) => slot);
  };
  const objects = async (): Promise<number[]> =>
    [...(await store.listObjects(never)).keys()].map((key) => Number(key.split("/")[1]));
  const name = async (given: string, slot: number): Promise<void> => {
    const snapshot = { ...(await store.load(`${slot}`, never)), name: given };
    bucket.poke(`names/${given}`, await encodeSnapshot(snapshot, compression));
  };
  return { bucket, store, clock, expire, objects, name };
}

const TIMES = [
  "2026-01-31T23:59", // Saturday
  "2026-02-01T00:00",
  "2026-02-01T23:59",
  "2026-02-02T00:00",
  "2026-02-20T08:00",
  "2026-02-20T09:00",
  "2026-02-21T10:00",
  "2026-02-21T11:00",
];

test.each([
  [{}, [5, 6, 7]],
  [{ daily: 3 }, [3, 5, 6, 7]],
  [{ daily: 1000 }, [0, 2, 3, 5, 6, 7]],
  [{ weekly: 2 }, [3, 5, 6, 7]],
  [{ weekly: 3 }, [2, 3, 5, 6, 7]],
  [{ monthly: 2 }, [0, 5, 6, 7]],
])("keep %j leaves the backups %j and their objects", async (keep, slots) => {
  const { expire, objects } = await storeWith(TIMES);
  expect(await expire({ ...NOTHING, ...keep })).toEqual(slots);
  expect(await objects()).toEqual(slots);
});

const ALL = [...TIMES.keys()];
const jump = (ms: number): number => (ms === Date.parse(`${TIMES[7]}Z`) ? ms + 999 * DAY_MS : ms);

test.each([
  ["this machine's clock is years ahead", 999 * DAY_MS, undefined, [5, 6, 7]],
  ["this machine's clock is years behind", -999 * DAY_MS, undefined, ALL],
  ["the store's clock jumps ahead", 0, jump, [5, 6, 7]],
  ["the store reports no times", 0, () => Number.NaN, ALL],
])("the last day is kept if %s", async (_what, offsetMs, storeClock, slots) => {
  const { clock, expire, objects } = await storeWith(TIMES, storeClock);
  clock.advance(offsetMs);
  expect(await expire(NOTHING)).toEqual(slots);
  expect(await objects()).toEqual(slots);
});

test("a name keeps its backup until it is deleted, and foreign objects stay", async () => {
  const { bucket, store, clock, expire, objects, name } = await storeWith(TIMES);
  await name("x", 1);
  bucket.poke("tables/notes.txt", Buffer.from("x"));
  expect(await expire(NOTHING)).toEqual([1, 5, 6, 7]);
  expect(await objects()).toEqual([1, 5, 6, 7]);
  const remove = (selector: string) => deleteBackup({ store, clock }, selector, never);
  for (const selector of ["1", "5", "7"])
    await expect(remove(selector)).rejects.toMatchObject({ code: "BackupInUse" });
  for (const selector of ["2", "y"])
    await expect(remove(selector)).rejects.toMatchObject({ code: "BackupMissing" });
  expect(await remove("x")).toBe(1);
  bucket.poke(snapshotKey(7), Buffer.from("damaged"));
  expect(await remove("7")).toBe(7);
  await expire(NOTHING);
  expect(await objects()).not.toContain(1);
  expect(await bucket.head("tables/notes.txt", {})).toBe(1);
});

test("a time selects the last backup at or before it", async () => {
  const { store } = await storeWith(TIMES);
  const slotAt = async (time: string): Promise<number> =>
    (await store.loadAt(Date.parse(`${time}Z`), never)).position.slot;
  expect(await slotAt("2026-02-01T00:00")).toBe(1);
  expect(await slotAt("2026-02-19T00:00")).toBe(3);
  await expect(slotAt("2026-01-01T00:00")).rejects.toMatchObject({ code: "BackupMissing" });
});

test("a time selects no older backup in place of one that can't be read", async () => {
  for (const key of ["names/x", snapshotKey(2)]) {
    const { store, bucket } = await storeWith(TIMES);
    bucket.poke(key, Buffer.from("damaged"));
    const loaded = store.loadAt(Date.parse("2026-02-01T00:00Z"), never);
    await expect(loaded).rejects.toMatchObject({ code: "BackupDamaged" });
  }
});

test("a slot with a name is not deleted, and a foreign name is no backup", async () => {
  const { bucket, store, clock, expire, objects, name } = await storeWith(TIMES);
  await name("x", 1);
  bucket.poke("names/README", Buffer.from("notes"));
  await expect(deleteBackup({ store, clock }, "1", never)).rejects.toThrow("has the name x");
  await expire(NOTHING);
  expect(await objects()).toEqual([1, 5, 6, 7]);
});

test("a name is the latest backup if the snapshot of its slot is lost", async () => {
  const { bucket, store, name } = await storeWith(TIMES);
  await name("x", 7);
  await bucket.delete(snapshotKey(7), {});
  expect((await store.load("latest", never)).position.slot).toBe(7);
});

test.each(["names/y", snapshotKey(2)])("a name with the object of %s is damaged", async (key) => {
  const { bucket, store, name } = await storeWith(TIMES);
  await name("y", 2);
  bucket.poke("names/x", new Map(bucket.entries()).get(key)!);
  await expect(store.load("x", never)).rejects.toMatchObject({
    code: "BackupDamaged",
    message: expect.stringContaining(`names/x is a copy of another backup, ${key}`),
  });
});
