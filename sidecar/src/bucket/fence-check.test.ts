import { setImmediate } from "node:timers/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { codeOf, MetaMasterError } from "../base/errors.ts";
import { silent } from "../base/testing/silent-logger.ts";
import { ManualClock } from "../base/testing/test-clock.ts";
import type { CallOptions } from "./bucket.ts";
import { FenceCheck, fenceKey } from "./fence-check.ts";
import { MemoryBucket } from "./testing/memory-bucket.ts";

type State = "good" | "slow" | "unsafe" | "unreachable" | "denying" | "being emptied";

const MINUTE_MS = 60_000;

/** A store whose state affects only the test's object, so that every refused entry is our doing. */
class Store extends MemoryBucket {
  state: State = "good";
  requests = 0;
  versions = 0;

  override async putIfAbsent(
    key: string,
    body: Uint8Array,
    call: CallOptions,
  ): Promise<"created" | "exists"> {
    if (key !== fenceKey("alpha")) return await super.putIfAbsent(key, body, call);
    this.requests++;
    if (this.state === "unreachable") throw new MetaMasterError("BucketTimeout", "no answer");
    if (this.state === "denying") throw new MetaMasterError("BucketAccessDenied", "no");
    if (this.state === "slow") await clock.sleep(4000);
    if (this.state === "unsafe") await this.delete(key, call);

    const outcome = await super.putIfAbsent(key, body, call);
    if (outcome === "created") this.versions++;
    if (this.state === "being emptied") {
      await this.delete(key, call);
      if (outcome === "created") this.state = "good";
    }
    return outcome;
  }
}

let clock: ManualClock;
let store: Store;
let fence: FenceCheck;
let stop: AbortController;
let slot: number;

beforeEach(() => {
  clock = new ManualClock();
  store = new Store();
  const times = { intervalMs: MINUTE_MS, deadlineMs: 5000 };
  fence = new FenceCheck({ bucket: store, member: "alpha", clock, logger: silent, ...times });
  stop = new AbortController();
  slot = 0;
});
afterEach(() => stop.abort());

async function pass(ms: number): Promise<void> {
  for (let passed = 0; passed < ms; passed += 1000) {
    clock.advance(1000);
    await setImmediate();
  }
}

/** Creates the next entry, and returns the outcome or error code, or `waits` without the clock. */
function append(): Promise<string> {
  const created = fence.guard(store).putIfAbsent(`log/${slot++}`, Buffer.from("x"), {});
  return Promise.race([created.catch(codeOf), setImmediate("waits")]);
}

describe("a primary", () => {
  beforeEach(async () => {
    await append();
    void fence.run(stop.signal);
  });

  test("sends one request per minute to a good store, which gets no new version", async () => {
    const { requests } = store;
    for (let minute = 0; minute < 10; minute++) {
      await pass(MINUTE_MS);
      expect(await append()).toBe("created");
    }
    expect([store.requests - requests, store.versions]).toEqual([10, 1]);
  });

  test.each<[State, afterOneMinute: string, afterThree: string, problem: string | undefined]>([
    ["slow", "created", "created", undefined],
    ["being emptied", "created", "created", undefined],
    ["unreachable", "created", "BucketTimeout", undefined],
    ["denying", "created", "BucketAccessDenied", undefined],
    ["unsafe", "BucketUnsafe", "BucketUnsafe", "BucketUnsafe"],
  ])(
    "on a store that is %s gets %s after a minute and %s after three, and continues after a repair",
    async (state, afterOneMinute, afterThree, problem) => {
      store.state = state;
      await pass(MINUTE_MS);
      expect(await append()).toBe(afterOneMinute);
      await pass(2 * MINUTE_MS);
      expect(await append()).toBe(afterThree);
      expect(fence.problem && codeOf(fence.problem)).toBe(problem);

      store.state = "good";
      await pass(5000);
      expect([fence.problem, await append()]).toEqual([undefined, "created"]);
    },
  );

  test("keeps its verdict while an unsafe store is unreachable", async () => {
    store.state = "unsafe";
    await pass(MINUTE_MS);
    store.state = "unreachable";
    await pass(MINUTE_MS);
    expect(codeOf(fence.problem)).toBe("BucketUnsafe");
    expect(await append()).not.toBe("created");
  });

  test("adds a version to an unsafe store only every 5 s, however often it retries", async () => {
    store.state = "unsafe";
    await pass(MINUTE_MS);
    const { versions } = store;
    for (let second = 0; second < 60; second++) {
      await pass(1000);
      await fence.check(new AbortController().signal).catch(() => undefined);
      await append();
    }
    expect(store.versions - versions).toBe(12);
    expect(store.entries()).toHaveLength(2);
  });
});

test("a member that takes over relies only on a test of the last 10 s", async () => {
  const { signal } = new AbortController();
  await append();
  store.state = "unsafe";
  await fence.check(signal);
  await pass(10_000);
  await expect(fence.check(signal)).rejects.toMatchObject({ code: "BucketUnsafe" });
});

test("a process that was paused during a test doesn't rely on that test", async () => {
  await append();
  await pass(10_000);
  store.state = "slow";
  const checked = fence.check(stop.signal).catch(codeOf);
  clock.advance(10 * MINUTE_MS);
  store.state = "good";
  const { requests } = store;
  expect(await checked).toBeUndefined();
  expect(store.requests).toBe(requests + 1);
});

test("reads and deletions need no test", async () => {
  await fence.guard(store).head("log/0", {});
  await fence.guard(store).delete("log/0", {});
  expect(store.requests).toBe(0);
});

test("members that test at once don't compete for a key, of which Google limits the writes", async () => {
  const written = new Set<string>();
  const bucket = {
    url: "gs://bucket",
    putIfAbsent: async (key: string): Promise<"exists"> => {
      if (written.has(key)) throw new MetaMasterError("BucketUnavailable", "429");
      written.add(key);
      return "exists";
    },
  };
  const deps = { bucket, clock, logger: silent, intervalMs: MINUTE_MS, deadlineMs: 5000 };
  const checks = ["meta-0", "meta-1", "meta-2"].map(
    (member) => new FenceCheck({ ...deps, member }),
  );
  await Promise.all(checks.map((each) => each.check(stop.signal)));
  expect(written.size).toBe(3);
});
