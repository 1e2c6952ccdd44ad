import { expect, test } from "@jest/globals";
import { withDataAtRisk } from "../../member/failures/data-at-risk.ts";
import { haltFor } from "../../member/rules/halt-reasons.ts";
import { World } from "../../replica/testing/replica-world.ts";
import { describeData } from "./describe-data.ts";

test("a member whose bucket has lost the log says how much only its disk has", async () => {
  const world = await World.open();
  try {
    const { member } = await world.primary();
    await member.restart();
    for (const [key] of world.bucket.entries()) {
      if (key !== "cluster.json") await world.bucket.delete(key, {});
    }
    const error = await member.reconcile().catch((thrown: unknown) => thrown);
    const describe = (): Promise<string> => describeData(member.replica);
    const { message, hint } = await withDataAtRisk(haltFor(error, "CorruptHistory", 0), describe);
    expect(message).toMatch(/This disk has db \(\d.*, writes up to sequence number 30\)\.$/);
    expect(hint).toMatch(/only copy.*keep a copy.*empty data directory/);
  } finally {
    await world.close();
  }
});
