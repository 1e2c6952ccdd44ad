import { test } from "@jest/globals";
import { inScript } from "../bugs/in-script.ts";
import { ownerFaults } from "../profile.ts";
import { simulate } from "../simulation.ts";

const cells = (["Primary", "Successor"] as const).flatMap((owner) =>
  ownerFaults.flatMap((fault) =>
    (["Log", "Lease"] as const).map((election) => ({ owner, fault, election })),
  ),
);

test.each(cells.map((cell, index) => ({ ...cell, seed: index + 1 })))(
  "a third member takes over with all rows if only the $owner's tail is left ($fault, $election)",
  async ({ owner, fault, election, seed }) => {
    const bug = inScript("FailingOwner", { failingOwner: { owner, fault } }, () => ({ election }));
    const { violation, recent } = await simulate({ seed, scenario: "Successor", bug });
    if (violation !== undefined) throw new Error(recent.join("\n"), { cause: violation });
  },
);
