import { expect, test } from "@jest/globals";
import { MemoryBucket } from "../bucket/testing/memory-bucket.ts";
import { JumpingClock } from "../base/testing/test-clock.ts";
import { logKey } from "./format/entry.ts";
import {
  START,
  readAll,
  never,
  settle,
  testMember,
  wal,
  won,
  type TestMember,
} from "./testing/log-harness.ts";

function setUp(): { store: MemoryBucket; clock: JumpingClock; a: TestMember; b: TestMember } {
  const store = new MemoryBucket();
  const clock = new JumpingClock();
  return { store, clock, a: testMember(store, clock, "a"), b: testMember(store, clock, "b", 2) };
}

test("of two claims for one slot, one wins and one loses", async () => {
  const { a, b } = setUp();
  const outcomes = await Promise.all([a.claim(START, 1, never), b.claim(START, 1, never)]);
  expect(outcomes.map(({ outcome }) => outcome).toSorted()).toEqual(["lost", "won"]);
});

test("a claim loses if its slot was taken, and wins at the end of the log", async () => {
  const { a, b } = setUp();
  const writer = await won(a.claim, START, 1);
  const end = writer.position;
  const { position } = await writer.append(wal("x"), never);
  expect(await b.claim(end, 2, never)).toEqual({ outcome: "lost" });
  const second = await won(b.claim, position, 2);
  expect(second.epoch).toBe(2);
  expect(second.position.slot).toBe(2);
  await second.append(wal("y"), never);
  expect((await readAll(a.reader)).map(({ header }) => header.epoch)).toEqual([1, 1, 2, 2]);
});

test("a claim whose answer was lost still wins, and its lease counts from the first put", async () => {
  const { a, clock } = setUp();
  let left = 3;
  a.bucket.fate = (call) => (call === "putIfAbsent" && left-- > 0 ? "lost" : "right");
  clock.spend(10);
  const writer = await won(a.claim, START, 1);
  expect(writer.lastSentMs).toBe(10);
  expect(clock.monotonicMs()).toBeGreaterThanOrEqual(10);
  expect((await readAll(a.reader)).map(({ header }) => header.kind)).toEqual(["claim"]);
});

test("a claim reports each put that has failed", async () => {
  const { a } = setUp();
  let left = 2;
  a.bucket.fate = (call) => (call === "putIfAbsent" && left-- > 0 ? "lost" : "right");
  const errors: Error[] = [];
  await a.claim(START, 1, never, { onError: (error) => errors.push(error) });
  expect(errors).toHaveLength(2);
});

test("a claim says that its writer is without its Lease, and a later entry that it isn't", async () => {
  const { store, clock } = setUp();
  const settings = { election: "Lease", leaseMs: 1000, durability: "Async" };
  const a = testMember(store, clock, "a", 1, { settings });
  let renewedWallMs: number | undefined = 5;
  const options = { leaseRenewedWallMs: () => renewedWallMs };
  const writer = await won((...given) => a.claim(given[0], given[1], given[2], options), START, 1);
  renewedWallMs = undefined;
  await writer.append(wal("x"), never);
  const headers = (await readAll(a.reader)).map(({ header }) => header);
  expect(headers.map((each) => each.settings?.leaseRenewedWallMs)).toEqual([5, undefined]);
});

test("a repeated claim sends the same bytes, even if the first put arrives late", async () => {
  const { a, store, clock } = setUp();
  const late = Promise.withResolvers<undefined>();
  a.bucket.gate = (call) => (call === "putIfAbsent" ? late.promise : undefined);
  const giveUp = new AbortController();
  const first = a.claim(START, 1, giveUp.signal);
  await settle();
  giveUp.abort(new Error("enough"));
  await expect(first).rejects.toThrow("enough");
  clock.spend(60_000);
  late.resolve(undefined);
  await settle();
  a.bucket.gate = () => undefined;
  const writer = await won(a.claim, START, 1);
  expect(store.entries()).toHaveLength(1);
  expect(writer.lastSentMs).toBe(0);
  const [one, two] = a.bucket.tried;
  expect(one?.bytes).toEqual(two?.bytes);
});

test("a claim loses against garbage in the slot and does not overwrite it", async () => {
  const { a, store } = setUp();
  store.poke(logKey(0), Buffer.from("garbage"));
  expect(await a.claim(START, 1, never)).toEqual({ outcome: "lost" });
  expect(store.entries()).toEqual([[logKey(0), Buffer.from("garbage")]]);
});

test("an aborted signal rejects before anything is sent", async () => {
  const { a } = setUp();
  await expect(a.claim(START, 1, AbortSignal.abort(new Error("no")))).rejects.toThrow("no");
  expect(a.bucket.tried).toEqual([]);
});

test("a claim fences the old primary: its late entry never enters the log", async () => {
  const { a, b } = setUp();
  const old = await won(a.claim, START, 1);
  let held = true;
  const late = Promise.withResolvers<undefined>();
  a.bucket.gate = (call) => (call === "putIfAbsent" && held ? late.promise : undefined);
  const tail = old.append(wal("tail"), never);
  tail.catch(() => undefined);
  await settle();
  await won(b.claim, old.position, 2);
  held = false;
  late.resolve(undefined);
  await expect(tail).rejects.toMatchObject({ code: "Fenced" });
  expect((await readAll(b.reader)).map(({ header }) => header.kind)).toEqual(["claim", "claim"]);
});
