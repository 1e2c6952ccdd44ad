import { test } from "@jest/globals";
import { casesOfTurn } from "../../../e2e/tools/all-tests.ts";
import { simulate } from "../simulation.ts";
import { slowStoreCells } from "./slow-store-table.ts";

const cells = slowStoreCells.map((cell, seed) => ({ ...cell, seed }));
/** Every ninth cell covers each value of the table. Ordinary seeds draw the others, too. */
const chosen = cells.filter(({ seed }) => seed % 9 === 4);

test.each(casesOfTurn(chosen, 3))(
  "the master and the successor stay, and the log keeps up ($store, $load, $waitFor, $election)",
  async ({ seed, ...values }) => {
    const cell = Object.values(values);
    const { violation, recent } = await simulate({ seed, scenario: "SlowStore", cell });
    if (violation !== undefined) throw new Error(recent.join("\n"), { cause: violation });
  },
  120_000,
);
