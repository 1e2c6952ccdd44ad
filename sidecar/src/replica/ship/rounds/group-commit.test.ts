import { describe, expect, test } from "@jest/globals";
import { ManualClock } from "../../../base/testing/test-clock.ts";
import { GroupCommit } from "./group-commit.ts";
import { resolveAll, SharedFlush } from "../../../base/concurrency/shared-flush.ts";

const never = new AbortController().signal;
const PUT_MS = 100;

interface Setup {
  readonly clock: ManualClock;
  readonly waiters: SharedFlush<number>;
  readonly commit: GroupCommit;
  readonly ask: (callers: number) => void;
  /** Answers all who wait, as a round does when it is durable. */
  readonly answer: () => void;
}

function setup(putMs = PUT_MS): Setup {
  const clock = new ManualClock();
  const waiters = new SharedFlush<number>();
  const commit = new GroupCommit(clock, waiters);
  for (let i = 0; i < 100; i++) commit.recordPutLatency(putMs);
  return {
    clock,
    waiters,
    commit,
    ask: (callers) => {
      for (let i = 0; i < callers; i++) void waiters.wait(never);
    },
    answer: () => {
      const batch = waiters.take();
      commit.recordAnswered(batch.length);
      resolveAll(batch, 1);
    },
  };
}

async function settles(promise: Promise<void>): Promise<boolean> {
  let settled = false;
  void promise.then(() => (settled = true));
  for (let turn = 0; turn < 5; turn++) await new Promise((resolve) => setImmediate(resolve));
  return settled;
}

describe("group commit", () => {
  test("a single caller never waits", async () => {
    const { commit, ask, answer, clock } = setup();
    for (let round = 0; round < 3; round++) {
      ask(1);
      expect(await settles(commit.gather(never))).toBe(true);
      answer();
    }
    expect(clock.sleeping).toBe(0);
  });

  test("the first of many callers waits until all are there", async () => {
    const { commit, ask, answer, clock } = setup();
    ask(64);
    answer();
    ask(1);
    const gathered = commit.gather(never);
    expect(await settles(gathered)).toBe(false);
    ask(62);
    expect(await settles(gathered)).toBe(false);
    ask(1);
    expect(await settles(gathered)).toBe(true);
    expect(clock.sleeping).toBe(0);
  });

  test("two groups that alternate become one", async () => {
    const { commit, ask, answer, waiters } = setup();
    ask(40);
    const first = waiters.take();
    ask(24);
    commit.recordAnswered(first.length);
    resolveAll(first, 1);
    const gathered = commit.gather(never);
    ask(39);
    expect(await settles(gathered)).toBe(false);
    ask(1);
    expect(await settles(gathered)).toBe(true);
    expect(waiters.count).toBe(64);
    answer();
  });

  test("the wait is shorter than a put, and is tried less often after it was in vain", async () => {
    const { commit, ask, answer, clock } = setup();
    let waited = 0;
    for (let round = 0; round < 40; round++) {
      ask(8);
      answer();
      ask(1);
      const gathered = commit.gather(never);
      if (!(await settles(gathered))) {
        waited++;
        clock.advance(PUT_MS * 0.75);
        expect(await settles(gathered)).toBe(true);
      }
      expect(clock.sleeping).toBe(0);
      answer();
    }
    expect(waited).toBeGreaterThan(1);
    expect(waited).toBeLessThan(10);
  });

  test.each([
    [50, 5],
    [500, 6],
  ])("with puts of 2 ms, the first of %i callers waits up to %i ms", async (callers, ms) => {
    const { commit, ask, answer, clock } = setup(2);
    ask(callers);
    answer();
    ask(1);
    const gathered = commit.gather(never);
    clock.advance(ms - 0.5);
    expect(await settles(gathered)).toBe(false);
    clock.advance(0.5);
    expect(await settles(gathered)).toBe(true);
  });

  test("the wait ends with the epoch", async () => {
    const { commit, ask, answer } = setup();
    const life = new AbortController();
    ask(2);
    answer();
    ask(1);
    const gathered = commit.gather(life.signal);
    life.abort(new Error("over"));
    await expect(gathered).rejects.toThrow("over");
  });
});
