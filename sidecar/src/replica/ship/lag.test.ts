import { describe, expect, test } from "@jest/globals";
import { Lag } from "./lag.ts";

describe("the lag", () => {
  test("is the age of the oldest byte that is not durable", () => {
    const lag = new Lag();
    lag.recordSeen(100, 1_000);
    lag.recordSeen(50, 3_000);
    expect([lag.bytes, lag.seconds(5_000)]).toEqual([150, 4]);
    lag.recordSettled(99);
    expect([lag.bytes, lag.seconds(5_000)]).toEqual([51, 4]);
    lag.recordSettled(1);
    expect([lag.bytes, lag.seconds(5_000)]).toEqual([50, 2]);
    lag.recordSettled(50);
    expect([lag.bytes, lag.seconds(5_000)]).toEqual([0, 0]);
  });

  test("keeps few marks and is never reported too short", () => {
    const lag = new Lag();
    for (let at = 0; at < 10_000; at++) lag.recordSeen(1, at);
    lag.recordSettled(5_000);
    expect(lag.bytes).toBe(5_000);
    expect(lag.seconds(10_000)).toBeGreaterThanOrEqual(5);
    expect(lag.seconds(10_000)).toBeLessThanOrEqual(10);
  });
});
