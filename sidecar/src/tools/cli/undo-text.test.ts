import { expect, test } from "@jest/globals";
import { confirmText } from "./undo-text.ts";

test("the plan for a duration names its slot, because the duration moves with the clock", () => {
  const plan = { cluster: "meta", slot: 717, lastSlot: 800, epoch: 1 };
  const all = { ...plan, databases: ["meta"], removedDatabases: [] };
  expect(confirmText(all, { agoMs: 300_000 })).toContain("--slot 717 --yes");
  expect(confirmText(all, { wallMs: 0 })).toContain("Add --yes");
});
