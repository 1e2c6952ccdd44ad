import { test } from "@jest/globals";
import { casesOfTurn } from "../../../e2e/tools/all-tests.ts";
import { simulate } from "../simulation.ts";
import { inStreamingCell, streamingCells } from "./streaming-table.ts";

const cells = streamingCells.map((cell, index) => ({ ...cell, seed: index + 1 }));

test.each(casesOfTurn(cells, 10))(
  "writes without a barrier are shipped in time, with few PUTs ($files, tails: $tails, a write every $writeEveryMs ms)",
  async ({ seed, ...cell }) => {
    const bug = inStreamingCell(cell);
    const { violation, recent } = await simulate({ seed, scenario: "Successor", bug });
    if (violation !== undefined) throw new Error(recent.join("\n"), { cause: violation });
  },
);
