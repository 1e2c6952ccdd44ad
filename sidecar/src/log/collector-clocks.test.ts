import { describe, expect, test } from "@jest/globals";
import { MemoryBucket } from "../bucket/testing/memory-bucket.ts";
import { JumpingClock } from "../base/testing/test-clock.ts";
import { never } from "./testing/log-harness.ts";

import { Primary, expectWhole, grow, keys } from "./testing/collector-harness.ts";
describe("a retention window of a day, with a clock that jumps two days ahead", () => {
  const hour = 3_600_000;
  const retention = { snapshots: 1, windowMs: 24 * hour, gracePeriodMs: hour };

  /** A snapshot every hour. `storeClock`: whether the store has a clock of its own. */
  async function history(
    storeClock: boolean,
  ): Promise<{ store: MemoryBucket; clock: JumpingClock; primary: Primary }> {
    const clock = new JumpingClock();
    const wallMs = (): number => (storeClock ? clock.monotonicMs() : clock.wallMs());
    const store = new MemoryBucket("memory://test", wallMs);
    const primary = await new Primary(store, clock, "a").claim();
    for (let hours = 0; hours < 20; hours++) {
      await grow(primary, 1);
      clock.spend(hour);
    }
    return { store, clock, primary };
  }

  test("deletes nothing from the window if the store's clock is right", async () => {
    const { store, clock, primary } = await history(true);
    const collector = primary.collector({ retention });
    clock.stepWall(48 * hour);
    for (let round = 0; round < 3; round++) {
      await grow(primary, 1);
      expect((await collector.runRound(never)).deleted).toBe(0);
      clock.spend(hour);
    }
    expect(keys(store, "snapshots/")).toHaveLength(23);
    expect(primary.warnings).toEqual([expect.stringContaining("2880 minutes ahead of")]);
  });

  test("deletes nothing from the window if the store has the same clock", async () => {
    const { clock, primary } = await history(false);
    const collector = primary.collector({ retention });
    await collector.runRound(never);
    await grow(primary, 1);
    await collector.runRound(never);
    clock.stepWall(48 * hour);
    await grow(primary, 1);
    expect(await collector.runRound(never)).toEqual({ trimmed: false, deleted: 0 });
  });

  test("keeps marked snapshots while the window needs them, once the clock is right", async () => {
    const { store, clock, primary } = await history(false);
    clock.stepWall(48 * hour);
    await grow(primary, 1);
    expect(await primary.collector({ retention }).runRound(never)).toMatchObject({ trimmed: true });
    clock.stepWall(-48 * hour);
    const collector = primary.collector({ retention });
    for (let hours = 0; hours < 20; hours++) {
      expect((await collector.runRound(never)).deleted).toBe(0);
      clock.spend(hour);
    }
    expect(keys(store, "snapshots/")).toHaveLength(21);
    expect(primary.warnings).toEqual([expect.stringContaining("is postponed")]);
    for (let hours = 0; hours < 60; hours++) {
      await collector.runRound(never);
      clock.spend(hour);
    }
    await expectWhole(store, primary, 1);
    expect(keys(store, "snapshots/").length).toBeLessThan(5);
  });
});
