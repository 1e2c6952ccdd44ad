import { writeFile } from "node:fs/promises";
import { afterEach, expect, test } from "@jest/globals";
import { walFileName } from "../../rocksdb/file-names.ts";
import { GatedBucket } from "./testing/gated-bucket.ts";
import { barriersOnly } from "./testing/barriers-only.ts";
import { bench, startShipping } from "./testing/bench-fixture.ts";
import type { ModelDatabase } from "./testing/model-database.ts";

afterEach(() => bench.close());

/** Ten rows in a checkpoint, and five more from two transactions that were open together. */
async function written(
  bucket = new GatedBucket(),
  twoPhase = true,
  config = {},
): Promise<ModelDatabase> {
  const database = await startShipping({ bucket, model: { twoPhase }, config });
  await database.put(10);
  await bench.checkpoint();
  await database.prepare("a", 2);
  await database.prepare("b", 3);
  await database.commit("a");
  await database.commit("b");
  return database;
}

/** Only barriers take a cut. One during a flush would see that no WAL is missing. */
function writtenUnwatched(): Promise<ModelDatabase> {
  return written(undefined, true, barriersOnly);
}

/** Another member takes over, with everything that was written. */
async function promote(): Promise<void> {
  await bench.barrier();
  await bench.die();
  bench.restart();
  await bench.shipper.startFromFileSet();
  bench.start();
  bench.shipper.recordMasterStart();
}

test("writes are durable while a flush of committed transactions is not uploaded", async () => {
  const bucket = new GatedBucket();
  const database = await written(bucket);
  bucket.shut();
  await database.flush({ keepWals: true });
  await database.put(1);
  await bench.barrier();
  expect(await bench.prefixes()).toBe(16n);
});

test("a prepared transaction doesn't hide flushed rows that are in no WAL", async () => {
  const database = await written();
  await database.flush({ keepWals: true });
  await database.put(1);
  await database.prepare("c", 5);
  database.putUnlogged(3);
  await database.flush({ keepWals: true });
  const { length } = bench.writer.entries;
  await bench.barrier();
  const operations = bench.writer.entries.slice(length).flatMap((entry) => entry.operations);
  expect(operations.filter(({ type }) => type === "table")).toHaveLength(2);
  expect(await bench.prefixes()).toBe(19n);
});

test.each(["a commit", "a prepared transaction"])(
  "after a promotion writes are durable at once if the log ends with %s",
  async (last) => {
    const bucket = new GatedBucket();
    const database = await written(bucket);
    if (last !== "a commit") await database.prepare("c", 4);
    await promote();
    bucket.shut();
    await database.reopen(0, { keepWals: true });
    await database.put(1);
    await bench.barrier();
    expect(await bench.prefixes()).toBe(16n);
  },
);

test("the commit of an unknown transaction has a sequence number in the log", async () => {
  // Without the option, the WALs of the file set are not searched.
  const database = await written(new GatedBucket(), false);
  await database.prepare("c", 4);
  await promote();
  await database.reopen(0, { keepWals: true });
  await database.commit("c");
  await bench.barrier();
  // A restore up to number 15 must end before this entry.
  const ranges = bench.writer.entries.flatMap(({ header }) => header.sequences);
  expect(ranges.at(-1)).toMatchObject({ first: "16", last: "16" });
});

test("a flush of an earlier primary's transaction makes no write wait", async () => {
  const bucket = new GatedBucket();
  const database = await written(bucket);
  await database.prepare("c", 4);
  await promote();
  bucket.shut();
  await database.reopen(0, { keepWals: true });
  await database.commit("c");
  await database.flush({ keepWals: true });
  await database.put(1);
  await bench.barrier();
  expect(await bench.prefixes()).toBe(20n);
});

test.each([0, 1])(
  "a checkpoint replaces a rollback whose WAL is gone before it was read, with %i rows after it",
  async (rows) => {
    const database = await writtenUnwatched();
    await database.prepare("c", 1);
    await bench.barrier();
    const preparedIn = `db/${walFileName(database.walNumber)}`;
    // For the shipper, this is the same as a WAL with the rollback that it has never seen.
    await database.flush();
    if (rows > 0) await database.put(rows);
    await bench.barrier();
    expect([...(await bench.replay()).keys()]).not.toContain(preparedIn);
  },
);

test("such a gap is found before a group with an extra file begins", async () => {
  const database = await writtenUnwatched();
  await database.prepare("c", 1);
  await bench.barrier();
  const { length } = bench.writer.entries;
  await database.flush();
  await database.put(1);
  await writeFile(`${bench.directory}/binlog`, "row");
  await bench.barrier();
  // The first group already has the flushed table, and so no longer the open transaction.
  expect(bench.writer.entries[length]?.operations.map(({ type }) => type)).toContain("table");
});
