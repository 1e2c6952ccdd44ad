import { expect, test } from "@jest/globals";
import { TimeLimit } from "./time-limit.ts";

const steps = (second: number): number => Math.floor(second / 10) * 10;

test.each<[string, (second: number) => number | undefined, number]>([
  ["no start", () => undefined, 5],
  ["a start of ten minutes", (second) => (second <= 600 ? steps(second) : undefined), 605],
  ["an operator that stops during a start", (second) => steps(Math.min(second, 100)), 134],
])("a limit of 5 s with %s", (_what, elapsedAt, expected) => {
  let second = 0;
  const limit = new TimeLimit({ monotonicMs: () => second * 1000 }, 5);
  while (limit.remainingMs > 0) limit.extendIfProgressing(elapsedAt(++second));
  expect(second).toBe(expected);
});
