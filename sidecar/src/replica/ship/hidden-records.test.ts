/**
 * The rule: a record that is damaged before the sidecar has read it keeps all later writes out of
 * the log, because they may depend on it. For example, a master trims its journal after a flush.
 */
import { appendFileSync, writeFileSync } from "node:fs";
import { afterEach, expect, test } from "@jest/globals";
import { barriersOnly } from "./testing/barriers-only.ts";
import { bench, openDatabase } from "./testing/bench-fixture.ts";
import type { ModelDatabase } from "./testing/model-database.ts";
import { untilPermitted } from "./testing/until-permitted.ts";

afterEach(() => bench.close());

type HiddenFile = "walFile" | "manifestFile";
interface World {
  readonly database: ModelDatabase;
  readonly other: ModelDatabase;
}

const FAULTS: Record<string, (record: Buffer) => Buffer> = {
  zeros: (record) => record.fill(0),
  "a wrong checksum": (record) => record.fill(record[0]! ^ 1, 0, 1),
};
const addRow = (database: ModelDatabase): void =>
  appendFileSync(database.walFile, database.batch());
const LATER: Record<string, (world: World) => void> = {
  "a row of another database": ({ other }) => addRow(other),
  "an extra file": () => writeFileSync(`${bench.directory}/note`, "later"),
  "a row of the same database": ({ database }) => addRow(database),
  "a row that needs a checkpoint": ({ other }) => {
    addRow(other);
    bench.shipper.recordMasterStart();
  },
};

async function shipped(): Promise<World> {
  const database = await openDatabase({ config: barriersOnly });
  const other = await bench.create("other");
  bench.start();
  await Promise.all([database.put(1), other.put(1)]);
  await bench.checkpoint();
  await untilPermitted();
  return { database, other };
}

async function logContent(): Promise<unknown[]> {
  const hasNote = [...(await bench.replay()).keys()].some((path) => path.endsWith("/note"));
  return [await bench.prefixes(), await bench.prefixes("other"), hasNote];
}

/** Writes a damaged record and a later change. No `await` comes between, so one cut sees both. */
function hideRecord(world: World, file: HiddenFile, fault: string, later: string): void {
  const record = Buffer.from(world.database.clone().batch());
  appendFileSync(world.database[file], FAULTS[fault]!(record));
  LATER[later]!(world);
}

const cells = (["walFile", "manifestFile"] as const).flatMap((file) =>
  Object.keys(FAULTS).flatMap((fault) =>
    Object.keys(LATER).map((later) => ({ file, fault, later })),
  ),
);

test.each(cells)("$later is not shipped after $fault in the $file", async (cell) => {
  const world = await shipped();
  const before = await logContent();
  hideRecord(world, cell.file, cell.fault, cell.later);
  await expect(bench.barrier()).rejects.toMatchObject({ code: "BarrierFailed" });
  expect(await logContent()).toEqual(before);
});

// After an exit, only the MANIFEST counts. The damaged end of a WAL is given up then.
test.each(cells.filter(({ file }) => file === "manifestFile"))(
  "$later is not shipped after $fault in the MANIFEST of a master that has exited",
  async ({ file, fault, later }) => {
    const world = await shipped();
    const before = await logContent();
    hideRecord(world, file, fault, later);
    await expect(bench.shipper.finish(AbortSignal.timeout(20_000))).rejects.toThrow(/is damaged/);
    expect(await logContent()).toEqual(before);
  },
);
