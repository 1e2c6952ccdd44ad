import { appendFileSync, readdirSync } from "node:fs";
import { afterEach, expect, test } from "@jest/globals";
import { silent } from "../../../base/testing/silent-logger.ts";
import { ManualClock } from "../../../base/testing/test-clock.ts";
import { FilterWaits } from "./filter-waits.ts";
import { barriersOnly } from "../testing/barriers-only.ts";
import { bench, openDatabase } from "../testing/bench-fixture.ts";

const DECLARATION = 'harmlessFilters: ["Other","Expiry"]';

afterEach(() => bench.close());

test.each([
  ["Expiry", ["Other"], true],
  ["Expiry", ["Other", "Expiry"], false],
  ["SubKeyFilterFactory", [], false],
])("with the filter %s and the declared %j, a barrier ships a compaction: %s", async (...row) => {
  const [filter, harmlessFilters, isShipped] = row;
  const warnings: string[] = [];
  const logger = { ...silent, warn: (_: object, text: string) => void warnings.push(text) };
  const database = await openDatabase({ config: { ...barriersOnly, harmlessFilters }, logger });
  const options = readdirSync(database.path).find((name) => name.startsWith("OPTIONS-"));
  const section = `\n[CFOptions "default"]\n  compaction_filter=${filter}\n`;
  appendFileSync(`${database.path}/${options}`, section);
  await database.put(3);
  await database.flush();
  bench.start();
  await bench.barrier();

  for (let compactions = 0; compactions < 2; compactions++) {
    await database.compact();
    await bench.barrier();
    const [table = ""] = database.tableFiles;
    expect(bench.fileSet().files.has(table.slice(bench.directory.length + 1))).toBe(isShipped);
  }
  expect(warnings.filter((text) => text.includes(filter))).toEqual(
    isShipped ? [expect.stringContaining(DECLARATION)] : [],
  );
});

test("the status names the filter only while writes have waited for it for seconds", async () => {
  await openDatabase();
  const clock = new ManualClock();
  const waits = new FilterWaits(["Other"], { clock, logger: silent });
  const upload = Promise.withResolvers<void>();
  const waited = waits.during(["Expiry"], upload.promise);
  expect(waits.problem).toBeUndefined();

  clock.advance(3000);
  const hint: unknown = expect.stringContaining(DECLARATION);
  expect(waits.problem).toMatchObject({ code: "WritesDelayed", hint });
  upload.resolve();
  await waited;
  expect(waits.problem).toBeUndefined();
});
