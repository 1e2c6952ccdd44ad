import { describe, expect, test } from "@jest/globals";
import { ManualClock } from "../base/testing/test-clock.ts";
import type { Bucket } from "./bucket.ts";
import { bytesSource } from "./byte-source.ts";
import { hedged } from "./hedged-bucket.ts";
import { MemoryBucket } from "./testing/memory-bucket.ts";
import { WrappedBucket } from "./wrapped-bucket.ts";

const settle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

/** A store that never answers the requests for which `hangs` is true, but executes them. */
class Hanging {
  readonly clock = new ManualClock();
  readonly memory = new MemoryBucket();
  readonly repeats: string[] = [];
  requests = 0;
  tookMs = 0;
  hangs = (_request: number): boolean => false;
  readonly bucket: Bucket;

  constructor(repeatMsMax = 1000) {
    const store = new WrappedBucket(this.memory, async (_info, call, work) => {
      const request = ++this.requests;
      const answer = await work(call);
      if (this.hangs(request)) await this.clock.sleep(Infinity, call.signal);
      if (this.tookMs > 0) await this.clock.sleep(this.tookMs, call.signal);
      return answer;
    });
    this.bucket = hedged(store, {
      clock: this.clock,
      repeatMsMax,
      onRepeat: ({ operation, key }) => this.repeats.push(`${operation} ${key}`),
    });
  }

  /** Runs a call to its end, and returns how long that took. */
  async time(call: Promise<unknown>): Promise<number> {
    const startMs = this.clock.monotonicMs();
    const state = { isDone: false };
    const done = call.finally(() => (state.isDone = true));
    for (await settle(); !state.isDone; await settle()) this.clock.advance(10);
    await done;
    return this.clock.monotonicMs() - startMs;
  }
}

const text = (value: string): Uint8Array => new TextEncoder().encode(value);

describe("hedged", () => {
  test("a small request that hangs is sent again, and a create may find its own object", async () => {
    const store = new Hanging();
    const { bucket } = store;
    store.hangs = (request) => request % 2 === 1;
    const calls: readonly (readonly [string, () => Promise<unknown>, unknown])[] = [
      ["putIfAbsent a", () => bucket.putIfAbsent("a", text("mine"), {}), "exists"],
      ["get a", () => bucket.get("a", { maxBytes: 10 }), text("mine")],
      ["head a", () => bucket.head("a", {}), 4],
      ["put b", () => bucket.put("b", bytesSource(text("b")), {}), undefined],
    ];
    for (const [name, call, answer] of calls) {
      const promise = call();
      expect(await store.time(promise)).toBeLessThanOrEqual(1000);
      expect(await promise).toEqual(answer);
      expect(store.repeats.at(-1)).toBe(name);
    }
    expect(store.repeats).toHaveLength(calls.length);
  });

  test("the caller learns that its body was sent twice", async () => {
    const store = new Hanging();
    let repeats = 0;
    const put = (key: string): Promise<string> =>
      store.bucket.putIfAbsent(key, text("x"), { onRepeat: () => repeats++ });
    await store.time(put("a"));
    expect(repeats).toBe(0);
    store.hangs = (request) => request === 2;
    await store.time(put("b"));
    expect(repeats).toBe(1);
  });

  test("three requests fit into a short deadline, and into the longest wait", async () => {
    for (const [repeatMsMax, deadlineMs, expectedMs] of [
      [1000, 900, 500],
      [300, 5000, 500],
    ] as const) {
      const store = new Hanging(repeatMsMax);
      store.hangs = (request) => request < 3;
      const tookMs = await store.time(store.bucket.head("a", { deadlineMs }));
      expect([store.requests, tookMs]).toEqual([3, expectedMs]);
    }
  });

  test("a call outlasts a silence of almost two waits, with or without an early repeat", async () => {
    const store = new Hanging(1000);
    // The first calls use up the early repeats.
    for (let call = 0; call < 20; call++) {
      const silentUntilMs = store.clock.monotonicMs() + 1900;
      store.hangs = () => store.clock.monotonicMs() < silentUntilMs;
      const answer = store.bucket.head("a", { signal: AbortSignal.timeout(10_000) });
      expect(await store.time(answer)).toBeLessThanOrEqual(2200);
    }
  });

  test("tables and deletes are not repeated", async () => {
    const store = new Hanging();
    store.tookMs = 5000;
    await store.time(store.bucket.put("b", bytesSource(new Uint8Array(300_000)), {}));
    await store.time(store.bucket.delete("b", {}));
    expect(store.repeats).toEqual([]);
  });

  test("a large entry is repeated when it takes much longer than others of its size", async () => {
    const entry = new Uint8Array(8 << 20);
    const store = new Hanging();
    store.tookMs = 2000;
    for (const key of ["a", "b"]) await store.time(store.bucket.putIfAbsent(key, entry, {}));
    expect(store.repeats).toEqual([]);
    store.tookMs = 100;
    for (let slot = 0; slot < 50; slot++) {
      await store.time(store.bucket.putIfAbsent(`log/${slot}`, entry, {}));
    }
    store.hangs = (request) => request === 53;
    expect(await store.time(store.bucket.putIfAbsent("c", entry, {}))).toBeLessThanOrEqual(1200);
    expect(store.repeats).toEqual(["putIfAbsent c"]);
  });

  test("all requests of a call share its deadline", async () => {
    const clock = new ManualClock();
    const deadlines: (number | undefined)[] = [];
    const store = new WrappedBucket(new MemoryBucket(), async (_info, { deadlineMs, signal }) => {
      deadlines.push(deadlineMs);
      await clock.sleep(Infinity, signal);
      throw new Error("it never ends");
    });
    const bucket = hedged(store, { clock, repeatMsMax: 1000, onRepeat: () => undefined });
    const abort = new AbortController();
    const call = bucket.head("a", { deadlineMs: 1500, signal: abort.signal });
    for (let passed = 0; passed < 1500; passed += 100) {
      await settle();
      clock.advance(100);
    }
    abort.abort(new Error("enough"));
    await expect(call).rejects.toThrow("enough");
    expect(deadlines).toEqual([1500, 1300, 800, 300]);
  });

  test("a response that has begun with a large body is not fetched twice", async () => {
    const clock = new ManualClock();
    let requests = 0;
    const store = new WrappedBucket(new MemoryBucket(), async (_info, call, work) => {
      requests += 1;
      call.onBody?.(300_000);
      await clock.sleep(5000, call.signal);
      return await work(call);
    });
    const bucket = hedged(store, { clock, repeatMsMax: 1000, onRepeat: () => undefined });
    const got = bucket.get("a", { maxBytes: 8 << 20 });
    for (let second = 0; second < 5; second++) {
      await settle();
      clock.advance(1000);
    }
    expect(await got).toBeUndefined();
    expect(requests).toBe(1);
  });

  test("a store that is always slow is not sent more requests", async () => {
    const store = new Hanging(10_000);
    store.tookMs = 600;
    for (let call = 0; call < 500; call++) await store.time(store.bucket.head("a", {}));
    expect(store.repeats.length).toBeLessThan(10);

    const short = new Hanging(300);
    short.tookMs = 600;
    for (let call = 0; call < 500; call++) await short.time(short.bucket.head("a", {}));
    expect(short.repeats.length).toBeLessThan(10);
  });

  test("the slowest per cent is repeated before a store of any speed has answered", async () => {
    for (const usualMs of [20, 60]) {
      const store = new Hanging(10_000);
      const slow: number[] = [];
      for (let call = 1; call <= 1000; call++) {
        // Half of the others take twice as long as usual.
        store.tookMs = call % 2 === 0 ? usualMs : 2 * usualMs;
        const isSlow = call % 100 === 0;
        const next = store.requests + 1;
        store.hangs = (request) => isSlow && request === next;
        const key = `${usualMs}-${call}`;
        const repeats = store.repeats.length;
        const tookMs = await store.time(store.bucket.putIfAbsent(key, text(key), {}));
        if (isSlow && call > 500) slow.push(tookMs);
        if (isSlow) expect(store.repeats.length).toBe(repeats + 1);
      }
      expect(Math.max(...slow)).toBeLessThanOrEqual(6 * usualMs);
      expect(store.repeats.length).toBeLessThanOrEqual(30);
    }
  });

  test("if many requests are slow, at most two percent are repeated early", async () => {
    const store = new Hanging(10_000);
    for (let call = 0; call < 2000; call++) {
      store.tookMs = call % 10 === 0 ? 900 : 10;
      await store.time(store.bucket.head("a", {}));
    }
    expect(store.repeats.length).toBeGreaterThan(10);
    expect(store.repeats.length).toBeLessThanOrEqual(50);
  });
});
