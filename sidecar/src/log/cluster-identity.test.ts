import { expect, test } from "@jest/globals";
import { MemoryBucket } from "../bucket/testing/memory-bucket.ts";
import { JumpingClock } from "../base/testing/test-clock.ts";
import { CLUSTER_KEY, logKey } from "./format/entry.ts";
import {
  checkNotDeleted,
  decodeCluster,
  encodeCluster,
  openCluster,
  readCluster,
  type ClusterDeps,
} from "./cluster-identity.ts";
import { FaultyBucket, SmallRandom, never } from "./testing/log-harness.ts";

function parts(
  store = new MemoryBucket(),
  seed = 1,
): ClusterDeps & { bucket: FaultyBucket; store: MemoryBucket } {
  return {
    store,
    bucket: new FaultyBucket(store),
    clock: new JumpingClock(),
    random: new SmallRandom(seed),
  };
}

const none = { name: "test", uid: undefined };
const identity = {
  formatVersion: 1,
  name: "test",
  uid: "abc",
  createdAt: "2026-01-01T00:00:00.000Z",
};

test("members that start together create one identity", async () => {
  const first = parts();
  const second = parts(first.store, 2);
  const [one, two] = await Promise.all([
    openCluster(first, none, never),
    openCluster(second, none, never),
  ]);
  expect(one).toEqual(two);
  expect(one.uid).toMatch(/^[0-9a-f]{32}$/);
  expect(await openCluster(parts(first.store, 3), { ...none, uid: one.uid }, never)).toEqual(one);
  expect(await readCluster(first.bucket, never)).toEqual(one);
});

test("beforeCreation runs only before a new identity is created", async () => {
  const first = parts();
  const asked: number[] = [];
  const beforeCreation = async (): Promise<void> => void asked.push(first.store.entries().length);
  const refused = new Error("refused");
  const refuses = { ...first, beforeCreation: () => Promise.reject(refused) };
  await expect(openCluster(refuses, none, never)).rejects.toBe(refused);
  await openCluster({ ...first, beforeCreation }, none, never);
  await openCluster({ ...first, beforeCreation }, none, never);
  expect(asked).toEqual([0]);
});

test("after a lost answer the stored identity counts", async () => {
  const first = parts();
  first.bucket.fate = (call) => (call === "putIfAbsent" ? "lost" : "right");
  await expect(openCluster(first, none, never)).rejects.toMatchObject({ kind: "transient" });
  first.bucket.fate = () => "right";
  const made = first.store.entries()[0]?.[1];
  expect((await openCluster(first, none, never)).uid).toBe(
    decodeCluster(made ?? new Uint8Array(), "").uid,
  );
});

test("refuses a bucket with another uid than expected", async () => {
  const { uid } = await openCluster(parts(), none, never);
  const other = parts();
  other.store.poke(CLUSTER_KEY, encodeCluster(identity));
  await expect(openCluster(other, { ...none, uid }, never)).rejects.toMatchObject({
    code: "ForeignCluster",
    kind: "invalid",
    details: { found: "abc", expected: uid },
  });
});

test("refuses a cluster with another name", async () => {
  const each = parts();
  await openCluster(each, none, never);
  await expect(openCluster(each, { ...none, name: "other" }, never)).rejects.toMatchObject({
    code: "ClusterNameDiffers",
    details: { found: "test", expected: "other" },
  });
});

test("a member that belongs to a cluster never creates a new one in an empty bucket", async () => {
  const empty = parts();
  await expect(openCluster(empty, { ...none, uid: "abc" }, never)).rejects.toMatchObject({
    code: "ClusterMissing",
    kind: "invalid",
  });
  expect(empty.store.entries()).toEqual([]);
});

// A primary may still write to a bucket that was emptied.
test.each([0, 26])("a new member creates no identity beside a log with slot %i", async (slot) => {
  const each = parts();
  each.store.poke(logKey(slot), new Uint8Array(1));
  await expect(openCluster(each, none, never)).rejects.toMatchObject({ code: "ClusterMissing" });
  expect(each.store.entries()).toHaveLength(1);
});

test("refuses every flipped bit, every truncation and other content", () => {
  const bytes = encodeCluster(identity);
  expect(decodeCluster(bytes, "x")).toEqual(identity);
  const corrupt = expect.objectContaining({ code: "ClusterFileCorrupt", kind: "corrupt" });
  for (let bit = 0; bit < (bytes.length - 1) * 8; bit++) {
    const flipped = Buffer.from(bytes);
    flipped[bit >>> 3] = (flipped[bit >>> 3] ?? 0) ^ (1 << (bit & 7));
    expect(() => decodeCluster(flipped, "x")).toThrow(corrupt);
  }
  for (let length = 0; length < bytes.length - 1; length++) {
    expect(() => decodeCluster(bytes.subarray(0, length), "x")).toThrow(corrupt);
  }
  for (const text of ["null", "[]", "{}", "hello", ""]) {
    expect(() => decodeCluster(Buffer.from(text), "x")).toThrow(corrupt);
  }
});

test("fetches a corrupt identity again, and refuses an object that is too large", async () => {
  const each = parts();
  each.store.poke(CLUSTER_KEY, encodeCluster(identity));
  const get = each.store.get.bind(each.store);
  let flips = 1;
  each.store.get = async (key, call) => {
    const bytes = await get(key, call);
    if (bytes !== undefined && flips-- > 0) bytes[40] = (bytes[40] ?? 0) ^ 1;
    return bytes;
  };
  expect(await openCluster(each, none, never)).toEqual(identity);
  each.store.poke(CLUSTER_KEY, new Uint8Array(100_000));
  await expect(openCluster(each, none, never)).rejects.toMatchObject({
    code: "ObjectTooLarge",
    kind: "corrupt",
  });
});

test("refuses a newer format", async () => {
  const each = parts();
  each.store.poke(CLUSTER_KEY, encodeCluster({ ...identity, formatVersion: 3 }));
  await expect(openCluster(each, none, never)).rejects.toMatchObject({
    code: "FormatTooNew",
    kind: "invalid",
  });
});

test("checkNotDeleted refuses an empty prefix and another cluster, and creates none", async () => {
  const each = parts();
  await expect(checkNotDeleted(each.bucket, identity, never)).rejects.toMatchObject({
    code: "ClusterDeleted",
  });
  each.store.poke(CLUSTER_KEY, encodeCluster(identity));
  await checkNotDeleted(each.bucket, identity, never);
  const other = { ...identity, uid: "another" };
  await expect(checkNotDeleted(each.bucket, other, never)).rejects.toMatchObject({
    code: "ForeignCluster",
  });
});
