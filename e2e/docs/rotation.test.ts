import { expect, test } from "@jest/globals";
import { filesOfTurn, readFullRun, seedsOfTurn, TURNS } from "../tools/rotation.ts";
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

test.each([
  [3000, TURNS],
  [862, 4],
])("the turns together have each of %d seeds, and no other", (total, parts) => {
  const all = turns.flatMap((turn) => {
    const { from, seeds } = seedsOfTurn(total, parts, turn);
    return Array.from({ length: seeds }, (_, index) => from + index);
  });
  expect([...new Set(all)]).toEqual(Array.from({ length: total }, (_, index) => index + 1));
});
