import { expect, test } from "@jest/globals";
import { MemoryBucket } from "../bucket/testing/memory-bucket.ts";
import { JumpingClock } from "../base/testing/test-clock.ts";
import { CLUSTER_KEY } from "./format/entry.ts";
import { encodeCluster } from "./cluster-identity.ts";

import {
  CLUSTER,
  draft,
  never,
  testMember,
  settle,
  START,
  wal,
  won,
  type TestMember,
} from "./testing/log-harness.ts";

const identity = {
  formatVersion: 1,
  name: "test",
  uid: CLUSTER,
  createdAt: "2026-01-01T00:00:00.000Z",
};

interface Setup {
  readonly store: MemoryBucket;
  readonly clock: JumpingClock;
  readonly member: TestMember;

  /** Deletes everything, like the store's own tool. */
  empty(): Promise<void>;
}

function setUp(): Setup {
  const store = new MemoryBucket();
  store.poke(CLUSTER_KEY, encodeCluster(identity));
  const clock = new JumpingClock();
  const member = testMember(store, clock, "m1", 1, { checksDeletion: true });
  const empty = async (): Promise<void> => {
    for (const [key] of store.entries()) await store.delete(key, {});
  };
  return { store, clock, member, empty };
}

const identityReads = ({ member: { bucket } }: Setup): number =>
  bucket.calls.filter((call) => call === `get ${CLUSTER_KEY}`).length;

test("a claim that arrives after the cluster was deleted does not win", async () => {
  const setup = setUp();
  setup.member.bucket.gate = (call) => (call === "putIfAbsent" ? setup.empty() : undefined);
  await expect(setup.member.claim(START, 1, never)).rejects.toMatchObject({
    code: "ClusterDeleted",
  });
});

test("a writer that appends regularly does not read the identity", async () => {
  const setup = setUp();
  const writer = await won(setup.member.claim, START, 1);
  const before = identityReads(setup);
  for (let i = 0; i < 20; i++) {
    setup.clock.spend(5000);
    await writer.append(wal("row", 3 * i), never);
    await writer.checkFence(never);
  }
  expect(identityReads(setup)).toBe(before);
});

test("after a long silence an append is acknowledged only if the cluster still exists", async () => {
  const setup = setUp();
  const writer = await won(setup.member.claim, START, 1);
  await writer.append(wal("row"), never);
  setup.clock.spend(60_000);
  // The bucket was only unavailable, and still is for the first two reads of the identity.
  let failures = 2;
  setup.member.bucket.fate = (call) => (call === "get" && failures-- > 0 ? "failed" : "right");
  await writer.append(wal("row", 3), never);
  expect(writer.fenced).toBeUndefined();
  setup.clock.spend(60_000);
  await setup.empty();
  const appends = [wal("row", 6), draft("heartbeat")].map((each) => writer.append(each, never));
  for (const each of appends) await expect(each).rejects.toMatchObject({ code: "ClusterDeleted" });
  // Such an entry must not let a paused master continue.
  expect(writer.lastSentMs).toBeLessThanOrEqual(setup.clock.monotonicMs() - 60_000);
  expect(writer.fenced).toMatchObject({ code: "ClusterDeleted" });
  await expect(writer.append(wal("row", 9), never)).rejects.toMatchObject({
    code: "ClusterDeleted",
  });
});

test("an idle writer notices that another cluster replaced its own", async () => {
  const setup = setUp();
  const writer = await won(setup.member.claim, START, 1);
  setup.clock.spend(60_000);
  await writer.checkFence(never);
  await writer.checkFence(never);
  // Twice for the claim, and once since.
  expect(identityReads(setup)).toBe(3);
  setup.clock.spend(60_000);
  await setup.empty();
  setup.store.poke(CLUSTER_KEY, encodeCluster({ ...identity, uid: "another" }));
  await expect(writer.checkFence(never)).rejects.toMatchObject({ code: "ForeignCluster" });
  expect(writer.fenced).toMatchObject({ code: "ForeignCluster" });
  await setup.empty();
  await expect(writer.checkFence(never)).rejects.toMatchObject({ code: "ForeignCluster" });
});

test("a writer continues if the bucket has lost only cluster.json", async () => {
  const setup = setUp();
  const writer = await won(setup.member.claim, START, 1);
  setup.clock.spend(60_000);
  await setup.store.delete(CLUSTER_KEY, {});
  await writer.checkFence(never);
  await writer.append(wal("row"), never);
  setup.clock.spend(60_000);
  await setup.empty();
  await expect(writer.checkFence(never)).rejects.toMatchObject({ code: "ClusterDeleted" });
});

test("one failed read does not lose a claim that was won", async () => {
  const setup = setUp();
  let gets = 0;
  setup.member.bucket.fate = (call, key) =>
    call === "get" && key === CLUSTER_KEY && ++gets === 2 ? "failed" : "right";
  const writer = await won(setup.member.claim, START, 1);
  await writer.append(wal("row"), never);
  expect(gets).toBe(3);
});

test("a claim fails within seconds if the bucket stays unavailable after its put", async () => {
  const setup = setUp();
  let gets = 0;
  setup.member.bucket.fate = (call, key) =>
    call === "get" && key === CLUSTER_KEY && ++gets > 1 ? "failed" : "right";
  const sinceMs = setup.clock.monotonicMs();
  await expect(setup.member.claim(START, 1, never)).rejects.toMatchObject({
    code: "BucketUnavailable",
  });
  expect(setup.clock.monotonicMs() - sinceMs).toBeLessThan(10_000);
});

test("refused credentials do not end the epoch, but delay the acknowledgement and show as lastError", async () => {
  const setup = setUp();
  const writer = await won(setup.member.claim, START, 1);
  setup.clock.spend(60_000);
  let refusals = 3;
  const errors: (Error | undefined)[] = [];
  setup.member.bucket.fate = (call) => {
    if (call !== "get" || refusals-- <= 0) return "right";
    errors.push(writer.lastError);
    return "denied";
  };
  await expect(writer.append(wal("row"), never)).resolves.toMatchObject({ position: { slot: 1 } });
  expect(errors.at(-1)).toMatchObject({ code: "BucketAccessDenied" });
  expect(writer.lastError).toBeUndefined();
  expect(writer.fenced).toBeUndefined();
  setup.clock.spend(60_000);
  setup.member.bucket.fate = (call, key) =>
    call === "get" && key === CLUSTER_KEY ? "denied" : "right";
  await expect(writer.checkFence(never)).rejects.toMatchObject({ code: "BucketAccessDenied" });
  expect(writer.fenced).toBeUndefined();
});

test("after a long silence entries are acknowledged in order, however long each check takes", async () => {
  const setup = setUp();
  const writer = await won(setup.member.claim, START, 1);
  setup.clock.spend(60_000);
  let reads = 0;
  setup.member.bucket.gate = (call, key) =>
    call === "get" && key === CLUSTER_KEY && ++reads === 1 ? settle() : undefined;
  const slots: number[] = [];
  const appends = [wal("row"), wal("row", 3)].map(async (each) => {
    slots.push((await writer.append(each, never)).position.slot);
  });
  await Promise.all(appends);
  expect(slots).toEqual([1, 2]);
});

test("an epoch that ended during a failed check leaves no error to the next one", async () => {
  const setup = setUp();
  const first = await won(setup.member.claim, START, 1);
  setup.clock.spend(60_000);
  const stop = new AbortController();
  let refusals = 0;
  setup.member.bucket.fate = (call, key) => {
    if (call !== "get" || key !== CLUSTER_KEY) return "right";
    if (++refusals === 2) stop.abort(new Error("the epoch ended"));
    return "denied";
  };
  await expect(first.append(wal("row"), stop.signal)).rejects.toThrow("the epoch ended");
  expect(first.lastError).toMatchObject({ code: "BucketAccessDenied" });
  setup.member.bucket.fate = () => "right";
  const second = await won(setup.member.claim, first.position, 2);
  await second.append(wal("row", 3), never);
  expect(second.lastError).toBeUndefined();
});
