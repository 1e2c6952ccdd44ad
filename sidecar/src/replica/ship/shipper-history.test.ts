import { open as openFile, readFile, writeFile } from "node:fs/promises";
import { afterEach, describe, expect, test } from "@jest/globals";
import { GroupAssembler } from "../../log/format/mutable-file-set.ts";
import { WalCursor } from "../../rocksdb/wal-cursor.ts";
import { SequenceCounter } from "../../rocksdb/sequence-counter.ts";
import { barriersOnly } from "./testing/barriers-only.ts";
import { bench, openDatabase } from "./testing/bench-fixture.ts";
import type { ModelDatabase } from "./testing/model-database.ts";

afterEach(() => bench.close());

async function shipFirstRow(): Promise<ModelDatabase> {
  const database = await openDatabase({ config: barriersOnly, model: { namesMinimum: true } });
  await database.put();
  bench.start();
  await bench.barrier();
  return database;
}

/** The rows of all WAL records, in the order of the log. */
function rowsInLog(): number[] {
  const group = new GroupAssembler();
  const cursors = new Map<string, WalCursor>();
  const sequenceCounter = new SequenceCounter();
  const entries = bench.writer.entries.flatMap((entry) => group.push(entry));
  return entries
    .flatMap(({ operations }) => operations)
    .flatMap((operation) => {
      const fileNumber = Number(/(\d+)\.log$/.exec("file" in operation ? operation.file : "")?.[1]);
      if (operation.type !== "append" || Number.isNaN(fileNumber)) return [];
      const { file, offset, bytes } = operation;
      if (offset === 0) cursors.set(file, new WalCursor({ fileNumber, file, sequenceCounter }));
      const { records } = cursors.get(file)!.feed(bytes);
      return Array.from({ length: records.length }, (_, index) => Number(records.sequence(index)));
    });
}

function appendedFiles(): string[] {
  const operations = bench.writer.entries.flatMap((entry) => entry.operations);
  return operations.flatMap((each) => (each.type === "append" ? [each.file] : []));
}

function upTo(last: bigint): number[] {
  return Array.from({ length: Number(last) }, (_, index) => index + 1);
}

const events: Record<string, (database: ModelDatabase) => Promise<void>> = {
  nothing: async () => undefined,
  "a new column family": (database) => database.addFamily(),
  "a new MANIFEST": (database) => database.rollManifest(),
  "a reopen": (database) => database.reopen(0, { keepWals: true }),
};

describe.each(Object.entries(events))("after flushes and %s in one cut", (_, event) => {
  async function write(database: ModelDatabase, flushes: number): Promise<void> {
    for (let flush = 0; flush < flushes; flush++) {
      await database.put();
      await database.flush({ keepWals: true, walFirst: true });
    }
    await event(database);
    await database.put();
  }

  test.each([1, 3])("the log has each row once, in order (%i WALs)", async (flushes) => {
    const database = await shipFirstRow();
    for (let round = 0; round < 3; round++) {
      await write(database, flushes);
      await bench.barrier();
      await database.deleteOldWals();
    }
    await bench.checkpoint();
    expect(rowsInLog()).toEqual(upTo(database.last));
    expect(await bench.prefixes()).toBe(database.last);
    expect(bench.gaps).toEqual([]);
    const wals = [...bench.fileSet().files.keys()].filter((file) => file.endsWith(".log"));
    expect(wals).toHaveLength(1);
  });

  test.each([true, false])(
    "the next epoch ships what the last one has left (the file set has a WAL: %s)",
    async (hasWal) => {
      const database = await shipFirstRow();
      if (!hasWal) {
        await database.flush({ walFirst: true });
        await bench.checkpoint();
      }
      await bench.die();
      await write(database, 2);
      bench.restart();
      bench.start();
      await bench.barrier();
      // Without the file set's MANIFEST or WAL, nothing shows which old WALs the log is past.
      const manifests = new Set(appendedFiles().filter((file) => file.includes("MANIFEST")));
      if (hasWal || manifests.size === 1) expect(rowsInLog()).toEqual(upTo(database.last));
      expect(await bench.prefixes()).toBe(database.last);
    },
  );

  test.each([true, false])(
    "the next epoch ships no WAL again that a checkpoint has removed (empty WAL: %s)",
    async (isEmpty) => {
      const database = await shipFirstRow();
      await write(database, 2);
      if (isEmpty) await database.flush({ keepWals: true, walFirst: true });
      await bench.barrier();
      await bench.checkpoint();
      await bench.die();
      await database.put();
      bench.restart();
      bench.start();
      await bench.barrier();
      expect(rowsInLog()).toEqual(upTo(database.last));
    },
  );
});

test.each(["a new column family", "a new MANIFEST", "a reopen"])(
  "a damaged WAL that is obsolete is left out for good, with a reported gap: %s",
  async (name) => {
    const database = await shipFirstRow();
    await database.flush({ keepWals: true, walFirst: true });
    const damaged = database.walFile;
    await database.put();
    await database.put();
    await database.flush({ keepWals: true, walFirst: true });
    const file = await openFile(damaged, "r+");
    await file.write(Buffer.from("xx"), 0, 2, 12);
    await file.close();
    await events[name]!(database);
    await database.put();
    await bench.barrier();
    await database.put();
    await bench.barrier();
    expect(rowsInLog()).toEqual([1, 4, 5]);
    expect(await bench.prefixes()).toBe(5n);
    expect(bench.gaps).not.toEqual([]);
  },
);

test.each([0, 1])(
  "rows that the master drops when it opens the database never reach the log (%i new rows)",
  async (rows) => {
    const database = await shipFirstRow();
    await database.flush({ keepWals: true, walFirst: true });
    await database.put();
    await database.put();
    await database.reopen(1, { keepWals: true });
    if (rows > 0) await database.put();
    await expect(bench.barrier()).rejects.toThrow("was opened by the master without writes");
    expect(rowsInLog()).toEqual([1]);
  },
);

test("the WALs after a torn one are shipped without a gap, and leave the file set at once", async () => {
  const database = await shipFirstRow();
  await database.put();
  await database.appendRaw(database.batch().subarray(0, 12));
  await database.reopen(1, { keepWals: true });
  await database.put();
  await database.flush({ keepWals: true, walFirst: true });
  await bench.barrier();
  expect(rowsInLog()).toEqual([1, 2, 3]);
  expect(bench.gaps).toEqual([]);
  expect([...bench.fileSet().files.keys()].filter((file) => file.endsWith(".log"))).toEqual([]);
});

test("a removed WAL that a power failure brings back is not shipped again", async () => {
  const database = await openDatabase();
  await database.put();
  bench.start();
  await bench.barrier();
  const path = database.walFile;
  const bytes = await readFile(database.walFile);
  await database.flush({ walFirst: true });
  await database.put();
  await bench.checkpoint();
  await bench.die();
  await writeFile(path, bytes);
  bench.restart();
  bench.start();
  await bench.barrier();
  await database.put();
  await bench.barrier();
  expect(rowsInLog()).toEqual([1, 2, 3]);
});
