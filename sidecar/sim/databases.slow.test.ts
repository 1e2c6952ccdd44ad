import { test } from "@jest/globals";
import { casesOfTurn } from "../../e2e/tools/all-tests.ts";
import { databasesCells } from "./databases-scenario.ts";
import { simulate } from "./simulation.ts";

const seeds = databasesCells.map((_, index) => index + 1);

test.each(casesOfTurn(seeds, 15))(
  "only declared databases come and go while one is unopened (seed %i)",
  async (seed) => {
    const { violation, recent } = await simulate({ seed, scenario: "Databases" });
    if (violation !== undefined) throw new Error(recent.join("\n"), { cause: violation });
  },
);
