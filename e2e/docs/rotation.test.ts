import { expect, test } from "@jest/globals";
import { readFullRun } from "../tools/full-run.ts";
import { filesOfTurn, seedParts, seedsOfTurn, shareOf, TURNS } from "../tools/rotation.ts";
import { filesOf } from "./documents.ts";

const turns = Array.from({ length: TURNS }, (_, turn) => turn);

test("each system test has one turn in CI (else: make all-tests SUITES=suite FILES=its-name)", () => {
  const inE2e = filesOf("e2e/**/*.test.ts").filter(
    (path) => !/^e2e\/(docs|smoke)\/|\.slow\.test\.ts$/.test(path),
  );
  const all = new Set([...inE2e, ...filesOf("**/{*.root,*.kube,kube}.test.ts")]);
  const rotating = turns.flatMap((turn) => filesOfTurn(readFullRun(), turn));
  expect(rotating.toSorted()).toEqual([...all].toSorted());
});

const passedOn = (day: number, seconds = 100) => ({ seconds, commit: "c", at: `2027-01-${day}` });

test("the first turn has the files that never passed at a known commit, and then the oldest", () => {
  const many = Array.from({ length: 58 }, (_, index) => [`new${index}.ts`, passedOn(20)] as const);
  const fullRun = { ...Object.fromEntries(many), "old.ts": passedOn(10), "z.ts": { seconds: 100 } };
  expect(filesOfTurn(fullRun, 0)).toEqual(["z.ts", "old.ts"]);
});

// CI has little more than twenty minutes for a turn.
test("no turn with several files takes much longer than the average", () => {
  const fullRun = readFullRun();
  const secondsOf = (files: string[]): number =>
    files.reduce((sum, file) => sum + (fullRun[file]?.seconds ?? 0), 0);
  const all = turns.map((turn) => filesOfTurn(fullRun, turn));
  const longest = Math.max(...all.filter((files) => files.length > 1).map(secondsOf));
  expect(longest).toBeLessThan((1.5 * secondsOf(all.flat())) / TURNS);
});

test.each([
  [10_000, 100],
  [862, 216],
])("the parts of %d seeds have each seed once", (total, size) => {
  const all = seedParts("sim", total, size).flatMap(({ from, seeds }) =>
    Array.from({ length: seeds }, (_, index) => from + index),
  );
  expect(all).toEqual(Array.from({ length: total }, (_, index) => index + 1));
});

test("the shares of a part have each of its seeds once", () => {
  const part = { name: "damage 649-862", from: 649, seeds: 214 };
  const all = [4, 5, 6, 7].flatMap((index) => {
    const { from, seeds } = shareOf(part, index, 4);
    return Array.from({ length: seeds }, (_, at) => from + at);
  });
  expect(all).toEqual(Array.from({ length: 214 }, (_, at) => 649 + at));
});

test("CI takes the seeds that have passed before, the oldest first", () => {
  const fullRun = { "sim 1-100": passedOn(20), "sim 101-200": passedOn(10) };
  const parts = seedParts("sim", 300, 100);
  const taken = [0, 1, 2].flatMap((steps) => seedsOfTurn(fullRun, parts, steps));
  expect(taken.map(({ from }) => from)).toEqual([101, 1, 101]);
});
