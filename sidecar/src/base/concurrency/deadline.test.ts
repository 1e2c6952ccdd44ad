import { describe, expect, test } from "@jest/globals";
import { ManualClock } from "../testing/test-clock.ts";
import { withDeadline, withGrace } from "./deadline.ts";

const hangs = (): Promise<never> => new Promise(() => undefined);
const settle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

describe("withDeadline", () => {
  test("returns what the work returns and leaves no timer behind", async () => {
    const clock = new ManualClock();
    expect(await withDeadline({ clock, ms: 100, what: "adding" }, async () => 7)).toBe(7);
    expect(clock.sleeping).toBe(0);
  });

  test("rejects when time is up, even if the work hangs, and aborts its signal", async () => {
    const clock = new ManualClock();
    let given: AbortSignal | undefined;
    const late = withDeadline({ clock, ms: 100, what: "the health check" }, (signal) => {
      given = signal;
      return hangs();
    });
    clock.advance(100);
    await expect(late).rejects.toMatchObject({
      code: "DeadlineExceeded",
      kind: "transient",
      message: "the health check took longer than 100 ms",
    });
    expect(given?.aborted).toBe(true);
  });

  test("its own error comes before the one that the work throws on the abort", async () => {
    const clock = new ManualClock();
    const late = withDeadline(
      { clock, ms: 100, timeoutError: () => new Error("late") },
      (signal) => {
        const { promise, reject } = Promise.withResolvers<never>();
        signal.addEventListener("abort", () => reject(new Error("the request was cut")));
        return promise;
      },
    );
    clock.advance(100);
    await expect(late).rejects.toThrow("late");
  });

  test("rejects with the caller's reason, without starting if that comes first", async () => {
    const clock = new ManualClock();
    const stop = new AbortController();
    const deadline = { clock, ms: 100, signal: stop.signal, what: "waiting" };
    const waiting = withDeadline(deadline, hangs);
    const reason = new Error("stop");
    stop.abort(reason);
    await expect(waiting).rejects.toBe(reason);
    let started = false;
    await expect(withDeadline(deadline, async () => (started = true))).rejects.toBe(reason);
    expect([started, clock.sleeping]).toEqual([false, 0]);
  });
});

describe("withGrace", () => {
  test("aborts the work some time after the stop, or at once with its signal", async () => {
    const clock = new ManualClock();
    for (const force of [false, true]) {
      const stop = new AbortController();
      const now = new AbortController();
      let given: AbortSignal | undefined;
      const grace = { clock, signal: now.signal, stop: stop.signal, graceMs: 100 };
      void withGrace(grace, (signal) => {
        given = signal;
        return hangs();
      });
      stop.abort("stop");
      clock.advance(99);
      await settle();
      expect(given?.aborted).toBe(false);
      if (force) now.abort("now");
      else clock.advance(1);
      await settle();
      expect(given?.reason).toBe(force ? "now" : "stop");
    }
  });
});
