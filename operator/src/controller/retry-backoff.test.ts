import { expect, test } from "@jest/globals";
import { ManualClock } from "../../../sidecar/src/base/testing/test-clock.ts";
import { RetryBackoff } from "./retry-backoff.ts";

test("a rejected request is repeated after pauses that double up to a minute, another one immediately", () => {
  const clock = new ManualClock();
  const backoff = new RetryBackoff(clock);
  expect([backoff.rejectionOf("1"), backoff.remainingMs]).toEqual([undefined, Infinity]);
  const pauses: number[] = [];
  for (let tries = 0; tries < 9; tries++) {
    backoff.recordRejection("1", "no");
    pauses.push(backoff.remainingMs);
    clock.advance(backoff.remainingMs - 1);
    expect(backoff.rejectionOf("1")).toBe("no");
    clock.advance(1);
    expect(backoff.rejectionOf("1")).toBeUndefined();
  }
  expect(pauses).toEqual([500, 1000, 2000, 4000, 8000, 16_000, 32_000, 60_000, 60_000]);
  backoff.recordRejection("1", "no");
  expect(backoff.rejectionOf("2")).toBeUndefined();
  backoff.recordRejection("2", "neither");
  expect([backoff.rejectionOf("2"), backoff.remainingMs]).toEqual(["neither", 500]);
  backoff.reset();
  expect([backoff.rejectionOf("2"), backoff.remainingMs]).toEqual([undefined, Infinity]);
});
