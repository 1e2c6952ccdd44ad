import { expect, test } from "@jest/globals";
import { FileChanges } from "./extra-file-changes.ts";

test("sweeps cover a written file until no mapped write can be unseen, and then end", () => {
  const changes = new FileChanges();
  expect(changes.sweep(100, 32, 0)).toBe(0);
  changes.written(0, true);
  expect(changes.isTooLarge(200)).toBe(true);
  const lastSweptMs = new Map<number, number>();
  for (let nowMs = 0; nowMs < 300_000; nowMs += 1000) {
    expect(changes.sweep(100, 32, nowMs)).toBeLessThanOrEqual(32);
    for (const index of changes.due?.chunks ?? []) lastSweptMs.set(index, nowMs);
    changes.due = undefined;
  }
  expect(changes.isTooLarge(200)).toBe(false);
  expect(lastSweptMs.size).toBe(100);
  expect(Math.min(...lastSweptMs.values())).toBeGreaterThanOrEqual(60_000);
  expect(Math.max(...lastSweptMs.values())).toBeLessThan(80_000);
});
