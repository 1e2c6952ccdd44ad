import { expect, test } from "@jest/globals";
import { bytesSource } from "../bucket/byte-source.ts";
import { MemoryBucket } from "../bucket/testing/memory-bucket.ts";
import { JumpingClock } from "../base/testing/test-clock.ts";
import { snapshotKey } from "./format/entry.ts";
import { EMPTY_FILE_SET, type ReplicatedFile, type FileSet } from "./format/file-set.ts";
import { Snapshots } from "./snapshots.ts";
import { CLUSTER, FaultyBucket, compression, never } from "./testing/log-harness.ts";

const digest = "ab".repeat(32);

function setUp(
  cluster = CLUSTER,
  store = new MemoryBucket(),
): { store: MemoryBucket; bucket: FaultyBucket; snapshots: Snapshots } {
  const bucket = new FaultyBucket(store);
  return {
    store,
    bucket,
    snapshots: new Snapshots({ cluster, bucket, clock: new JumpingClock(), compression }),
  };
}

function fileSet(slot: number, fields: Partial<FileSet> = {}): FileSet {
  return { ...EMPTY_FILE_SET, position: { slot, chain: digest }, epoch: 1, claims: [0], ...fields };
}

test("snapshots are listed in order and read back", async () => {
  const { snapshots } = setUp();
  for (const slot of [5, 3, 12]) await snapshots.put(fileSet(slot), never);
  expect(await snapshots.list(never)).toEqual([3, 5, 12]);
  expect(await snapshots.read(5, never)).toEqual({
    ...fileSet(5),
    cluster: CLUSTER,
    wallTimeMs: 1_800_000_000_000,
  });
  expect(await snapshots.read(6, never)).toBeUndefined();
});

test("list reads all pages and skips foreign objects", async () => {
  const { store, snapshots } = setUp();
  for (let slot = 0; slot < 2100; slot++) store.poke(snapshotKey(slot), new Uint8Array(1));
  store.poke("snapshots/README", new Uint8Array(1));
  store.poke("snapshots/0000000000000000000a.json", new Uint8Array(1));
  expect(await snapshots.list(never, Infinity)).toHaveLength(2100);
});

test("put keeps an existing snapshot", async () => {
  const { bucket, store, snapshots } = setUp();
  bucket.fate = (call) => (call === "putIfAbsent" ? "lost" : "right");
  await expect(snapshots.put(fileSet(5), never)).rejects.toMatchObject({ kind: "transient" });
  const before = store.entries();
  bucket.fate = () => "right";
  await snapshots.put(fileSet(5, { epoch: 2 }), never);
  expect(store.entries()).toEqual(before);
});

test("a corrupt snapshot is read again, then refused with its key", async () => {
  const { store, snapshots } = setUp();
  await snapshots.put(fileSet(5), never);
  const get = store.get.bind(store);
  let flips = 1;
  store.get = async (key, call) => {
    const bytes = await get(key, call);
    if (bytes !== undefined && flips-- > 0) bytes[100] = (bytes[100] ?? 0) ^ 1;
    return bytes;
  };
  expect((await snapshots.read(5, never))?.position.slot).toBe(5);
  flips = 1000;
  const named = { code: "SnapshotCorrupt", kind: "corrupt", details: { key: snapshotKey(5) } };
  await expect(snapshots.read(5, never)).rejects.toMatchObject(named);
});

test("refuses a snapshot of another slot or another cluster", async () => {
  const { store, snapshots } = setUp();
  await snapshots.put(fileSet(5), never);
  store.poke(snapshotKey(6), store.entries()[0]?.[1] ?? new Uint8Array());
  await expect(snapshots.read(6, never)).rejects.toMatchObject({ code: "SnapshotCorrupt" });
  await expect(setUp("other", store).snapshots.read(5, never)).rejects.toMatchObject({
    code: "SnapshotCorrupt",
  });
});

const append = (
  fields: Partial<Extract<ReplicatedFile, { kind: "append" }>>,
): Map<string, ReplicatedFile> =>
  new Map([["db/1.log", { kind: "append", crc32c: 7, size: 10, firstSlot: 4, ...fields }]]);
const part = { key: "tables/1/db/1.log-x", size: 8, sha256: digest };
const base = { size: 8, parts: [part] };

test("refuses to write a snapshot that could not be restored", async () => {
  const { store, bucket, snapshots } = setUp();
  const refused = { code: "SnapshotIncomplete", kind: "conflict" };
  // It needs trimmed slots.
  await expect(
    snapshots.put(fileSet(9, { files: append({}), trimmedThrough: 4 }), never),
  ).rejects.toMatchObject(refused);
  await snapshots.put(fileSet(9, { files: append({}), trimmedThrough: 3 }), never);
  // Its base object is missing, has another size, or is marked for deletion.
  await expect(
    snapshots.put(fileSet(10, { files: append({ base }) }), never),
  ).rejects.toMatchObject(refused);
  await bucket.put(part.key, bytesSource(new Uint8Array(7)), {});
  await expect(
    snapshots.put(fileSet(10, { files: append({ base }) }), never),
  ).rejects.toMatchObject(refused);
  await bucket.put(part.key, bytesSource(new Uint8Array(8)), {});
  const trims = [{ slot: 2, throughSlot: -1, keys: [part.key] }];
  await expect(
    snapshots.put(fileSet(10, { files: append({ base }), trims }), never),
  ).rejects.toMatchObject(refused);
  expect(store.entries().map(([key]) => key)).toEqual([snapshotKey(9), part.key]);
  await snapshots.put(fileSet(10, { files: append({ base }) }), never);
  expect(await snapshots.list(never)).toEqual([9, 10]);
});
