import { expect, test } from "@jest/globals";
import { Streaming, type StreamingRound } from "./streaming.ts";

/** Records a round that began at `atMs`, and returns the interval that follows it. */
function intervalAfter(streaming: Streaming, atMs: number, round: Partial<StreamingRound> = {}) {
  const writes = { hasWrites: true, hasBypassedTails: false, extraFileBytes: 0 };
  streaming.recordRound({
    startedMs: atMs,
    endedMs: atMs + 1,
    hasTails: true,
    ...writes,
    ...round,
  });
  return streaming.roundIntervalMs;
}

test.each<[string, number, Partial<StreamingRound>, number]>([
  ["quick rounds", 500, {}, 20],
  ["no tails", 500, { hasTails: false }, 500],
  ["rounds of 20 ms", 500, { endedMs: 20 }, 80],
  ["rounds so slow that each would be a PUT", 500, { endedMs: 65 }, 500],
  ["a block of an extra file in each round", 500, { extraFileBytes: 16_384 }, 64],
  ["a large extra file in each round", 500, { extraFileBytes: 200_000 }, 500],
  ["a short wal.maxDelay", 50, {}, 50],
])("the interval of rounds with %s", (_name, maxDelayMs, round, intervalMs) => {
  const streaming = new Streaming({ maxDelayMs });
  intervalAfter(streaming, 0, round);
  expect(intervalAfter(streaming, 0, round)).toBe(intervalMs);
});

test("one slow round doesn't delay the next", () => {
  const streaming = new Streaming({ maxDelayMs: 500 });
  intervalAfter(streaming, 0);
  expect(intervalAfter(streaming, 10, { endedMs: 300 })).toBe(20);
});

test("streaming survives three writes that need the bucket, and then one in ten wal.maxDelay", () => {
  const streaming = new Streaming({ maxDelayMs: 500 });
  const large = { hasBypassedTails: true };
  expect(intervalAfter(streaming, 0)).toBe(20);
  for (let count = 0; count < 3; count++) {
    expect(intervalAfter(streaming, 600_000, large)).toBe(20);
  }
  expect(intervalAfter(streaming, 601_000, large)).toBe(500);
  expect(intervalAfter(streaming, 604_500)).toBe(500);
  expect(intervalAfter(streaming, 605_000)).toBe(20);
  expect(intervalAfter(streaming, 606_000, large)).toBe(500);
});
