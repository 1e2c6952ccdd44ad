import { expect, test } from "@jest/globals";
import { interruptionsOf, longestDisagreement, type Claim } from "./client-timeline.ts";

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

/** One sign a second: `+`, `-` and `?` are answers, `.` waits for one, and a space asks nothing. */
function claims(status: string): Claim[] {
  return [...status.matchAll(/\.*([-+?])/g)].map(({ 0: text, 1: sign, index }) => ({
    askedMs: index * 1000,
    atMs: (index + text.length - 1) * 1000,
    serves: sign === "?" ? undefined : sign === "+",
    text,
  }));
}

test.each([
  ["+----+", "+----+", undefined],
  ["+----+", "++++-+", 2000],
  ["++++++", "+----+", 3000],
  ["+----+", "++?+++", 1000],
  ["+--------+", " +   +  + ", 7000],
  // Between two answers, the client found what the status said.
  ["+--++++--+", " ++    ++ ", 1000],
  ["+++----+++", "--      --", 1000],
  // The status was read at any time between the question and the answer.
  ["+--------+", "..+ +  +  ", 3000],
  ["+--+++++++", " ...- -  -", 3000],
  ["+--------+", " .+  ...+ ", 3000],
  ["+++--+++++", " .....-   ", undefined],
])("with the writes %j, the status %j disagrees for %j ms", (writes, status, expected) => {
  expect(longestDisagreement(claims(status), interruptions(writes))?.ms).toBe(expected);
});
