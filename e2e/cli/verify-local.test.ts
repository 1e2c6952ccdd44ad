import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { until } from "../tools/wait.ts";
import { put } from "./key-value.ts";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(120_000);

const cluster = new TestCluster();

test("damage that verify --local finds reaches the running member, which repairs it", async () => {
  const alpha = await cluster.start("alpha", "Primary");
  await put(await alpha.masterUrl(), "row", "1");
  await alpha.cli("checkpoint");
  const beta = await cluster.start("beta", "Standby");
  // The next pass begins a minute later.
  await until("the first pass over the files has ended", async () =>
    Object.hasOwn((await beta.status())?.["verification"] ?? {}, "completed"),
  );
  const name = readdirSync(beta.database).find((each) => each.startsWith("OPTIONS")) ?? "";
  const file = join(beta.database, name);
  const before = readFileSync(file);
  writeFileSync(file, Buffer.alloc(before.length));

  expect(await beta.cli("verify", "--local")).toMatchObject({
    code: 5,
    out: expect.stringContaining("The running member checks these files now"),
  });
  await beta.untilLogs("This disk is damaged");
  await beta.untilLogs("the disk is repaired");
  expect(readFileSync(file)).toEqual(before);
});
