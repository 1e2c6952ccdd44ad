import { setImmediate } from "node:timers/promises";
import { expect, test } from "@jest/globals";
import { silent } from "../../base/testing/silent-logger.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { Image } from "../../formats/image.ts";
import { EMPTY_IMAGE } from "../../formats/image-state.ts";
import { settledAfterMs } from "../disk/files/listing.ts";
import { StateSaver } from "./state-saver.ts";

const IDLE = [5000, 5000, 5000];

test.each([
  ["rounds follow each other at once", [5, 5, 5, 5, ...IDLE]],
  ["rounds have the default delay", [500, 500, 500, 500, ...IDLE]],
])("the last change counts as shipped, and then saves end, if %s", async (_, pausesMs) => {
  const clock = new ManualClock();
  const saved: number[] = [];
  const state = { save: async (_: unknown, throughMs: number) => void saved.push(throughMs) };
  const saver = new StateSaver({ clock, logger: silent, image: new Image(EMPTY_IMAGE), state });
  const stop = new AbortController();
  const running = saver.run(stop.signal);
  const roundAfter = async (pauseMs: number): Promise<void> => {
    for (let leftMs = pauseMs; leftMs > 0; leftMs -= 100) {
      await setImmediate();
      clock.advance(Math.min(leftMs, 100));
    }
    saver.shippedThrough(clock.wallMs());
  };
  const changedMs = clock.wallMs();
  saver.appended({ kind: "wal" });
  for (const pauseMs of pausesMs) await roundAfter(pauseMs);
  expect(saved.at(-1)).toBeGreaterThan(changedMs + settledAfterMs(0n));
  const saves = saved.length;
  for (const pauseMs of IDLE) await roundAfter(pauseMs);
  expect(saved).toHaveLength(saves);
  stop.abort();
  await running;
});
