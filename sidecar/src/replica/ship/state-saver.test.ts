import { setImmediate } from "node:timers/promises";
import { describe, expect, test } from "@jest/globals";
import { silent } from "../../base/testing/silent-logger.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { EMPTY_FILE_SET } from "../../log/format/file-set.ts";
import { MutableFileSet } from "../../log/format/mutable-file-set.ts";
import { settledAtMs } from "../disk/files/listing.ts";
import { StateSaver } from "./state-saver.ts";
import { testProblems } from "../../base/testing/test-problems.ts";

const IDLE_MS = [5000, 5000, 5000];

test.each([
  ["a fine time", 1n, 101],
  ["a time in whole seconds", 0n, 2101],
])("one round is due when an extra file with %s has settled", (_, offsetNs, dueMs) => {
  const clock = new ManualClock();
  const state = { save: async () => undefined };
  const saver = new StateSaver({
    isShipped: () => false,
    clock,
    logger: silent,
    problems: testProblems(),
    fileSet: new MutableFileSet(EMPTY_FILE_SET),
    state,
  });
  const files = [{ stat: { modifiedNs: BigInt(clock.wallMs()) * 1_000_000n + offsetNs } }];
  saver.recordCut(clock.wallMs(), files);
  expect(saver.roundDueInMs()).toBe(dueMs);
  clock.advance(dueMs);
  saver.recordCut(clock.wallMs(), files);
  expect(saver.roundDueInMs()).toBe(Infinity);
});

describe.each([
  ["with new bytes", true, 1n],
  ["with the same bytes", false, 1n],
  ["with a time in whole seconds", true, 0n],
  ["with a time in the future", true, 7_000_000_001n],
])("an extra file that is written %s", (_, isAppended, offsetNs) => {
  test.each([5, 500])("counts as shipped, and saves end, with a delay of %d ms", async (ms) => {
    const clock = new ManualClock();
    const saved: number[] = [];
    const state = {
      save: async (_fileSet: unknown, throughMs: number) => void saved.push(throughMs),
    };
    const saver = new StateSaver({
      isShipped: () => false,
      clock,
      logger: silent,
      problems: testProblems(),
      fileSet: new MutableFileSet(EMPTY_FILE_SET),
      state,
    });
    const stop = new AbortController();
    const running = saver.run(stop.signal);
    const modifiedNs = BigInt(clock.wallMs()) * 1_000_000n + offsetNs;
    const roundAfter = async (pauseMs: number): Promise<void> => {
      for (let leftMs = pauseMs; leftMs > 0; leftMs -= 100) {
        await setImmediate();
        clock.advance(Math.min(leftMs, 100));
      }
      saver.recordShippedThrough(clock.wallMs(), [{ stat: { modifiedNs } }]);
    };
    if (isAppended) saver.recordEntry({ kind: "wal" });
    for (const pauseMs of [ms, ms, ms, ms, ...IDLE_MS]) await roundAfter(pauseMs);
    expect(saved.at(-1)).toBeGreaterThan(settledAtMs(modifiedNs));
    const saves = saved.length;
    for (const pauseMs of IDLE_MS) await roundAfter(pauseMs);
    expect(saved).toHaveLength(saves);
    stop.abort();
    await running;
  });
});
