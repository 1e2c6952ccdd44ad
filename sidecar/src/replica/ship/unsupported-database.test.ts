import { appendFile, readdir, rm } from "node:fs/promises";
import { afterEach, describe, expect, test } from "@jest/globals";
import { Bench, type BenchOptions } from "./testing/harness.ts";
import type { ModelDatabase } from "./testing/model-database.ts";

let bench: Bench;

async function open(options: BenchOptions = {}): Promise<ModelDatabase> {
  bench = await Bench.open(options);
  return await bench.create();
}

afterEach(async () => {
  await bench.close();
});

async function appendToOptions(database: ModelDatabase, line: string): Promise<void> {
  const name = (await readdir(database.path)).find((each) => each.startsWith("OPTIONS"));
  await appendFile(`${database.path}/${name}`, line);
}

describe("databases that can't be replicated", () => {
  test.each([{}, { compressed: true }, { recyclable: true }])(
    "a WAL that refers to a blob file is not shipped from there on, and a barrier says so (%o)",
    async (model) => {
      const database = await open({ model });
      // The next WAL's number adjoins this one's.
      await database.flush();
      bench.start();
      await database.put(5);
      await bench.barrier();
      await database.putBlobReference();
      await database.put(1);
      await expect(bench.barrier()).rejects.toMatchObject({
        code: "BarrierFailed",
        cause: { code: "BlobReferencesInWal", kind: "invalid" },
      });
      await bench.until(() =>
        bench.hasProblem("Shipping", "BlobReferencesInWal", "refers to a blob file"),
      );
      expect(await bench.prefixes()).toBe(5n);
      // What the flush wrote is in files that the MANIFEST names.
      await database.flush({ walFirst: true });
      await database.put(1);
      await bench.untilNoProblem();
      await bench.barrier();
      expect(await bench.prefixes()).toBe(8n);
    },
  );

  test("OPTIONS with blob direct write are rejected", async () => {
    const database = await open();
    await appendToOptions(database, "  enable_blob_direct_write=true\n");
    bench.start();
    await expect(bench.barrier()).rejects.toMatchObject({
      cause: { code: "BlobReferencesInWal", kind: "invalid" },
    });
  });

  test("and so are OPTIONS that are too large for an entry", async () => {
    const database = await open();
    await appendToOptions(database, `${"#".repeat(4_200_000)}\n  enable_blob_direct_write=true\n`);
    bench.start();
    await expect(bench.barrier()).rejects.toMatchObject({ cause: { code: "BlobReferencesInWal" } });
  });

  test("a table without any WAL is shipped after a power failure, but not from a running master", async () => {
    const database = await open();
    bench.start();
    await database.put(5);
    await bench.barrier();
    await bench.die();
    await database.flush();
    await database.ingest();
    await rm(database.walFile);
    bench.restart();
    bench.start();
    await bench.checkpoint();
    expect(await bench.prefixes()).toBe(6n);
    bench.shipper.recordMasterStart();
    await database.ingest();
    await expect(bench.barrier()).rejects.toMatchObject({ cause: { code: "WalElsewhere" } });
  });

  test("a live table outside the database's directory (db_paths, cf_paths) is reported by name", async () => {
    const database = await open();
    await database.put(5);
    await database.flush();
    for (const file of database.tableFiles) await rm(file);
    bench.start();
    await expect(bench.barrier()).rejects.toMatchObject({
      cause: {
        code: "FilesElsewhere",
        kind: "invalid",
        message: expect.stringContaining(".sst") as unknown,
      },
    });
  });
});
