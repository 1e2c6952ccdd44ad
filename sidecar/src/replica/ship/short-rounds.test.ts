/**
 * The rule: a short round ships new records of the newest WALs, and leaves every other change to a
 * survey. Either way, the barrier covers the change.
 */
import { chmod, copyFile, mkdir, rename, rm, truncate, writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, describe, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { barriersOnly } from "./testing/barriers-only.ts";
import { bench, openDatabase } from "./testing/bench-fixture.ts";
import { HookedFileSystem } from "./testing/hooked-file-system.ts";
import type { ModelDatabase } from "./testing/model-database.ts";
import { untilPermitted } from "./testing/until-permitted.ts";

afterEach(() => bench.close());

interface World {
  readonly database: ModelDatabase;
  readonly other: ModelDatabase;
  readonly fs: HookedFileSystem;
}

/** The witnesses of the permit that `permitted` has waited for. Each survey replaces them. */
let witnesses: readonly unknown[];

/** Two databases with rows, and an extra file, for which short rounds are permitted. */
async function permitted(hasTails: boolean, tables = 0): Promise<World> {
  const fs = new HookedFileSystem(new NodeFileSystem());
  const database = await openDatabase({ config: barriersOnly, fs, hasTails });
  const other = await bench.create("other");
  await mkdir(`${bench.directory}/notes`);
  await writeFile(`${bench.directory}/notes/a`, "a");
  for (let count = 0; count < tables; count++) await database.ingest(1);
  bench.start();
  await Promise.all([database.put(1), other.put(1)]);
  await bench.checkpoint();
  await untilPermitted();
  witnesses = bench.shipper.changingFiles();
  return { database, other, fs };
}

/**
 * Calls the barrier, and returns whether the changes since `permitted` have needed a survey. That
 * may have run before the barrier, because writes are streamed to the tails.
 */
async function roundOfBarrier(): Promise<"short round" | "survey"> {
  await bench.barrier();
  const isSame = bench.shipper.changingFiles() === witnesses;
  await bench.shipper.untilStored(AbortSignal.timeout(20_000));
  return isSame ? "short round" : "survey";
}

const note = (name: string): string => `${bench.directory}/notes/${name}`;
const MIB = 1 << 20;

type Change = (world: World) => Promise<unknown>;
const PLAIN: Record<string, Change> = {
  "nothing else": async () => undefined,
  "a row in another database": ({ other }) => other.put(1),
  "a row of 100 KB": ({ database }) => database.put(1, 100_000),
};
const OTHERS: Record<string, Change> = {
  "a row of 2 MiB": ({ database }) => database.put(1, 2 * MIB),
  "a new WAL": ({ database }) => database.switchWal(),
  "a new WAL of another database": ({ other }) => other.switchWal(),
  "a flush": ({ database }) => database.flush(),
  "a new MANIFEST": ({ database }) => database.rollManifest(),
  "an ingestion": ({ database }) => database.ingest(1),
  "a column family": ({ database }) => database.addFamily(),
  "a column family of another database": ({ other }) => other.addFamily(),
  "other permissions of the WAL": ({ database }) => chmod(database.walFile, 0o600),
  "a new database": () => bench.create("third"),
  "a new extra file": () => writeFile(note("b"), "b"),
  "a changed extra file": () => writeFile(note("a"), "b"),
  "other permissions of an extra file": () => chmod(note("a"), 0o600),
  "a removed extra file": () => rm(note("a")),
  "a request to examine the extra files": async () => bench.shipper.startOver(0),
};
const HARMS: Record<string, Change> = {
  "a record with a wrong checksum": async ({ database }) => {
    const record = database.batch(1, 10);
    await database.appendRaw(record.with(record.length - 1, record.at(-1)! ^ 1));
    await database.put(1);
  },
  "an unsupported record": ({ database }) => database.putBlobReference(),
  "a truncated WAL": ({ database }) => truncate(database.walFile, 3),
  "a removed WAL": ({ database }) => rm(database.walFile),
  "a replaced WAL": async ({ database }) => {
    await copyFile(database.walFile, `${bench.directory}/.metamaster/copy`);
    await rename(`${bench.directory}/.metamaster/copy`, database.walFile);
    await database.put(1);
  },
};

describe.each([true, false])("with tails: %s", (hasTails) => {
  const cells = [
    ...Object.entries(PLAIN).map((cell) => [cell[0], "short round", cell[1]] as const),
    ...Object.entries(OTHERS).map((cell) => [cell[0], "survey", cell[1]] as const),
  ];
  test.each(cells)("a row after %s is shipped by a %s", async (_, round, change) => {
    const world = await permitted(hasTails);
    await change(world);
    await world.database.put(1);
    expect(await roundOfBarrier()).toBe(round);
    expect(await bench.prefixes()).toBe(world.database.last);
    expect(await bench.prefixes("other")).toBe(world.other.last);
  });

  test.each(Object.entries(HARMS))("%s fails the barrier, and isn't shipped", async (_, harm) => {
    const world = await permitted(hasTails);
    const { last } = world.database;
    await harm(world);
    await expect(bench.barrier()).rejects.toMatchObject({ code: "BarrierFailed" });
    expect(await bench.prefixes()).toBe(last);
  });

  test("half a record is no doubt, and is shipped once it is whole", async () => {
    const { database } = await permitted(hasTails);
    const { last } = database;
    const record = database.batch(1, 50_000);
    for (const part of [record.subarray(0, 3), record.subarray(3, 40_000)]) {
      await database.appendRaw(part);
      expect(await roundOfBarrier()).toBe("short round");
      expect(await bench.prefixes()).toBe(last);
    }
    await database.appendRaw(record.subarray(40_000));
    expect(await roundOfBarrier()).toBe("short round");
    expect(await bench.prefixes()).toBe(database.last);
  });

  test("sequence numbers that go back never reach the log as plain WAL", async () => {
    const { database } = await permitted(hasTails);
    await database.put(3);
    await database.put(1);
    await roundOfBarrier();
    const { length } = bench.writer.entries;
    await database.forget(3);
    await database.put(1);
    expect(await roundOfBarrier()).toBe("survey");
    expect(bench.writer.entries[length]?.header.kind).toBe("checkpoint");
  });

  test("the answer shows rows that the WAL has skipped", async () => {
    const { database } = await permitted(hasTails);
    await database.skipSequence();
    await database.put(1);
    const { unprotectedFiles } = await bench.shipper.barrier(AbortSignal.timeout(20_000));
    expect(unprotectedFiles).toMatchObject([{ path: "db/" }]);
  });
});

test("the rows of two databases share one entry", async () => {
  const { database, other } = await permitted(false);
  const { length } = bench.writer.entries;
  await Promise.all([database.put(1), other.put(1)]);
  await bench.barrier();
  const entries = bench.writer.entries.slice(length);
  expect(entries.map(({ header }) => header.sequences.length)).toEqual([2]);
});

test.each([0, 50])("a short round measures no table, also if there are %i", async (tables) => {
  const { database, fs } = await permitted(true, tables);
  await database.put(1);
  const paths: string[] = [];
  fs.beforeNow = (path) => paths.push(path);
  expect(await roundOfBarrier()).toBe("short round");
  // Each database has a directory, a MANIFEST and a WAL. Then the extra file and two directories.
  expect(new Set(paths).size).toBe(9);
});

test("a read waits for the round in flight, but not for the one after it", async () => {
  const { database } = await permitted(false);
  bench.writer.away();
  await database.put(1);
  const write = bench.barrier();
  await bench.until(() => bench.writer.waiting === 1);
  const read = bench.shipper.barrier(AbortSignal.timeout(20_000));
  await database.put(1);
  expect(await Promise.race([read, sleep(50, "waits")])).toBe("waits");

  const { slot } = bench.writer.position;
  bench.writer.back();
  await write;
  expect((await read).position.slot).toBe(slot + 1);
  expect(await bench.prefixes()).toBe(database.last - 1n);
});

test("a file that can't be measured leaves the barrier to a survey", async () => {
  const { database, fs } = await permitted(true);
  fs.beforeNow = () => {
    throw new Error("EIO");
  };
  await database.put(1);
  expect(await roundOfBarrier()).toBe("survey");
  expect(await bench.prefixes()).toBe(database.last);
});
