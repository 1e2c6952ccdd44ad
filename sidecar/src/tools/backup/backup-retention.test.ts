import { expect, test } from "@jest/globals";
import { silent } from "../../base/testing/silent-logger.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { backupKey } from "../../replica/restore/backup-id.ts";
import { EMPTY_FILE_SET, type ReplicatedFile } from "../../log/format/file-set.ts";
import { encodeSnapshot } from "../../log/format/snapshot.ts";
import { compression, never } from "../../log/testing/log-harness.ts";
import { freeSpace, type KeepConfig } from "./backup-retention.ts";
import { deleteBackup } from "./delete-backup.ts";
import { BackupStore } from "../../replica/restore/backup-store.ts";

const DAY_MS = 86_400_000;
const DIGEST = "a".repeat(64);
const NOTHING = { daily: 0, weekly: 0, monthly: 0 };
const keyOf = (slot: number): string => backupKey({ timeline: 1, slot });

/** One backup for each time, in slots 0, 1, 2 and so on. Each has an object of its own. */
async function storeWith(
  times: readonly string[],
  storeClock = (ms: number): number => ms,
  size = 1,
) {
  let nowMs = 0;
  const bucket = new MemoryBucket("memory://backups", () => storeClock(nowMs));
  for (const [slot, time] of times.entries()) {
    nowMs = Date.parse(`${time}Z`);
    const key = `tables/${slot}/backup/file-${DIGEST}`;
    const table = { kind: "table", key, size: 1, sha256: DIGEST, permissions: 0 } as const;
    const sparse = {
      kind: "chunked",
      size,
      chunkBytes: 2 ** 20,
      chunks: new Map(),
      permissions: 0,
    } as const;
    const files = new Map<string, ReplicatedFile>([
      ["db/000001.sst", table],
      ["@extra/file", sparse],
    ]);
    const position = { slot, chain: DIGEST };
    const snapshot = { ...EMPTY_FILE_SET, files, position, cluster: "c", wallTimeMs: nowMs };
    bucket.poke(key, Buffer.from("x"));
    bucket.poke(keyOf(slot), await encodeSnapshot(snapshot, compression));
  }
  const cluster = { formatVersion: 1, name: "test", uid: "c", createdAt: "" };
  const store = new BackupStore({ bucket, compression, cluster });
  const clock = new ManualClock();
  clock.advance(nowMs - clock.wallMs());
  const expire = async (keep: KeepConfig, timeline = 1): Promise<(number | undefined)[]> => {
    await freeSpace({ store, clock, logger: silent }, { keep: { ...keep, timeline } }, never);
    return (await store.summaries(never)).map(({ slot }) => slot);
  };
  const objects = async (): Promise<number[]> =>
    [...(await store.listObjects(never)).keys()].map((key) => Number(key.split("/")[1]));
  const name = async (given: string, slot: number): Promise<void> => {
    const snapshot = { ...(await store.load(`1-${slot}`, never)), name: given };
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

test.each([{}, { daily: 1 }, { weekly: 2 }, { monthly: 1 }])(
  "keep %j of another timeline leaves all that any `keep` of this one does",
  async (keep) => {
    const own = await storeWith(TIMES);
    const other = await storeWith(TIMES);
    const most = await own.expire({ daily: 1000, weekly: 1000, monthly: 1000 });
    expect(await other.expire({ ...NOTHING, ...keep }, 2)).toEqual(most);
    expect(await other.objects()).toEqual(most);
  },
);

const MINUTES = Array.from({ length: 26 * 6 }, (_, index) =>
  new Date(Date.parse("2026-03-01T00:00Z") + index * 600_000).toISOString().slice(0, -1),
);

test.each([
  ["small", 1, 1],
  ["large", 360e9, 5],
])(
  "%s backups stay for as long as a restore takes, and one an hour for a day",
  async (_, size, hours) => {
    const { expire, objects } = await storeWith(MINUTES, undefined, size);
    const slots = [...MINUTES.keys()].filter(
      (slot) => slot >= MINUTES.length - 2 - 6 * hours || (slot % 6 === 5 && slot > 6),
    );
    expect(await expire(NOTHING)).toEqual(slots);
    expect((await objects()).toSorted((a, b) => a - b)).toEqual(slots);
  },
);

test("the last complete backup neither expires nor can be deleted", async () => {
  const { bucket, store, clock, expire } = await storeWith(TIMES);
  for (const slot of [4, 5, 6, 7]) await bucket.delete(`tables/${slot}/backup/file-${DIGEST}`, {});
  expect(await expire(NOTHING)).toEqual([3, 4, 5, 6, 7]);
  const deleted = deleteBackup({ store, clock, logger: silent }, "1-3", never);
  await expect(deleted).rejects.toMatchObject({ code: "BackupInUse" });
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
  const remove = (selector: string) =>
    deleteBackup({ store, clock, logger: silent }, selector, never);
  await expect(remove("1-1")).rejects.toMatchObject({ code: "BackupInUse" });
  for (const selector of ["1-2", "2-5", "y"]) {
    await expect(remove(selector)).rejects.toMatchObject({ code: "BackupMissing" });
  }
  expect(await remove("x")).toEqual({ id: "1-1", freedBytes: 1 });
  bucket.poke(keyOf(7), Buffer.from("damaged"));
  expect(await remove("1-7")).toEqual({ id: "1-7", freedBytes: 1 });
  expect(await objects()).toEqual([5, 6]);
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
  for (const key of ["names/x", keyOf(2)]) {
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
  await expect(deleteBackup({ store, clock, logger: silent }, "1-1", never)).rejects.toThrow(
    "has the name x",
  );
  await expire(NOTHING);
  expect(await objects()).toEqual([1, 5, 6, 7]);
});

test("a name is the latest backup if the snapshot of its slot is lost", async () => {
  const { bucket, store, name } = await storeWith(TIMES);
  await name("x", 7);
  await bucket.delete(keyOf(7), {});
  expect((await store.load("latest", never)).position.slot).toBe(7);
});

test.each(["names/y", keyOf(2)])("a name with the object of %s is damaged", async (key) => {
  const { bucket, store, name } = await storeWith(TIMES);
  await name("y", 2);
  bucket.poke("names/x", new Map(bucket.entries()).get(key)!);
  await expect(store.load("x", never)).rejects.toMatchObject({
    code: "BackupDamaged",
    message: expect.stringContaining(`names/x is a copy of another backup, ${key}`),
  });
});
