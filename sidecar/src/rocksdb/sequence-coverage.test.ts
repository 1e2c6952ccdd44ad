import { expect, test } from "@jest/globals";
import { SequenceCoverage } from "./sequence-coverage.ts";

test("SequenceCoverage joins ranges in any order, and knows the gaps", () => {
  const ranges = new SequenceCoverage();
  ranges.add(0, 1n, 4n);
  for (const [first, last] of [
    [10n, 19n],
    [30n, 39n],
    [5n, 8n],
    [20n, 29n],
    [50n, 49n],
  ] as const) {
    ranges.add(1, first, last);
  }
  expect([ranges.covers(1, 5n, 8n), ranges.covers(1, 8n, 10n), ranges.covers(1, 10n, 39n)]).toEqual(
    [true, false, false],
  );
  ranges.add(1, 9n, 9n);
  expect([ranges.covers(1, 10n, 39n), ranges.covers(1, 39n, 40n)]).toEqual([true, false]);
  ranges.add(1, 1n, 100n);
  expect(ranges.covers(1, 1n, 100n)).toBe(true);
  ranges.clear();
  expect(ranges.covers(1, 5n, 5n)).toBe(false);
});

test("SequenceCoverage joins WALs, and leaves out those that are too old", () => {
  const ranges = new SequenceCoverage();
  ranges.add(7, 21n, 30n);
  ranges.add(4, 1n, 10n);
  ranges.add(5, 11n, 20n);
  expect([
    ranges.covers(4, 5n, 30n),
    ranges.covers(5, 11n, 30n),
    ranges.covers(5, 10n, 30n),
    ranges.covers(6, 11n, 20n),
  ]).toEqual([true, true, false, false]);
  ranges.forgetBelow(5);
  expect([ranges.covers(4, 10n, 10n), ranges.covers(4, 11n, 30n)]).toEqual([false, true]);
});

test("SequenceCoverage needs every number since the older WALs, even after it has forgotten them", () => {
  const ranges = new SequenceCoverage();
  ranges.add(4, 2n, 10n);
  ranges.add(5, 12n, 20n);
  ranges.add(6, 21n, 30n);
  expect([
    ranges.covers(4, 2n, 10n),
    ranges.covers(5, 12n, 20n),
    ranges.covers(6, 25n, 30n),
  ]).toEqual([false, false, true]);
  ranges.forgetBelow(5);
  expect(ranges.covers(5, 12n, 20n)).toBe(false);
  ranges.forgetBelow(6);
  // The MANIFEST has an old log number for a column family that had no rows for a while.
  expect(ranges.covers(4, 25n, 30n)).toBe(true);
  ranges.clear();
  ranges.add(7, 21n, 30n);
  expect(ranges.covers(7, 21n, 30n)).toBe(false);
});

test("SequenceCoverage forgets the oldest of too many ranges", () => {
  const ranges = new SequenceCoverage();
  ranges.add(1, 1n, 1n);
  expect(ranges.covers(1, 1n, 1n)).toBe(true);
  for (let at = 3n; at < 30_000n; at += 2n) ranges.add(1, at, at);
  ranges.add(2, 30_000n, 30_000n);
  expect([ranges.covers(1, 1n, 1n), ranges.covers(2, 30_000n, 30_000n)]).toEqual([false, true]);
});
