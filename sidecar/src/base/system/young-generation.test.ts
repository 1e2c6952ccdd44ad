import { constants, PerformanceObserver } from "node:perf_hooks";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, test } from "@jest/globals";
import { countReceivedBytes } from "./young-generation.ts";

const MIB = 1024 * 1024;

/** Counts the forced collections while `work` ran. Node reports them later, with earlier ones. */
async function forced(work: () => void, expected: number): Promise<number> {
  const starts: number[] = [];
  const observer = new PerformanceObserver((list) => {
    for (const entry of list.getEntries()) {
      const { kind, flags } = Reflect.get(entry, "detail") as {
        readonly kind: number;
        readonly flags: number;
      };
      if (kind === constants.NODE_PERFORMANCE_GC_MINOR && flags !== 0) starts.push(entry.startTime);
    }
  });
  observer.observe({ entryTypes: ["gc"] });
  const fromMs = performance.now();
  work();
  const toMs = performance.now();
  const during = (): number => starts.filter((at) => at >= fromMs && at <= toMs).length;
  for (let looks = 0; looks < (during() < expected ? 1000 : 5); looks++) await sleep(10);
  observer.disconnect();
  return during();
}

test("collects the young generation after every 32 MiB", async () => {
  countReceivedBytes(32 * MIB);
  expect(await forced(() => countReceivedBytes(32 * MIB - 1), 0)).toBe(0);
  expect(await forced(() => countReceivedBytes(1), 1)).toBe(1);
  expect(await forced(() => countReceivedBytes(1), 0)).toBe(0);
});
