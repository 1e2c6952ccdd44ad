import { expect, test } from "@jest/globals";
import { ManualClock } from "../../../sidecar/src/base/testing/test-clock.ts";
import { WorkQueue } from "./work-queue.ts";

const config = { parallel: 2, backoffMsMin: 500, backoffMsMax: 800 };
const ignore = (): void => undefined;

/** Lets all promises settle. Nothing here waits for real time. */
async function settle(): Promise<void> {
  for (let turn = 0; turn < 20; turn++) await Promise.resolve();
}

test("a key that is added several times is processed once, and once more if it is added in the meantime", async () => {
  const runs: PromiseWithResolvers<undefined>[] = [];
  const work = (): Promise<undefined> => {
    const run = Promise.withResolvers<undefined>();
    runs.push(run);
    return run.promise;
  };
  const queue = new WorkQueue(config, { clock: new ManualClock(), work, onFailure: ignore });
  for (let times = 0; times < 3; times++) queue.add("a");
  await settle();
  expect(runs).toHaveLength(1);
  queue.add("a");
  queue.add("a");
  await settle();
  expect(runs).toHaveLength(1);
  runs[0]?.resolve(undefined);
  await settle();
  expect(runs).toHaveLength(2);
  runs[1]?.resolve(undefined);
  await settle();
  expect([runs.length, queue.depth]).toEqual([2, 0]);
});

test("a failed key is processed again after its backoff, even if it is added before; other keys continue", async () => {
  const clock = new ManualClock();
  const processed: string[] = [];
  const failures: number[] = [];
  const work = async (key: string): Promise<undefined> => {
    processed.push(key);
    if (key === "bad" && failures.length < 2) throw new Error("no");
    return undefined;
  };
  const onFailure = (_key: string, _error: unknown, count: number): void =>
    void failures.push(count);
  const queue = new WorkQueue(config, { clock, work, onFailure });
  queue.add("bad");
  await settle();
  queue.add("bad");
  queue.add("good");
  clock.advance(499);
  await settle();
  expect(processed).toEqual(["bad", "good"]);
  clock.advance(1);
  await settle();
  clock.advance(799);
  await settle();
  expect(processed).toEqual(["bad", "good", "bad"]);
  clock.advance(1);
  await settle();
  expect(processed).toEqual(["bad", "good", "bad", "bad"]);
  expect(failures).toEqual([1, 2]);
});

test("a key is processed again after the time that it asks for, until the queue stops", async () => {
  const clock = new ManualClock();
  let runs = 0;
  const work = async (): Promise<number> => {
    runs++;
    return 1000;
  };
  const queue = new WorkQueue(config, { clock, work, onFailure: ignore });
  queue.add("a");
  await settle();
  clock.advance(1000);
  await settle();
  expect(runs).toBe(2);
  await queue.stop();
  expect(clock.sleeping).toBe(0);
  queue.add("a");
  await settle();
  expect(runs).toBe(2);
});

test("namespaces take turns", async () => {
  const processed: string[] = [];
  const work = async (key: string): Promise<undefined> => void processed.push(key);
  const queue = new WorkQueue(config, { clock: new ManualClock(), work, onFailure: ignore });
  for (let index = 0; index < 100; index++) queue.add(`many/${index}`);
  queue.add("other/only");
  await settle();
  expect(processed.slice(0, 4)).toContain("other/only");
});
