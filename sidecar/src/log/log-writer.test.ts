import { randomBytes } from "node:crypto";
import { describe, expect, test } from "@jest/globals";
import { MemoryBucket } from "../bucket/testing/memory-bucket.ts";
import { MetaMasterError } from "../base/errors.ts";
import { codeOf } from "../base/testing/error-code.ts";
import { JumpingClock } from "../base/testing/test-clock.ts";
import { logKey, type Position } from "./format/entry.ts";
import {
  START,
  SmallRandom,
  draft,
  readAll,
  never,
  settle,
  testMember,
  wal,
  won,
  type FaultyBucket,
  type TestMember,
} from "./testing/log-harness.ts";
import type { LogWriter } from "./log-types.ts";

interface Setup {
  readonly store: MemoryBucket;
  readonly clock: JumpingClock;
  readonly a: TestMember;
  readonly b: TestMember;
  readonly writer: LogWriter;
}

async function setUp(seed = 1): Promise<Setup> {
  const store = new MemoryBucket();
  const clock = new JumpingClock();
  const a = testMember(store, clock, "a", seed);
  const b = testMember(store, clock, "b", seed + 1000);
  return { store, clock, a, b, writer: await won(a.claim, START, 1) };
}

/** Every put of a slot must send the same bytes, so that an ambiguous answer is harmless. */
function expectOneContentPerSlot(bucket: FaultyBucket): void {
  const bySlot = new Map<string, Uint8Array>();
  for (const { key, bytes } of bucket.tried) {
    expect(Buffer.compare(bySlot.get(key) ?? bytes, bytes)).toBe(0);
    bySlot.set(key, bytes);
  }
}

const texts = async ({ reader }: TestMember): Promise<string[]> =>
  (await readAll(reader)).map(({ header, operations: [operation] }) =>
    operation?.type === "append" ? Buffer.from(operation.bytes).toString() : header.kind,
  );

describe("appending", () => {
  test("puts chained entries in slot order and returns when they were sent", async () => {
    const { a, writer, clock } = await setUp();
    clock.spend(100);
    const first = await writer.append(wal("one"), never);
    clock.spend(50);
    const second = await writer.append(wal("two", 3), never);
    expect([first.position.slot, second.position.slot]).toEqual([1, 2]);
    expect([first.sentMs, second.sentMs, writer.lastSentMs]).toEqual([100, 150, 150]);
    expect(writer.position).toEqual(second.position);
    const entries = await readAll(a.reader);
    expect(entries.map(({ header }) => header.previous)).toEqual([
      "",
      expect.any(String),
      first.position.chain,
    ]);
    expect(await texts(a)).toEqual(["claim", "one", "two"]);
  });

  test("keeps the order of concurrent appends, with one put in flight", async () => {
    const { a, writer } = await setUp();
    let inFlight = 0;
    let most = 0;
    a.bucket.gate = async (call) => {
      if (call !== "putIfAbsent") return;
      most = Math.max(most, ++inFlight);
      await settle();
      inFlight--;
    };
    const all = await Promise.all(
      ["a", "b", "c", "d", "e"].map((text, index) => writer.append(wal(text, index), never)),
    );
    expect(all.map(({ position }) => position.slot)).toEqual([1, 2, 3, 4, 5]);
    expect(most).toBe(1);
    expect(await texts(a)).toEqual(["claim", "a", "b", "c", "d", "e"]);
  });

  test("lets the put of a large entry begin before it encodes the next one", async () => {
    const { a, writer, clock } = await setUp();
    const sleep = clock.sleep.bind(clock);
    clock.sleep = (ms, signal) => settle().then(() => sleep(ms, signal));
    const large = {
      type: "append",
      file: "db/000001.log",
      offset: 0,
      bytes: randomBytes(2 << 20),
    } as const;
    let putsAtEncoding = 0;
    const next = { ...wal("next"), release: (): void => void (putsAtEncoding = puts) };
    let puts = 0;
    a.bucket.gate = () => settle().then(() => void puts++);
    await Promise.all([writer.append(draft("wal", [large]), never), writer.append(next, never)]);
    expect(putsAtEncoding).toBe(1);
  });

  test.each([
    ["BucketUnavailable", [false, false, false, true]],
    ["BucketTimeout", [false, true, true, true]],
    ["BucketAccessDenied", [false, true, true, true]],
  ] as const)("shows %s during its tries: %j", async (code, expected) => {
    const { a, writer } = await setUp();
    const shown: boolean[] = [];
    a.bucket.gate = async () => {
      if (shown.push(writer.lastError !== undefined) < 4) throw new MetaMasterError(code, "No.");
    };
    await writer.append(wal("one"), never);
    expect([shown, writer.lastError]).toEqual([expected, undefined]);
  });

  test("puts the same bytes again after errors and lost answers", async () => {
    const { a, writer, clock } = await setUp();
    const fates = ["failed", "lost", "failed", "lost", "right"] as const;
    let call = 0;
    a.bucket.fate = () => fates[call++] ?? "right";
    const beforeMs = clock.monotonicMs();
    const { position, sentMs } = await writer.append(wal("one"), never);
    expect(position.slot).toBe(1);
    // The lease counts from the first put, not from the one that was answered.
    expect(sentMs).toBe(beforeMs);
    expect(clock.monotonicMs()).toBeGreaterThan(beforeMs);
    expectOneContentPerSlot(a.bucket);
    expect(a.bucket.tried.filter(({ key }) => key === logKey(1)).length).toBeGreaterThan(1);
    expect(a.errors.map((lastError) => lastError?.tries)).toEqual([1, 2, 3, 4]);
    await writer.append(wal("two", 3), never);
    expect(await texts(a)).toEqual(["claim", "one", "two"]);
  });

  test("retries refused credentials as soon as other errors, and reports them", async () => {
    const { a, writer, clock } = await setUp();
    let left = 10;
    a.bucket.fate = () => (left-- > 0 ? "denied" : "right");
    await writer.append(wal("one"), never);
    expect(a.errors).toHaveLength(10);
    expect(a.errors[0]?.error.code).toBe("BucketAccessDenied");
    expect(clock.slept[0]).toBeLessThanOrEqual(250);
    for (const ms of clock.slept) expect(ms).toBeLessThanOrEqual(2_000);
  });

  test("pauses grow up to their limit", async () => {
    const { a, writer, clock } = await setUp();
    let left = 40;
    a.bucket.fate = () => (left-- > 0 ? "failed" : "right");
    await writer.append(wal("one"), never);
    expect(clock.slept).toHaveLength(40);
    expect(Math.max(...clock.slept)).toBeLessThanOrEqual(2_000);
    expect(Math.max(...clock.slept.slice(0, 3))).toBeLessThanOrEqual(160);
    expect(Math.max(...clock.slept)).toBeGreaterThan(500);
  });

  test("pauses between puts if the store answers `exists` but has no object", async () => {
    const { a, store, writer, clock } = await setUp();
    const inner = { putIfAbsent: store.putIfAbsent.bind(store) };
    let left = 5;
    store.putIfAbsent = async (key, body, call) =>
      left-- > 0 ? "exists" : await inner.putIfAbsent(key, body, call);
    await writer.append(wal("one"), never);
    expect(clock.slept).toHaveLength(5);
    expect(a.errors[0]?.error.code).toBe("SlotVanished");
  });

  test("a store that closes the connection after a refused put still shows whose entry it has", async () => {
    const { a, b, store, writer } = await setUp();
    const inner = { putIfAbsent: store.putIfAbsent.bind(store), get: store.get.bind(store) };
    let isClosing = false;
    let refused = 0;
    store.putIfAbsent = async (key, body, call) => {
      const outcome = await inner.putIfAbsent(key, body, call);
      isClosing = outcome === "exists";
      if (isClosing) refused++;
      return outcome;
    };
    store.get = async (key, call) => {
      if (!isClosing) return await inner.get(key, call);
      isClosing = false;
      throw new MetaMasterError("BucketUnavailable", "read ECONNRESET");
    };
    let lost = 1;
    a.bucket.fate = () => (lost-- > 0 ? "lost" : "right");
    await writer.append(wal("one"), never);
    await won(b.claim, writer.position, 2);
    expect(await codeOf(writer.append(wal("late"), never))).toBe("Fenced");
    expect(refused).toBe(2);
  });

  test("only the append that can't be encoded fails", async () => {
    const { a, writer } = await setUp();
    const results = await Promise.allSettled([
      writer.append(wal("a"), never),
      writer.append(draft("wal", [{ type: "remove", file: "../x" }]), never),
      writer.append(wal("b", 1), never),
    ]);
    expect(results.map(({ status }) => status)).toEqual(["fulfilled", "rejected", "fulfilled"]);
    expect(results[1]).toMatchObject({ reason: { code: "EntryInvalid" } });
    expect(await texts(a)).toEqual(["claim", "a", "b"]);
  });

  test("rejects at once if the bucket is closed", async () => {
    const { store, writer } = await setUp();
    await store.close();
    await expect(writer.append(wal("a"), never)).rejects.toMatchObject({ code: "BucketClosed" });
    await expect(writer.append(wal("b"), never)).rejects.toMatchObject({ code: "BucketClosed" });
  });
});

describe("fencing", () => {
  test("another member's claim rejects all current and future appends", async () => {
    const { a, b, writer } = await setUp();
    const end = writer.position;
    await won(b.claim, end, 2);
    const results = await Promise.allSettled([
      writer.append(wal("x"), never),
      writer.append(wal("y", 1), never),
    ]);
    for (const result of results) {
      expect(result).toMatchObject({ reason: { code: "Fenced", kind: "fenced" } });
    }
    expect(writer.fenced).toMatchObject({ details: { byMember: "b", byEpoch: 2 } });
    await expect(writer.append(wal("z"), never)).rejects.toBe(writer.fenced);
    await expect(writer.checkFence(never)).rejects.toBe(writer.fenced);
    expect(writer.position).toEqual(end);
    expect(await texts(a)).toEqual(["claim", "claim"]);
  });

  test("finds its own bytes after a lost answer and is not fenced", async () => {
    const { a, writer } = await setUp();
    let call = 0;
    a.bucket.fate = (name) => (name === "putIfAbsent" && call++ === 0 ? "lost" : "right");
    const { position } = await writer.append(wal("one"), never);
    expect(position.slot).toBe(1);
    expect(a.bucket.calls.filter((each) => each === `get ${logKey(1)}`)).toHaveLength(1);
    expect(writer.fenced).toBeUndefined();
  });

  test("a bit that flips while the slot is read back does not fence", async () => {
    const { a, store, writer } = await setUp();
    let call = 0;
    a.bucket.fate = (name) => (name === "putIfAbsent" && call++ === 0 ? "lost" : "right");
    const get = store.get.bind(store);
    let flips = 1;
    store.get = async (key, options) => {
      const bytes = await get(key, options);
      if (bytes !== undefined && flips-- > 0) bytes[30] = (bytes[30] ?? 0) ^ 1;
      return bytes;
    };
    await expect(writer.append(wal("one"), never)).resolves.toMatchObject({
      position: { slot: 1 },
    });
  });

  test("an invalid object in the slot fences too", async () => {
    const { store, writer } = await setUp();
    store.poke(logKey(1), Buffer.from("garbage"));
    await expect(writer.append(wal("one"), never)).rejects.toMatchObject({ code: "Fenced" });
  });

  test("checkFence finds a claim, but ignores its own append", async () => {
    const { a, b, writer } = await setUp();
    await writer.checkFence(never);
    a.bucket.gate = (call, key) =>
      call === "putIfAbsent" && key === logKey(1) ? settle() : undefined;
    const appending = writer.append(wal("one"), never);
    await writer.checkFence(never);
    await appending;
    await writer.checkFence(never);
    await won(b.claim, writer.position, 2);
    await expect(writer.checkFence(never)).rejects.toMatchObject({ code: "Fenced" });
  });

  test("checkFence ignores its own aborted append", async () => {
    const { a, writer } = await setUp();
    const giveUp = new AbortController();
    a.bucket.fate = (call) => (call === "putIfAbsent" ? "lost" : "right");
    a.bucket.gate = () => settle();
    const appending = writer.append(wal("one"), giveUp.signal);
    await settle();
    giveUp.abort(new Error("stop"));
    await expect(appending).rejects.toThrow("stop");
    await writer.checkFence(never);
    expect(writer.fenced).toBeUndefined();
  });

  test("a writer that slept until the log was trimmed is still fenced by the claim", async () => {
    const { store, a, b, writer } = await setUp();
    await writer.append(wal("mine"), never);
    const second = await won(b.claim, writer.position, 2);
    for (let index = 0; index < 5; index++) await second.append(wal("x", index), never);
    // Everything except the claims is deleted.
    for (let slot = 0; slot <= second.position.slot; slot++) {
      if (slot !== 0 && slot !== 2) await store.delete(logKey(slot), {});
    }
    await expect(writer.append(wal("late", 4), never)).rejects.toMatchObject({ code: "Fenced" });
    expect(store.entries().map(([key]) => key)).toEqual([logKey(0), logKey(2)]);
    expect(a.bucket.tried.at(-1)?.key).toBe(logKey(2));
  });
});

test("checkFence ignores an append that became durable during the check", async () => {
  const { a, writer } = await setUp();
  const looked = Promise.withResolvers<undefined>();
  a.bucket.gate = (call) => (call === "get" ? looked.promise : undefined);
  const check = writer.checkFence(never);
  await writer.append(wal("one"), never);
  looked.resolve(undefined);
  await check;
  expect(writer.fenced).toBeUndefined();
});

describe("an aborted append", () => {
  test("that becomes durable later doesn't renew the lease", async () => {
    const { a, clock, writer } = await setUp();
    clock.spend(100);
    const late = Promise.withResolvers<undefined>();
    a.bucket.gate = (call) => (call === "putIfAbsent" ? late.promise : undefined);
    const giveUp = new AbortController();
    const first = writer.append(wal("old"), giveUp.signal);
    await settle();
    giveUp.abort(new Error("enough"));
    await expect(first).rejects.toThrow("enough");
    clock.spend(1000);
    const gate = Promise.withResolvers<undefined>();
    a.bucket.gate = (call, key) =>
      call === "putIfAbsent" && key === logKey(2) ? gate.promise : undefined;
    const second = writer.append(wal("new", 3), never);
    await settle();
    expect([writer.position.slot, writer.lastSentMs]).toEqual([1, 0]);
    gate.resolve(undefined);
    expect((await second).sentMs).toBe(1100);
    late.resolve(undefined);
  });

  test("rejects at once with the signal's reason and does not affect others", async () => {
    const { a, writer } = await setUp();
    a.bucket.gate = (call) => (call === "putIfAbsent" ? settle() : undefined);
    const giveUp = new AbortController();
    const first = writer.append(wal("a"), giveUp.signal);
    const second = writer.append(wal("b"), never);
    giveUp.abort(new Error("enough"));
    await expect(first).rejects.toThrow("enough");
    await second;
    expect(["a,b", "b"]).toContain((await texts(a)).slice(1).join(","));
  });

  test("keeps its slot after the first put, and a later append settles it", async () => {
    const { a, writer } = await setUp();
    const giveUp = new AbortController();
    // The first put neither arrives nor returns, and the caller aborts.
    let stuck = true;
    a.bucket.fate = (call) => (call === "putIfAbsent" && stuck ? "failed" : "right");
    a.bucket.gate = (call) => (call === "putIfAbsent" && stuck ? settle() : undefined);
    const first = writer.append(wal("old"), giveUp.signal);
    await settle();
    giveUp.abort(new Error("enough"));
    await expect(first).rejects.toThrow("enough");
    await settle();
    stuck = false;
    const { position } = await writer.append(wal("new", 3), never);
    expect(position.slot).toBe(2);
    expectOneContentPerSlot(a.bucket);
    expect(await texts(a)).toEqual(["claim", "old", "new"]);
  });

  test("whose put arrives late stays in the chain before the next append", async () => {
    const { a, store, writer } = await setUp();
    const giveUp = new AbortController();
    const late = Promise.withResolvers<undefined>();
    a.bucket.gate = (call) => (call === "putIfAbsent" ? late.promise : undefined);
    const first = writer.append(wal("old"), giveUp.signal);
    await settle();
    giveUp.abort(new Error("enough"));
    await expect(first).rejects.toThrow("enough");
    a.bucket.gate = () => undefined;
    const next = writer.append(wal("new", 3), never);
    late.resolve(undefined);
    expect((await next).position.slot).toBe(2);
    expectOneContentPerSlot(a.bucket);
    expect(await texts(a)).toEqual(["claim", "old", "new"]);
    expect(store.entries()).toHaveLength(3);
  });

  test("leaves no trace if it was not put yet", async () => {
    const { a, writer } = await setUp();
    const gate = Promise.withResolvers<undefined>();
    a.bucket.gate = (call) => (call === "putIfAbsent" ? gate.promise : undefined);
    const giveUp = new AbortController();
    const first = writer.append(wal("a"), never);
    const second = writer.append(wal("b", 1), giveUp.signal);
    const third = writer.append(wal("c", 1), never);
    await settle();
    giveUp.abort(new Error("enough"));
    await expect(second).rejects.toThrow("enough");
    gate.resolve(undefined);
    expect((await first).position.slot).toBe(1);
    expect((await third).position.slot).toBe(2);
    expect(await texts(a)).toEqual(["claim", "a", "c"]);
  });

  test("does nothing if the signal was aborted before", async () => {
    const { a, writer } = await setUp();
    await expect(writer.append(wal("a"), AbortSignal.abort(new Error("no")))).rejects.toThrow("no");
    expect(await texts(a)).toEqual(["claim"]);
  });
});

test("with random faults, aborts and rival claims there is one chain, and every acknowledged entry is in it", async () => {
  for (let seed = 1; seed <= 60; seed++) {
    const { a, b, writer } = await setUp(seed);
    const random = new SmallRandom(seed);
    const faulty = (bucket: FaultyBucket): void => {
      bucket.fate = (call) => {
        const dice = random.float();
        if (call === "get") return dice < 0.1 ? "failed" : "right";
        return dice < 0.2 ? "failed" : dice < 0.4 ? "lost" : "right";
      };
    };
    faulty(a.bucket);
    faulty(b.bucket);
    const acknowledged: Position[] = [];
    const run = async (from: LogWriter, count: number): Promise<void> => {
      const pending = Array.from({ length: count }, async (_, index) => {
        const controller = new AbortController();
        const promise = from.append(wal(`${from.epoch}.${index}`), controller.signal);
        if (random.float() < 0.3) setImmediate(() => controller.abort(new Error("enough")));
        acknowledged.push((await promise).position);
      });
      for (const { status, reason } of (await Promise.allSettled(pending)).map((each) => ({
        reason: undefined,
        ...each,
      }))) {
        if (status === "rejected") {
          expect(String(reason)).toMatch(/enough|Epoch 1 of this member is over/);
        }
      }
    };
    const rival = async (): Promise<void> => {
      for (let end = START; ;) {
        for (
          let entry = await b.reader.next(end, never).catch(() => undefined);
          entry !== undefined;
        ) {
          end = entry.position;
          entry = await b.reader.next(end, never).catch(() => undefined);
        }
        const claimed = await b.claim(end, 2, never);
        if (claimed.outcome === "won") return await run(claimed.writer, 4);
      }
    };
    await Promise.all([run(writer, 8), rival()]);
    for (const each of [a, b]) each.bucket.fate = () => "right";
    const entries = await readAll(b.reader);
    for (const { slot } of acknowledged) expect(entries[slot]).toBeDefined();
    expect(entries.filter(({ header }) => header.kind === "claim")).toHaveLength(2);
    const foreign = entries.findIndex(({ header }) => header.epoch === 2);
    for (const { header } of entries.slice(foreign)) expect(header.epoch).toBe(2);
    expectOneContentPerSlot(a.bucket);
  }
});

test("an entry that waits in the queue keeps its time, but reports the pieces synced since", async () => {
  const { a, clock, writer } = await setUp();
  const outage = Promise.withResolvers<void>();
  a.bucket.gate = () => outage.promise;
  const id = "0".repeat(32);
  const tails = { primary: id, successor: id, logged: 1, synced: 1 };
  const successor = { member: "b", connection: id, detectionMs: 1, tails };
  let synced = 1;
  const queued = { ...draft("heartbeat"), successor, lastSyncedPiece: () => synced };
  const startMs = clock.wallMs();

  const drafts = [queued, queued, queued, { ...queued, wallTimeMs: 5 }];
  const appended = Promise.all(drafts.map((each) => writer.append(each, never)));
  await settle();
  clock.stepWall(3_600_000);
  synced = 9;
  outage.resolve();

  const headers = (await appended).map(({ header }) => header);
  expect(headers.map(({ wallTimeMs }) => wallTimeMs)).toEqual([startMs, startMs, startMs, 5]);
  // `awaitAcknowledged` relies on the writer encoding only one entry ahead.
  expect(headers.map((each) => each.successor?.tails?.synced).slice(2)).toEqual([9, 9]);
});
