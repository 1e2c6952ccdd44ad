import { expect, test } from "@jest/globals";
import { ManualClock } from "../../base/testing/test-clock.ts";
import type { Operation } from "../../bucket/bucket-errors.ts";
import { RequestRate } from "./request-rate.ts";

const MONTH_SECONDS = 730 * 3600;

function world() {
  const clock = new ManualClock();
  const rate = new RequestRate(clock);
  const call = (operation: Operation, bytesSent = 0): void =>
    rate.recordCall({ operation, outcome: "ok", durationMs: 1, bytesSent, bytesReceived: 0 });
  const eachSecond = (seconds: number, action: () => void): void => {
    for (let second = 0; second < seconds; second++) {
      action();
      clock.advance(1000);
    }
  };
  return { rate, call, eachSecond };
}

test("listings count as puts, each part of an upload counts, and deletes are free", () => {
  const { rate, call, eachSecond } = world();
  eachSecond(20, () => {
    for (const each of ["putIfAbsent", "put", "list", "get", "head", "delete"] as const) call(each);
    call("put", 64 << 20);
  });
  expect(rate.perMonth(undefined)).toEqual({ puts: 13 * MONTH_SECONDS, gets: 2 * MONTH_SECONDS });
});

test("the rate is that of the last minute, without the requests of the start", () => {
  const { rate, call, eachSecond } = world();
  eachSecond(10, () => call("put"));
  expect(rate.perMonth(undefined)).toBeUndefined();
  eachSecond(90, () => call("get"));
  expect(rate.perMonth(undefined)).toEqual({ puts: 0, gets: MONTH_SECONDS });
  eachSecond(30, () => undefined);
  expect(rate.perMonth(undefined)).toEqual({ puts: 0, gets: MONTH_SECONDS / 2 });
});

test.each([
  ["Idle", false, false, "Bucket", false],
  ["Barriers", false, true, "Bucket", false],
  ["Wal", true, false, "Bucket", false],
  ["Wal", true, true, "Standby", true],
  ["Barriers", true, true, "Bucket", false],
  ["NoTails", true, true, "Standby", false],
] as const)(
  "the cause is %s with writes: %s, barriers: %s, waitFor: %s, tails: %s",
  (cause, writes, callsBarrier, waitFor, hasTails) => {
    const { rate, eachSecond } = world();
    eachSecond(20, () => {
      if (writes) rate.recordShippedWal();
      if (callsBarrier) rate.recordBarrier();
    });
    expect(rate.perMonth({ waitFor, hasTails })?.cause).toBe(cause);
  },
);
