import { renameSync, unlinkSync, writeFileSync } from "node:fs";
import { afterEach, expect, test } from "@jest/globals";
import { barriersOnly } from "../testing/barriers-only.ts";
import { bench, openDatabase } from "../testing/bench-fixture.ts";

afterEach(() => bench.close());

async function isInLog(): Promise<boolean> {
  await bench.barrier();
  return [...bench.fileSet().files.keys()].some((file) => file.endsWith("settings"));
}

test.each([
  ["db/settings", true],
  ["settings", false],
])("the log keeps the deleted file %s until the master opens db: %s", async (path, isKept) => {
  const database = await openDatabase({ config: barriersOnly });
  writeFileSync(`${bench.directory}/${path}`, "text");
  bench.start();
  await database.put();
  expect(await isInLog()).toBe(true);

  await bench.shipper.inherited.record();
  unlinkSync(`${bench.directory}/${path}`);
  expect(await isInLog()).toBe(isKept);
  await database.reopen();
  expect(await isInLog()).toBe(false);
});

/** Returns the names under which the log has the database's IDENTITY after the next round. */
async function namesOfIdentity(): Promise<string[]> {
  // Without a database, the round is shipped, but its barrier fails.
  await bench.barrier().catch(() => undefined);
  return [...bench.fileSet().files.keys()].filter((file) => file.endsWith("db/IDENTITY"));
}

test("extra files that become an unopened database leave the log under their old names", async () => {
  const database = await openDatabase({ config: barriersOnly });
  await database.put();
  const current = `${bench.directory}/db/CURRENT`;
  renameSync(current, `${bench.directory}/aside`);
  bench.start();
  expect(await namesOfIdentity()).toEqual(["@extra/db/IDENTITY"]);

  renameSync(`${bench.directory}/aside`, current);
  await bench.shipper.inherited.record();
  // A later removal of the old name would delete the database's file on every standby.
  expect(await namesOfIdentity()).toEqual(["db/IDENTITY"]);
});
