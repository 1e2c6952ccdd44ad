import { expect, test } from "@jest/globals";
import { interruptionsOf, longestDisagreement } from "./client-timeline.ts";

/** One write a second: `+` is acknowledged, `-` has failed, and a space takes time. */
function interruptions(text: string): ReturnType<typeof interruptionsOf> {
  const writes = text
    .split("")
    .flatMap((sign, second) =>
      sign === " " ? [] : [{ atMs: second * 1000, isAcknowledged: sign === "+" }],
    );
  return interruptionsOf(writes);
}

test.each([
  ["++++", []],
  ["++--++", [3000]],
  ["++  ++", [3000]],
  ["+-+-++-+", [7000]],
  ["+-++++-+", [2000, 2000]],
])("the writes %j have the interruptions %j", (writes, expected) => {
  expect(interruptions(writes).map(({ ms }) => ms)).toEqual(expected);
});

test.each([
  ["+----+", "+----+", undefined],
  ["+----+", "++++-+", 2000],
  ["++++++", "+----+", 3000],
  ["+----+", "++?+++", 1000],
])("with the writes %j, the status %j disagrees for %j ms", (writes, status, expected) => {
  const claims = status.split("").map((text, second) => ({
    atMs: second * 1000,
    serves: text === "?" ? undefined : text === "+",
    text,
  }));
  expect(longestDisagreement(claims, interruptions(writes))?.ms).toBe(expected);
});
