import { expect, test } from "@jest/globals";
import { confirmText, planText } from "./undo-text.ts";

test("the plan for a duration names its slot, because the duration moves with the clock", () => {
  const plan = { cluster: "meta", slot: 717, lastSlot: 800, epoch: 1 };
  const all = { ...plan, databases: ["meta"], removedDatabases: [] };
  expect(confirmText(all, { time: { agoMs: 300_000 } })).toContain("--slot 717 --yes");
  expect(confirmText(all, { time: { wallMs: 0 } })).toContain("Add --yes");
  expect(confirmText(all, { latestId: "2-40" })).toContain("Replace latest with 2-40 --yes");
});

test.each([
  [{}, /Discards: 1,200 puts and 1 delete\.\n {2}Goes/],
  [{ ranges: 2 }, /Discards: 1,200 puts and 1 delete, and 2 range deletions of any size/],
  [{ gaps: 1 }, /at least 1,200 puts.*\n.*in no WAL/],
  [{ isLate: true }, /at least 1,200 puts.*\n.*doesn't go back/],
  [{ stopped: {} }, /at least 1,200 puts.*\n.*has stopped/],
  [{ hasUndo: true }, /Discards: 1,200 puts.*\n.*earlier undo/],
])("the plan says how exact its count is with %j", (changes, text) => {
  const counts = { puts: 1200, deletes: 1, ranges: 0, gaps: 0, isLate: false, hasUndo: false };
  const plan = { cluster: "meta", slot: 717, lastSlot: 800, epoch: 1, databases: ["meta"] };
  const discarded = { ...counts, ...changes };
  expect(planText({ ...plan, removedDatabases: [], discarded })).toMatch(text);
});
