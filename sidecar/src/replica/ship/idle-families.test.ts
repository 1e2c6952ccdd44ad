import { unlink } from "node:fs/promises";
import { afterEach, expect, test } from "@jest/globals";
import { walNumberOf } from "../../log/format/database-name.ts";
import { walFileName } from "../../rocksdb/file-names.ts";
import { barriersOnly } from "./testing/barriers-only.ts";
import { bench, startShipping } from "./testing/bench-fixture.ts";
import type { ModelDatabase } from "./testing/model-database.ts";

afterEach(() => bench.close());

/** Three more column families, in a RocksDB before 7.1. Only barriers take a cut. */
async function start(twoPhase = false): Promise<ModelDatabase> {
  const database = await startShipping({
    model: { leavesIdleFamilies: true, twoPhase },
    config: barriersOnly,
  });
  for (let count = 0; count < 3; count++) await database.addFamily();
  await bench.checkpoint();
  return database;
}

/** Writes to the default column family and flushes it. Returns the WAL of the rows. */
async function fill(database: ModelDatabase, keepWals = false): Promise<number> {
  const wal = database.walNumber;
  await database.put(2);
  await bench.barrier();
  await database.flush({ keepWals });
  return wal;
}

async function remove(database: ModelDatabase, ...wals: number[]): Promise<void> {
  for (const wal of wals) await unlink(`${database.path}/${walFileName(wal)}`);
}

/** Also checks that the file set has all rows, and never had a hole. */
async function walsAfterCheckpoint(database: ModelDatabase): Promise<number[]> {
  await bench.barrier();
  await bench.checkpoint();
  expect(await bench.prefixes()).toBe(database.last);
  return [...bench.fileSet().files.keys()].flatMap((file) => walNumberOf(file) ?? []);
}

test("idle column families don't hold deleted WALs in the file set", async () => {
  const database = await start();
  for (let round = 0; round < 3; round++) {
    await fill(database);
    await fill(database);
    await database.put();
    expect(await walsAfterCheckpoint(database)).toEqual([database.walNumber]);
  }
  expect(bench.gaps).toEqual([]);
});

test("a WAL that was removed by hand stays until its slow column families have flushed", async () => {
  const database = await start();
  await fill(database);
  await database.putInto(1);
  const first = await fill(database, true);
  await database.putInto(2);
  const second = await fill(database, true);
  const third = await fill(database, true);
  await database.put();
  const last = database.walNumber;
  await bench.barrier();
  await remove(database, first, second, third);
  expect(await walsAfterCheckpoint(database)).toEqual([first, second, third, last]);
  await database.flushFamily(1);
  expect(await walsAfterCheckpoint(database)).toEqual([second, third, last]);
  await database.flushFamily(2);
  expect(await walsAfterCheckpoint(database)).toEqual([last]);
});

test("a flushed WAL stays on the disk and in the file set until a later one is deleted", async () => {
  const database = await start();
  const spare = await fill(database, true);
  const deleted = await fill(database, true);
  expect(await walsAfterCheckpoint(database)).toEqual([spare, deleted]);
  await remove(database, deleted);
  expect(await walsAfterCheckpoint(database)).toEqual([]);
});

test("with two-phase commit a flushed WAL stays", async () => {
  const database = await start(true);
  const wal = await fill(database);
  expect(await walsAfterCheckpoint(database)).toEqual([wal]);
});

test("a new epoch reads the WALs on the disk again, and they leave the file set", async () => {
  const database = await start();
  await fill(database);
  await database.put();
  await walsAfterCheckpoint(database);
  await bench.die();
  bench.restart();
  bench.start();
  await fill(database);
  expect(await walsAfterCheckpoint(database)).toEqual([]);
});

test("a WAL that only an earlier epoch has read stays until the master reopens", async () => {
  const database = await start();
  const unknown = await fill(database);
  await bench.die();
  bench.restart();
  bench.start();
  const later = await fill(database);
  expect(await walsAfterCheckpoint(database)).toEqual([unknown, later]);
  await database.reopen();
  expect(await walsAfterCheckpoint(database)).toEqual([]);
});
