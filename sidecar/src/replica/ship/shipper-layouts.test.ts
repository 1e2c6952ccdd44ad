import { afterEach, describe, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { databaseName } from "../../log/format/database-name.ts";
import { below } from "../disk/files/layout.ts";
import { bench, openBench } from "./testing/bench-fixture.ts";
import { HookedFileSystem } from "./testing/hooked-file-system.ts";
import { ModelDatabase } from "./testing/model-database.ts";

afterEach(() => bench.close());

/** The database, its WALs, and a second database. "" is the data directory. */
const layouts: Readonly<Record<string, readonly [path: string, walPath: string, other: string]>> = {
  "a subdirectory": ["db", "db", "other"],
  "the data directory": ["", "", "other"],
  "the data directory, with WALs below it": ["", "wal", "other"],
  "a subdirectory, with WALs in the data directory": ["db", "", "other"],
  "a database that is the data directory": ["db", "db", ""],
  "a directory with another database": ["db", "db", "db/other"],
  "its own WAL directory": ["wal/db", "wal", "wal/other"],
  "db, next to db2": ["db", "db", "db2"],
};

let fs: HookedFileSystem;

const at = (relative: string): string => below(bench.directory, relative);

/** Both databases have one acknowledged row. */
async function start(
  [path, walPath, other]: readonly [string, string, string],
  { archive = false, links = true } = {},
): Promise<ModelDatabase> {
  const plain = new NodeFileSystem();
  fs = new HookedFileSystem(plain);
  fs.before = (call, file) => {
    if (!links && call === "link" && file.endsWith(".log")) {
      throw new MetaMasterError("DiskFull", "no room for a name");
    }
  };
  await openBench({ fs, config: { entryBodyBytesMax: 16_384 } });
  const where = walPath === path ? {} : { walPath: at(walPath) };
  const database = await ModelDatabase.create(plain, { path: at(path), ...where, archive });
  await database.put(1);
  await (await ModelDatabase.create(plain, { path: at(other) })).put(1);
  bench.start();
  await bench.barrier();
  return database;
}

/** The shipper looks at the WALs by itself, also while it waits for the bucket. */
async function untilMeasured(database: ModelDatabase): Promise<void> {
  const { before } = fs;
  let stats = 0;
  fs.before = (call, path) => {
    if (call === "stat" && path === database.walFile) stats++;
    return before(call, path);
  };
  // The first one finds the new WAL, and the second one follows the check of the old ones.
  await bench.until(() => stats >= 2);
  fs.before = before;
}

/** Flushes two WALs while a group that needs both waits for the bucket. */
async function flushDuringGroup(database: ModelDatabase): Promise<void> {
  await bench.die();
  for (let row = 0; row < 100; row++) await database.put(1, 1000);
  await database.switchWal();
  await database.put(5);
  await database.ingest(1);
  bench.restart();
  bench.writer.away();
  bench.start();
  await bench.until(() => bench.writer.waiting > 0);
  await database.flush();
  await untilMeasured(database);
  bench.writer.back();
}

describe.each(Object.entries(layouts))("a database in %s", (_name, layout) => {
  const name = databaseName(layout[0]);

  test.each([false, true])("ships a WAL that a flush removes (archive: %s)", async (archive) => {
    const database = await start(layout, { archive });
    bench.writer.away();
    await database.put(5);
    await database.flush({ walFirst: true });
    await database.put(5);
    await untilMeasured(database);
    bench.writer.back();
    await bench.barrier();
    expect(await bench.prefixes(name)).toBe(11n);
    expect(bench.gaps).toEqual([]);
    expect(await bench.prefixes(databaseName(layout[2]))).toBe(1n);
  });

  test("completes a group whose WALs a flush removes", async () => {
    const database = await start(layout);
    await flushDuringGroup(database);
    await bench.barrier();
    expect((await bench.rows(name)).size).toBe(107);
    // No file set on the way has a hole.
    expect(await bench.prefixes(name)).toBe(107n);
    expect(bench.gaps).toEqual([]);
  });
});

test("a group keeps what it has read of WALs that have no link and are removed", async () => {
  const database = await start(["db", "db", "other"], { links: false });
  await flushDuringGroup(database);
  await bench.barrier();
  expect(await bench.prefixes()).toBe(107n);
});
