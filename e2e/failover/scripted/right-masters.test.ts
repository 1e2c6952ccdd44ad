import { expect, jest, test } from "@jest/globals";
import { listKeys, put } from "../../cli/key-value.ts";
import { TestCluster } from "../../cli/test-cluster.ts";
import { variants } from "../../tools/all-tests.ts";
import { until } from "../../tools/wait.ts";
import { DURABILITIES, ScriptedMember } from "./scripted-member.ts";

// These masters create a database after a takeover, like those of wrong-path.test.ts. But they are
// right to, so they must serve. The status warns for as long as it can't tell the difference.

jest.setTimeout(120_000);

const cluster = new TestCluster();

/** The first master has the database `old`. The next one runs these steps, and writes to `new`. */
const masters = [
  { what: "adds a shard first", steps: "open:new write open:old", isInDoubt: false },
  { what: "opens its shards on demand", steps: "listen", isInDoubt: true },
  { what: "adds a shard last", steps: "open:old open:new write", isInDoubt: false },
  { what: "listens in between", steps: "open:new listen sleep:1 open:old", isInDoubt: false },
  { what: "rebuilds its database", steps: "open:new copy:old remove:old", isInDoubt: false },
  { what: "rebuilds it slowly", steps: "open:new copy:old sleep:1 remove:old", isInDoubt: false },
  { what: "rebuilds its database and keeps the old", steps: "open:new copy:old", isInDoubt: true },
];
const settings = [
  { durability: "OnSync", hasHealthCheck: false } as const,
  ...DURABILITIES.map((durability) => ({ durability, hasHealthCheck: true })),
];
const cells = settings.flatMap((options) => masters.map((master) => ({ ...master, ...options })));

test.each(variants(cells.slice(0, 2), cells.slice(2)))(
  "a master that $what takes over ($durability, health check: $hasHealthCheck)",
  async ({ steps, isInDoubt, durability, hasHealthCheck }) => {
    const first = await ScriptedMember.create(cluster, "alpha", { durability, hasHealthCheck });
    const next = await ScriptedMember.create(cluster, "beta", { durability, hasHealthCheck });
    first.start(...first.command("open:old"));
    await first.untilServing();
    await put(first.clientUrl, "row", "x".repeat(5000));
    next.start(...next.command(steps));
    await next.untilCandidate();

    expect(await first.cli("switchover")).toMatchObject({ code: 0 });
    await next.untilServing();
    await put(`${next.clientUrl}/new`, "later", "1");

    if (isInDoubt) {
      await next.untilProblem("Verification", "DatabaseIgnored", /new, but not \S*old/);
      expect(await next.cli("status")).toMatchObject({ code: 11 });
      expect(await listKeys(`${next.clientUrl}/old`)).toEqual(["row"]);
    }
    const isGreen = async (): Promise<boolean> => (await next.problems())?.length === 0;
    await until("the status has no problem", isGreen, { details: () => next.output });
    expect(await next.status()).toMatchObject({ epoch: 2, masterRestarts: 0 });

    await first.stop();
    await next.stop();
    first.start(...first.command("open:new"));
    await first.untilServing();
    expect(await listKeys(first.clientUrl)).toContain("later");
  },
);
