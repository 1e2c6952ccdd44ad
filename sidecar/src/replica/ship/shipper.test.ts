import { appendFile, rename, writeFile } from "node:fs/promises";
import { afterEach, describe, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import {
  afterBarrier,
  bench,
  openBench,
  openDatabase,
  startShipping,
} from "./testing/bench-fixture.ts";
import { HookedFileSystem } from "./testing/hooked-file-system.ts";
import { rowsOf } from "./testing/recover.ts";

afterEach(() => bench.close());

describe("shipping one database", () => {
  test("a barrier ships everything written before it, WAL and tables", async () => {
    const database = await openDatabase();
    await database.put(10);
    await database.flush();
    await database.put(5);
    bench.start();
    await bench.barrier();
    expect(await bench.prefixes()).toBe(15n);
    await database.put(3);
    await bench.barrier();
    expect(await bench.prefixes()).toBe(18n);
  });

  test("a checkpoint ships flushed rows, removes obsolete files and stores a snapshot", async () => {
    const database = await openDatabase();
    await database.put(10);
    bench.start();
    await bench.barrier();
    const firstWal = `db/${String(database.walNumber).padStart(6, "0")}.log`;
    await database.flush();
    await database.put(4);
    await bench.barrier();
    expect((await bench.replay()).has(firstWal)).toBe(true);
    await bench.checkpoint();
    const files = await bench.replay();
    expect(files.has(firstWal)).toBe(false);
    expect([...files.keys()].filter((file) => file.endsWith(".sst"))).toHaveLength(1);
    expect(await bench.prefixes()).toBe(14n);
    const snapshot = bench.snapshots.at(-1);
    expect([...(snapshot?.files.keys() ?? [])].toSorted()).toEqual([...files.keys()].toSorted());
    expect(snapshot?.position).toEqual(bench.writer.position);
    expect(bench.shipper.status.lastCheckpointSlot).toBe(bench.writer.position.slot);
  });

  test("new OPTIONS are uploaded at once", async () => {
    const database = await afterBarrier();
    await database.addFamily();
    await bench.barrier();
    await writeFile(`${database.path}/OPTIONS-000099`, "[Version]\n");
    await bench.until(async () => (await bench.replay()).has("db/OPTIONS-000099"));
    const { length } = bench.writer.entries;
    await database.put(1);
    await bench.barrier();
    expect(bench.writer.entries).toHaveLength(length + 1);
  });

  test("OPTIONS that are replaced while the master runs are not uploaded", async () => {
    const database = await startShipping();
    const path = `${database.path}/OPTIONS-000099`;
    await writeFile(path, "[Version]\n");
    await bench.until(async () => (await bench.replay()).has("db/OPTIONS-000099"));
    const shipped = (await bench.replay()).get("db/OPTIONS-000099");
    await writeFile(`${path}.copy`, "[Version]\n# older\n");
    await rename(`${path}.copy`, path);
    await database.addFamily();
    await bench.barrier();
    await bench.checkpoint();
    expect((await bench.replay()).get("db/OPTIONS-000099")).toEqual(shipped);
  });

  test("a directory that can't be read for a moment does not end the epoch", async () => {
    const fs = new HookedFileSystem(new NodeFileSystem());
    const database = await afterBarrier(0, { fs });
    for (let failure = 0; failure < 10; failure++) {
      let isFailing = true;
      fs.before = (_, path) => {
        if (!isFailing || !path.endsWith("/db")) return;
        isFailing = false;
        throw new MetaMasterError("FileSystemFailure", "too many open files");
      };
      await database.put(1);
      await bench.until(() => !isFailing);
    }
    fs.before = () => undefined;
    await bench.barrier();
    expect(await bench.prefixes()).toBe(10n);
  });

  test("a backlog is split into entries at record boundaries", async () => {
    const database = await afterBarrier(0, { config: { entryBodyBytesMax: 16 * 1024 } });
    for (let batch = 0; batch < 100; batch++) await database.put(2, 400);
    await bench.barrier();
    expect(bench.writer.entries.length).toBeGreaterThan(5);
    expect(
      bench.writer.entries.filter(({ header }) => header.more && header.kind === "wal"),
    ).toHaveLength(0);
    for (const { operations } of bench.writer.entries) {
      const bytes = operations.reduce(
        (sum, operation) => sum + ("bytes" in operation ? operation.bytes.length : 0),
        0,
      );
      expect(bytes).toBeLessThanOrEqual(16 * 1024);
    }
    expect(await bench.prefixes()).toBe(200n);
    const first = bench.writer.entries.flatMap(({ header }) => header.sequences)[0];
    expect(first).toMatchObject({ database: "db", first: "1" });
  });

  test("a record larger than an entry becomes a group", async () => {
    const database = await afterBarrier(0, { config: { entryBodyBytesMax: 16 * 1024 } });
    await database.put(1, 10);
    await database.put(1, 100_000);
    await database.put(1, 10);
    await bench.barrier();
    expect(bench.writer.entries.filter(({ header }) => header.more).length).toBeGreaterThan(5);
    expect(await bench.prefixes()).toBe(3n);
  });

  test("half a record waits for its other half", async () => {
    const database = await startShipping();
    await database.put(2);
    const bytes = database.batch(3, 100);
    await database.appendRaw(bytes.subarray(0, 40));
    await bench.barrier();
    expect(await bench.prefixes()).toBe(2n);
    await database.appendRaw(bytes.subarray(40));
    await bench.barrier();
    expect(await bench.prefixes()).toBe(5n);
  });

  test("WAL is shipped without a barrier, too", async () => {
    const database = await afterBarrier();
    await database.put(2);
    while ((await bench.rows()).size < 2) await new Promise((resolve) => setTimeout(resolve, 5));
    expect(bench.shipper.status).toMatchObject({
      durableLagBytes: 0,
      durableLagSeconds: 0,
      gaps: 0,
    });
    expect(bench.problems.list()).toEqual([]);
  });

  test("WALs are shipped in order, each one complete before the next", async () => {
    const database = await startShipping();
    for (let wal = 0; wal < 5; wal++) {
      await database.put(3);
      await database.switchWal();
      if (wal % 2 === 0) await bench.barrier();
    }
    await bench.barrier();
    expect(await bench.prefixes()).toBe(15n);
    expect(bench.shipper.status.gaps).toBe(0);
  });

  test("compressed WALs in a separate directory are shipped", async () => {
    const database = await openDatabase({ separateWal: true, model: { compressed: true } });
    await database.put(3);
    bench.start();
    await bench.barrier();
    await database.put(3);
    await database.flush();
    await database.put(3);
    await bench.barrier();
    expect(await bench.prefixes()).toBe(9n);
    await bench.checkpoint();
    expect(await bench.prefixes()).toBe(9n);
    const files = [...(await bench.replay()).keys()];
    expect(files.filter((file) => /^db@wal:db-wal\/.*\.log$/.test(file))).toHaveLength(1);
    expect(files.filter((file) => file.startsWith("db/") && file.endsWith(".log"))).toHaveLength(0);
  });
});

test("a WAL is measured after the next one, so rows written in between leave no gap", async () => {
  const fs = new HookedFileSystem(new NodeFileSystem());
  const database = await afterBarrier(1, { fs });
  const older = database.walFile;
  const late = database.batch(5);
  await database.switchWal();
  await bench.barrier();
  const newer = database.walFile;
  let looked = 0;
  fs.before = async (call, path) => {
    if (call !== "stat" || (path !== older && path !== newer) || ++looked !== 2) return;
    // Between the two looks of one cut the older WAL gets its last rows and the newer its first.
    await appendFile(older, late);
    await database.put(5);
  };
  await bench.barrier();
  await bench.barrier();
  expect(looked).toBeGreaterThan(2);
  expect(await bench.prefixes()).toBe(11n);
  expect(bench.shipper.status.gaps).toBe(0);
});

describe("dependent edits", () => {
  test("WAL commits together with rows that were ingested before it", async () => {
    const database = await openDatabase();
    await database.put(1);
    bench.start();
    await bench.barrier();
    await database.ingest(240);
    await database.put(5);
    await bench.barrier();
    expect(await bench.prefixes()).toBe(246n);
  });

  test("WAL commits together with the column family it writes to", async () => {
    const database = await openDatabase();
    await database.put(1);
    bench.start();
    await bench.barrier();
    await database.addFamily();
    await database.put(330);
    await bench.barrier();
    await bench.replay((files) => {
      const manifest =
        [...files].find(([file]) => file.startsWith("db/MANIFEST-"))?.[1] ?? new Uint8Array(0);
      const rows = rowsOf(files, "db");
      if ((rows?.size ?? 0) > 1) expect(Buffer.from(manifest).includes("family-1")).toBe(true);
    });
    expect(await bench.prefixes()).toBe(331n);
  });

  test("flushes and compactions wait for the next checkpoint", async () => {
    const database = await afterBarrier();
    const tablesBefore = bench.writer.entries.flatMap(({ operations }) =>
      operations.filter(({ type }) => type === "table"),
    );
    await database.put(5);
    await database.flush({ keepWals: true });
    await database.put(5);
    await database.flush({ keepWals: true });
    await database.compact();
    await database.put(5);
    await bench.barrier();
    const tables = bench.writer.entries.flatMap(({ operations }) =>
      operations.filter(({ type }) => type === "table"),
    );
    expect(tables).toHaveLength(tablesBefore.length);
    expect(await bench.prefixes()).toBe(15n);
  });

  test("a barrier covers a row without a WAL that the flush has merged into a later one", async () => {
    const database = await startShipping();
    await database.put(5);
    await database.flush({ walFirst: true });
    await bench.checkpoint();
    database.putUnlogged(1);
    await database.put(4);
    await bench.barrier();
    await database.flush({ walFirst: true, merged: 1 });
    await bench.barrier();
    expect((await bench.rows()).size).toBe(10);
  });

  test("the flush of a database without a WAL commits together with other databases' WAL", async () => {
    await openBench({ databases: ["journal", "state"] });
    const journal = await bench.create("journal");
    const state = await bench.create("state");
    bench.start();
    await bench.barrier();
    for (let round = 1; round <= 4; round++) {
      await journal.put(10);
      state.putUnlogged(10);
      await state.flush({ switchWal: false });
      // "Trimmed": from now on the journal relies on the state's table.
      await journal.put(1);
      await bench.barrier();
      const trimmed = journal.last;
      await bench.replay((files) => {
        const journalRows = rowsOf(files, "journal")?.size ?? 0;
        const stateRows = rowsOf(files, "state")?.size ?? 0;
        // A trim is the 11th, 22nd ... row of the journal.
        expect(stateRows).toBeGreaterThanOrEqual(Math.floor(journalRows / 11) * 10);
      });
      expect(BigInt((await bench.rows("journal")).size)).toBe(trimmed);
    }
  });
});
