import { expect, test } from "@jest/globals";
import { casesOfTurn } from "../../../e2e/tools/all-tests.ts";
import { simulate } from "../simulation.ts";
import { longOutageCells } from "./long-outage-table.ts";

const cells = longOutageCells
  .filter(({ length }) => length === "Minute")
  .map((cell, seed) => ({ ...cell, seed }));

// Each run of CI takes other cells. Ordinary seeds draw them, too.
test.each(casesOfTurn(cells, 23))(
  "any two of three serve, and a further fault loses no row ($fault, $outage, $election)",
  async ({ seed, ...values }) => {
    const cell = Object.values(values);
    const { violation, recent } = await simulate({ seed, scenario: "LongOutage", cell });
    if (violation !== undefined) throw new Error(recent.join("\n"), { cause: violation });
  },
  120_000,
);

test("an old primary whose PUT requests are denied leaves the Lease to its successor", async () => {
  const cell = ["RebootedSuccessorSeesBucket", "ReadOnly", "Lease", "Minute"];
  const { violation } = await simulate({ seed: 1, scenario: "LongOutage", cell });
  expect(violation).toBeUndefined();
});
