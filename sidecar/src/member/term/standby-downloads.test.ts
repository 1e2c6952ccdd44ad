import { expect, test } from "@jest/globals";
import { silent } from "../../base/testing/silent-logger.ts";
import { JumpingClock } from "../../base/testing/test-clock.ts";
import type { ConnectedStandby } from "../successor/connected-standby.ts";
import { StandbyDownloads } from "./standby-downloads.ts";

test.each([
  ["has the tables", { slot: 7, advancesMs: 0 }, 0],
  ["stalls", { slot: 6, advancesMs: 0 }, 1000],
  ["stalls after a while", { slot: 6, advancesMs: 10_000 }, 11_000],
  ["never catches up", { slot: 6, advancesMs: Infinity }, 20_000],
])("a checkpoint waits for a limited time if a standby %s", async (_, standby, expectedMs) => {
  const clock = new JumpingClock();
  const startMs = clock.monotonicMs();
  const elapsedMs = (): number => clock.monotonicMs() - startMs;
  const standbys = (): ConnectedStandby[] => {
    const changedMs = startMs + Math.min(standby.advancesMs, elapsedMs());
    const downloads = { slot: standby.slot, receivedBytes: 0, changedMs };
    return [{ hello: { member: "b" }, downloads } as ConnectedStandby];
  };
  const waits = new StandbyDownloads(1000, { clock, logger: silent, standbys });
  await waits.until({ slot: 7, expectedMs: Infinity }, new AbortController().signal);
  expect(elapsedMs()).toBe(expectedMs);
});
