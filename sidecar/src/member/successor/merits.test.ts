import { expect, test } from "@jest/globals";
import { compareMerits } from "./merits.ts";

const plain = { hasTails: false, isHot: false, distance: 1, isBehind: false };

test.each([
  [
    { hasTails: true, isBehind: true },
    { isHot: true, distance: 2 },
  ],
  [{ isHot: true, isBehind: true }, { distance: 2 }],
  [{}, { isHot: true, distance: 0 }],
  [{ distance: 2, isBehind: true }, {}],
  [{ isHot: true, distance: 0, isBehind: true }, { distance: 0 }],
  [{}, { isBehind: true }],
])("a standby with %j is a better successor than one with %j", (better, worse) => {
  const one = { ...plain, ...better };
  const other = { ...plain, ...worse };
  expect(compareMerits(one, other)).toBeGreaterThan(0);
  expect(compareMerits(other, one)).toBeLessThan(0);
  expect(compareMerits(one, one)).toBe(0);
});
