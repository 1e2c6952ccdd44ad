import { expect, test } from "@jest/globals";
import { JumpingClock } from "../../base/testing/test-clock.ts";
import type { ConnectedStandby } from "../successor/connected-standby.ts";
import { waitForDownloads } from "./wait-for-downloads.ts";

test.each([
  ["has the tables", { slot: 7, advancesMs: 0 }, 0],
  ["stalls", { slot: 6, advancesMs: 0 }, 1000],
  ["downloads for a minute", { slot: 6, advancesMs: 60_000 }, 61_000],
])("a checkpoint waits for a standby that %s", async (_, { slot, advancesMs }, expectedMs) => {
  const clock = new JumpingClock();
  const startMs = clock.monotonicMs();
  const elapsedMs = (): number => clock.monotonicMs() - startMs;
  const standbys = (): ConnectedStandby[] => {
    const changedMs = startMs + Math.min(advancesMs, elapsedMs());
    return [{ downloads: { slot, receivedBytes: 0, changedMs } } as ConnectedStandby];
  };
  const { signal } = new AbortController();
  await waitForDownloads({ clock, standbys }, { slot: 7, stalledMs: 1000 }, signal);
  expect(elapsedMs()).toBe(expectedMs);
});
