import { expect, test } from "@jest/globals";
import { phaseMeanings, reasonRows } from "./conditions.ts";

test("a person on call must know at most 37 reasons and 22 values of STATUS", () => {
  expect(reasonRows.length).toBeLessThanOrEqual(37);
  expect(Object.keys(phaseMeanings).length).toBeLessThanOrEqual(22);
});

test("the reason of a failure belongs to one condition", () => {
  const shared = reasonRows.filter(([, { of }]) => of.length !== 1).map(([reason]) => reason);
  expect(shared).toEqual(["NotObserved", "SwitchingOver", "Consequence", "Disabled", "AsExpected"]);
});

test("each value of STATUS follows from a reason, or from the lack of one", () => {
  const used = reasonRows.flatMap(([, { phase }]) => phase ?? []);
  expect(new Set([...used, "Starting", "Healthy"])).toEqual(new Set(Object.keys(phaseMeanings)));
});
