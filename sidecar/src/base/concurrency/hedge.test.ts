import { describe, expect, test } from "@jest/globals";
import { MetaMasterError } from "../errors.ts";
import { ManualClock } from "../testing/test-clock.ts";
import { hedge } from "./hedge.ts";

interface Attempt {
  readonly signal: AbortSignal;
  readonly resolve: (answer: string) => void;
  readonly reject: (error: unknown) => void;
}

const broken = new MetaMasterError("BucketUnavailable", "The connection broke.");

/** Lets all promises that can settle do so. */
const settle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

class Hedged {
  readonly clock = new ManualClock();
  readonly attempts: Attempt[] = [];
  readonly abort = new AbortController();
  mayRepeat = true;
  readonly answer = hedge(
    {
      clock: this.clock,
      signal: this.abort.signal,
      delaysMs: [100, 200],
      mayRepeat: () => this.mayRepeat,
    },
    (signal) => {
      const { promise, resolve, reject } = Promise.withResolvers<string>();
      this.attempts.push({ signal, resolve, reject });
      signal.addEventListener("abort", () => reject(signal.reason));
      return promise;
    },
  );

  async after(ms: number): Promise<number> {
    this.clock.advance(ms);
    await settle();
    return this.attempts.length;
  }
}

describe("hedge", () => {
  test("repeats an attempt without an answer twice, while the earlier ones still run", async () => {
    const hedged = new Hedged();
    expect(await hedged.after(99)).toBe(1);
    expect(await hedged.after(1)).toBe(2);
    expect(await hedged.after(199)).toBe(2);
    expect(await hedged.after(1)).toBe(3);
    expect(await hedged.after(10_000)).toBe(3);
    expect(hedged.attempts.map(({ signal }) => signal.aborted)).toEqual([false, false, false]);
    hedged.attempts[0]?.resolve("late");
    expect(await hedged.answer).toBe("late");
  });

  test("the first answer counts, aborts the other attempts, and ends the timer", async () => {
    const hedged = new Hedged();
    await hedged.after(100);
    hedged.attempts[1]?.resolve("second");
    expect(await hedged.answer).toBe("second");
    expect(hedged.attempts[0]?.signal.aborted).toBe(true);
    expect(hedged.clock.sleeping).toBe(0);
    expect(await hedged.after(1000)).toBe(2);
  });

  test("a transient error counts only if no other attempt runs", async () => {
    const hedged = new Hedged();
    await hedged.after(100);
    hedged.attempts[1]?.reject(broken);
    await settle();
    hedged.attempts[0]?.resolve("first");
    expect(await hedged.answer).toBe("first");

    const alone = new Hedged();
    alone.attempts[0]?.reject(broken);
    await expect(alone.answer).rejects.toBe(broken);
    expect(alone.clock.sleeping).toBe(0);
  });

  test("any other error is an answer", async () => {
    const hedged = new Hedged();
    await hedged.after(100);
    const conflict = new MetaMasterError("KubeConflict", "It has changed.");
    hedged.attempts[1]?.reject(conflict);
    await expect(hedged.answer).rejects.toBe(conflict);
  });

  test("repeats nothing once it may not", async () => {
    const hedged = new Hedged();
    hedged.mayRepeat = false;
    expect(await hedged.after(100)).toBe(1);
    hedged.mayRepeat = true;
    expect(await hedged.after(1000)).toBe(1);
    hedged.attempts[0]?.resolve("first");
    expect(await hedged.answer).toBe("first");
  });

  test("rejects with the caller's reason when it aborts", async () => {
    const hedged = new Hedged();
    await hedged.after(100);
    const reason = new Error("enough");
    hedged.abort.abort(reason);
    await expect(hedged.answer).rejects.toBe(reason);
  });
});
