import { setImmediate } from "node:timers/promises";
import { beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import { BucketUnsafe, probeBucket } from "../../bucket/probe.ts";
import type { CallOptions } from "../../bucket/bucket.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { ConformanceCheck } from "./conformance-check.ts";
import { isRetryable, type RereadFiles } from "./store.ts";
import { testProblems } from "../../base/testing/test-problems.ts";
import type { Problems } from "../../base/problems.ts";

class Store extends MemoryBucket {
  puts = 0;
  failure: MetaMasterError | undefined;
  ignores = false;

  override async putIfAbsent(
    key: string,
    body: Uint8Array,
    call: CallOptions,
  ): Promise<"created" | "exists"> {
    this.puts += 1;
    if (this.failure !== undefined) throw this.failure;
    if (!this.ignores) return await super.putIfAbsent(key, body, call);
    await super.delete(key, call);
    return await super.putIfAbsent(key, body, call);
  }
}

let clock: ManualClock;
let store: Store;
let problems: Problems;
const never = new AbortController().signal;

beforeEach(() => {
  clock = new ManualClock();
  store = new Store();
  problems = testProblems();
});

function checkOf(files: RereadFiles = {}): ConformanceCheck {
  const probeDeps = { clock, random: new SystemRandom(), onRetry: () => undefined };
  return new ConformanceCheck({
    probe: async (signal) => void (await probeBucket(store, probeDeps, signal)),
    isRetryable: (error) => isRetryable(error, files),
    clock,
    random: new SystemRandom(),
    problems,
  });
}

/** Advances the clock until `condition` holds. */
async function until(condition: () => boolean): Promise<void> {
  for (let turns = 0; !condition(); turns++) {
    if (turns > 1000) throw new Error("the condition never held");
    await setImmediate();
    if (turns % 10 === 9) clock.advance(500);
  }
}

test("starts as soon as a caller waits for it, and runs once", async () => {
  const conformance = checkOf();
  const running = conformance.run(never);
  await setImmediate();
  expect(store.puts).toBe(0);
  expect(await conformance.within(60_000, never)).toBe(true);
  await running;
  const { puts } = store;
  expect(puts).toBeGreaterThan(50);
  await conformance.attempt(never);
  expect(await conformance.within(60_000, never)).toBe(true);
  expect(store.puts).toBe(puts);
});

test("starts after a while if no caller waits for it", async () => {
  const conformance = checkOf();
  expect(await ended(conformance.run(never))).toBeUndefined();
  expect(clock.monotonicMs()).toBeGreaterThan(1000);
  expect(await conformance.within(1, never)).toBe(true);
});

test("an unsafe bucket fails the run, and callers go on waiting", async () => {
  store.ignores = true;
  const conformance = checkOf();
  const failed = conformance.run(never).catch((error: unknown) => error);
  const stop = new AbortController();
  const waiting = conformance.within(60_000, stop.signal).catch((error: unknown) => error);
  expect(await failed).toBeInstanceOf(BucketUnsafe);
  const reason = new Error("stop");
  stop.abort(reason);
  expect(await waiting).toBe(reason);
});

/** The error that `run` ends with, if any, while no caller waits. */
async function ended(running: Promise<void>): Promise<unknown> {
  let end: { readonly error: unknown } | undefined;
  void running.then(
    () => (end = { error: undefined }),
    (error: unknown) => (end = { error }),
  );
  await until(() => end !== undefined);
  return end?.error;
}

test("retries after a denial, and shows the error until then", async () => {
  store.failure = new MetaMasterError("BucketAccessDenied", "no", { hint: "ask" });
  const conformance = checkOf();
  const running = conformance.run(never);
  await until(() => problems.list().length > 0);
  expect(problems.list()).toMatchObject([
    {
      source: "Bucket",
      code: "BucketAccessDenied",
      message: "Can't reach the bucket, retrying: no. ask",
    },
  ]);
  const asked = conformance.within(1, never);
  clock.advance(1);
  expect(await asked).toBe(false);
  store.failure = undefined;
  expect(await ended(running)).toBeUndefined();
  expect(await conformance.within(1, never)).toBe(true);
  expect(problems.list()).toEqual([]);
});

test("retries a missing bucket, because the log was read from it before", async () => {
  store.failure = new MetaMasterError("BucketNotFound", "not there", {
    hint: "mount it",
  });
  const conformance = checkOf();
  const running = conformance.run(never);
  await until(() => problems.list().length > 0);
  expect(problems.list()).toMatchObject([
    { source: "Bucket", code: "BucketNotFound", message: expect.stringContaining("mount it") },
  ]);
  store.failure = undefined;
  expect(await ended(running)).toBeUndefined();
  // The first attempt, before the log was read, may have a misspelt URL.
  const misspelt = new MetaMasterError("BucketNotFound", "not there", {
    hint: "create it",
  });
  store.failure = misspelt;
  await expect(checkOf().attempt(never)).rejects.toBe(misspelt);
});
