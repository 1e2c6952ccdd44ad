import { existsSync } from "node:fs";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { put } from "../../cli/key-value.ts";
import { TestCluster } from "../../cli/test-cluster.ts";
import { slowTest } from "../../tools/slow-test.ts";
import { until } from "../../tools/wait.ts";
import { DURABILITIES } from "./scripted-member.ts";
import { expectRefusal, expectRowsOn, namesIn, startIn, startPair } from "./takeover.ts";

// The rule: a database that the master deletes at its start stays in the log until it is clear that
// the master doesn't start over. If that never becomes clear, the status warns.

jest.setTimeout(180_000);

const cluster = new TestCluster();

const deletions = [
  {
    when: "long before it creates its own",
    steps: "remove:meta file:meta/other sleep:4 open:mta/db write",
  },
  { when: "between two writes", steps: "open:mta/db write remove:meta sleep:2 write" },
  { when: "just before it serves", steps: "open:mta/db sleep:1 remove:meta" },
].flatMap((deletion) => DURABILITIES.map((durability) => ({ ...deletion, durability })));

for (const { when, steps, durability } of deletions) {
  slowTest(`a master that deletes the data ${when} doesn't serve (${durability})`, async () => {
    const { first, next } = await startPair(
      cluster,
      { durability },
      `file:id ${startIn("meta")}`,
      steps,
    );
    await put(first.clientUrl, "row", "x".repeat(5000));
    await expectRefusal(next, /mta\/db, but not/, () => first.cli("switchover"));
    await expectRowsOn(first);
    expect(existsSync(join(first.data, "meta/marker"))).toBe(true);
    await next.untilRole("Standby");

    await next.stop();
    await first.stop();
    next.start(...next.command("open:meta/db"));
    await expectRowsOn(next);
  });
}

slowTest(
  "a master that uses one database, and deletes another member's, doesn't serve",
  async () => {
    const steps = [
      "open:common open:meta-0",
      "open:common remove:meta-0 write sleep:3 open:meta-1",
    ] as const;
    const { first, next } = await startPair(cluster, { durability: "OnSync" }, ...steps);
    await expectRefusal(next, /meta-1, but not/, () => first.cli("switchover"));
    await expectRowsOn(first);
  },
);

slowTest(
  "a probe that connects to a starting master doesn't get its deletion shipped",
  async () => {
    const steps = [startIn("meta"), "probed remove:meta sleep:4 open:mta/db write"] as const;
    const { first, next } = await startPair(cluster, { durability: "OnSync" }, ...steps);
    await put(first.clientUrl, "row", "x".repeat(5000));
    await expectRefusal(next, /mta\/db, but not/, () => first.cli("switchover"));
    await expectRowsOn(first);
  },
);

slowTest("files that the master has deleted with its database are no journal", async () => {
  const steps = ["file:id file:old/blob open:old/db", "remove:old sleep:3 open:new/db"] as const;
  const { first, next } = await startPair(cluster, { durability: "OnReply" }, ...steps);
  // More than twice the size of one file, and less than twice that of both.
  await put(first.clientUrl, "row", "x".repeat(500));
  await expectRefusal(next, /new\/db, but not/, () => first.cli("switchover"));
  await expectRowsOn(first);
});

const unclearDeletions = [
  {
    what: "has written as much as that had",
    steps: ["open:meta", "open:mta write write remove:meta"],
  },
  { what: "may have a journal", steps: ["file:journal open:meta", "remove:meta sleep:3 open:mta"] },
] as const;

for (const { what, steps } of unclearDeletions) {
  slowTest(`a master that deletes a tiny database and ${what} serves with a warning`, async () => {
    const { first, next } = await startPair(cluster, { durability: "OnSync" }, steps[0], steps[1]);
    expect(await first.cli("switchover")).toMatchObject({ code: 0 });
    await put(next.clientUrl, "later", "1");
    await until("the standby has the deletion", () => !existsSync(join(first.data, "meta")));
    await next.untilProblem("Verification", "DatabaseIgnored", /has deleted \S*meta, which had/);
    expect(await next.cli("status")).toMatchObject({ code: 11 });
  });
}

test("a deletion at the start is durable with the first write of a client", async () => {
  const steps = ["open:old write open:meta", "remove:old sleep:3 open:meta write"] as const;
  const { first, next } = await startPair(cluster, { durability: "OnSync" }, ...steps);
  expect(await first.cli("switchover")).toMatchObject({ code: 0 });
  await first.stop();
  await put(next.clientUrl, "later", "1");
  expect(await next.problems()).toEqual([]);
  await next.end();

  first.start(...first.command("open:meta"));
  await first.untilServing();
  expect(namesIn(first.data)).toEqual(["meta"]);
});
