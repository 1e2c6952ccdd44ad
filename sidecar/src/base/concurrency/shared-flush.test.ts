import { describe, expect, test } from "@jest/globals";
import { rejectAll, resolveAll, SharedFlush } from "./shared-flush.ts";

const never = new AbortController().signal;

describe("SharedFlush", () => {
  test("one flush serves every caller from before it, and none from after", async () => {
    const callers = new SharedFlush<number>();
    const first = callers.wait(never);
    const second = callers.wait(never);
    const batch = callers.take();
    const third = callers.wait(never);
    resolveAll(batch, 7);
    expect(await first).toBe(7);
    expect(await second).toBe(7);
    expect(callers.hasWaiters).toBe(true);
    rejectAll(callers.take(), new Error("no"));
    await expect(third).rejects.toThrow("no");
  });

  test("a caller that gives up gets its own reason and no longer counts", async () => {
    const callers = new SharedFlush<number>();
    const impatient = new AbortController();
    const waiting = callers.wait(impatient.signal);
    impatient.abort(new Error("too slow"));
    await expect(waiting).rejects.toThrow("too slow");
    expect(callers.hasWaiters).toBe(false);
    await expect(callers.wait(impatient.signal)).rejects.toThrow("too slow");
  });

  test("callers that are put back are served by the next flush", async () => {
    const callers = new SharedFlush<number>();
    const waiting = callers.wait(never);
    callers.putBack(callers.take());
    resolveAll(callers.take(), 1);
    expect(await waiting).toBe(1);
  });
});
