import { walFileName } from "../../rocksdb/file-names.ts";
import { afterEach, describe, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { GatedBucket } from "./testing/gated-bucket.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { afterBarrier, bench, openDatabase } from "./testing/bench-fixture.ts";
import { HookedFileSystem } from "./testing/hooked-file-system.ts";

afterEach(() => bench.close());

describe("the master is started again", () => {
  test("a checkpoint ships what it recovered before more WAL", async () => {
    const database = await afterBarrier(10);
    await database.reopen();
    await database.put(5);
    await bench.barrier();
    expect(await bench.prefixes()).toBe(15n);
  });

  test("no file set has two records with the same sequence number", async () => {
    // Otherwise a round just before the old WAL is deleted counts that WAL as needed.
    const database = await afterBarrier(10, { model: { namesMinimum: true } });
    // A power failure of the master's machine would do this: the last 4 rows are lost, their
    // numbers are used again.
    await database.reopen(4);
    await database.put(2);
    await bench.barrier();
    await bench.replay((files) => {
      const wals = [...files].filter(([file]) => file.endsWith(".log"));
      const sizes = wals.map(([, bytes]) => bytes.length).filter((size) => size > 0);
      expect(sizes.length).toBeLessThanOrEqual(1);
    });
    expect(await bench.prefixes()).toBe(8n);
  });

  test("a checkpoint replaces a WAL that a killed master left with half a record", async () => {
    const database = await afterBarrier(10);
    const lost = database.batch(1, 100);
    await database.appendRaw(lost.subarray(0, 50));
    await bench.barrier();
    // Recovery ends before the half record. The process continues in a new WAL, with the same
    // MANIFEST.
    await database.forget(1);
    await database.switchWal();
    await database.put(3);
    await bench.barrier();
    expect(bench.shipper.status.gaps).toBe(1);
    expect(await bench.prefixes()).toBe(13n);
  });

  test("old WALs that remain are not a gap", async () => {
    const database = await afterBarrier(10);
    await database.switchWal();
    await database.put(10);
    await database.reopen(0, { keepWals: true });
    await database.put(5);
    await bench.barrier();
    expect(bench.shipper.status.gaps).toBe(0);
    expect(await bench.prefixes()).toBe(25n);
  });

  test("old WALs stay in the file set as long as RocksDB keeps them: they may hold prepared transactions", async () => {
    const database = await afterBarrier(10);
    const old = `db/${walFileName(database.walNumber)}`;
    await database.reopen(0, { keepWals: true });
    await database.put(5);
    await bench.barrier();
    expect([...(await bench.replay()).keys()]).toContain(old);
    await database.deleteOldWals();
    await database.put(5);
    await bench.checkpoint();
    expect([...(await bench.replay()).keys()]).not.toContain(old);
    expect(await bench.prefixes()).toBe(20n);
  });

  test("a start of the master during a checkpoint requires another one", async () => {
    const bucket = new GatedBucket();
    const database = await openDatabase({ bucket });
    await database.put(1);
    await database.flush();
    bucket.shut();
    bench.start();
    await bench.until(() => bucket.waiting > 0);
    bench.shipper.recordMasterStart();
    await database.put(1);
    bucket.open();
    await bench.barrier();
    const kinds = bench.writer.entries.map(({ header }) => header.kind);
    expect(kinds).toEqual(["checkpoint", "checkpoint"]);
    expect(await bench.prefixes()).toBe(2n);
  });

  test("a start of the master requires a checkpoint before more WAL", async () => {
    const database = await afterBarrier(1);
    const { length } = bench.writer.entries;
    // A checkpoint without changes has no entry.
    await database.flush();
    bench.shipper.recordMasterStart();
    await database.put(2);
    await bench.barrier();
    // The rows may be in the checkpoint, or in WAL after it.
    expect(bench.writer.entries[length]?.header.kind).toBe("checkpoint");
    await database.put(2);
    await bench.barrier();
    expect(bench.writer.entries.at(-1)?.header.kind).toBe("wal");
    expect(await bench.prefixes()).toBe(5n);
  });
});

describe("the sidecar is started again", () => {
  test("a checkpoint replaces a WAL that was deleted in between", async () => {
    const database = await afterBarrier(10);
    await bench.die();
    await database.put(10);
    await database.switchWal();
    await database.put(5);
    await database.flush();
    await database.put(5);
    bench.restart();
    bench.start();
    await bench.barrier();
    expect(await bench.prefixes()).toBe(30n);
    const links = await new NodeFileSystem().list(`${bench.directory}/.metamaster/links/db`);
    expect(links.length).toBeLessThanOrEqual(1);
  });

  test("its links retain deleted WALs until they are shipped", async () => {
    const database = await afterBarrier(1);
    bench.writer.away();
    await database.put(3);
    await bench.until(async () => (await linksOf()).length === 1);
    await bench.die();
    await database.flush();
    await database.put(2);
    bench.restart();
    bench.start();
    await bench.barrier();
    await bench.checkpoint();
    expect(await bench.prefixes()).toBe(6n);
    expect(
      (await linksOf()).filter(
        (name) => name !== `${String(database.walNumber).padStart(6, "0")}.log`,
      ),
    ).toEqual([]);
  });

  test("tables that the file set refers to are not uploaded again", async () => {
    const database = await openDatabase();
    await database.put(10);
    await database.flush();
    bench.start();
    await bench.barrier();
    const tables = (await bench.bucket.list("tables/", {})).objects.length;
    await bench.die();
    bench.restart();
    bench.start();
    await bench.barrier();
    expect((await bench.bucket.list("tables/", {})).objects).toHaveLength(tables);
  });
});

async function linksOf(): Promise<string[]> {
  const entries = await new NodeFileSystem().list(`${bench.directory}/.metamaster/links/db`);
  return entries.map(({ name }) => name);
}

function noLinks(call: string, path: string): void {
  if (call === "link" && path.endsWith(".log")) {
    throw new MetaMasterError("DiskFull", "no room for a name");
  }
}

describe("WALs that the master deletes", () => {
  test("are retained by links while the bucket is unavailable", async () => {
    const database = await afterBarrier(1);
    bench.writer.away();
    for (let wal = 0; wal < 4; wal++) {
      await database.put(5);
      const number = database.walNumber;
      await bench.until(async () =>
        (await linksOf()).includes(`${String(number).padStart(6, "0")}.log`),
      );
      await database.flush();
    }
    bench.writer.back();
    await bench.barrier();
    expect(bench.shipper.status.gaps).toBe(0);
    expect(await bench.prefixes()).toBe(21n);
    // Shipped as WAL, every batch of it: point in time keeps its grain.
    const first = bench.writer.entries.flatMap(({ header }) => header.sequences);
    expect(first.map(({ last }) => last)).toContain("21");
  });

  test("count as a gap if they were never read, and a checkpoint replaces them", async () => {
    const fs = new HookedFileSystem(new NodeFileSystem());
    const database = await afterBarrier(1, { fs });
    // The shipper is blocked while two WALs come and go.
    const { promise, resolve } = Promise.withResolvers<void>();
    fs.before = (call, path) => (call === "stat" && path.endsWith("/db") ? promise : undefined);
    await database.put(5);
    await database.switchWal();
    await database.put(5);
    await database.flush();
    await database.put(5);
    fs.before = () => undefined;
    resolve();
    await bench.barrier();
    expect(bench.shipper.status.gaps).toBeGreaterThan(0);
    expect(bench.gaps).toContain("db");
    expect(await bench.prefixes()).toBe(16n);
  });

  test("are read in the archive if they were not linked before", async () => {
    const fs = new HookedFileSystem(new NodeFileSystem());
    fs.before = noLinks;
    const database = await afterBarrier(1, { fs, model: { archive: true } });
    bench.writer.away();
    await database.put(5);
    await database.flush();
    await database.put(5);
    bench.writer.back();
    await bench.barrier();
    expect(await bench.prefixes()).toBe(11n);
    expect(bench.shipper.status.gaps).toBe(0);
  });

  test("an empty WAL that can't be linked is shipped once it has rows", async () => {
    const fs = new HookedFileSystem(new NodeFileSystem());
    fs.before = noLinks;
    const database = await openDatabase({ fs });
    await database.put(1);
    await database.flush();
    bench.start();
    await bench.until(() => bench.hasProblem("Disk", "DiskFull", "can't be linked"));
    await bench.barrier();
    await database.put(5);
    await bench.barrier();
    expect(await bench.prefixes()).toBe(6n);
    expect(bench.shipper.status.gaps).toBe(0);
  });

  test("an empty WAL that could not be linked is shipped from the archive", async () => {
    const fs = new HookedFileSystem(new NodeFileSystem());
    fs.before = noLinks;
    const database = await openDatabase({ fs, model: { archive: true } });
    await database.put(1);
    await database.flush();
    bench.start();
    await bench.until(() => bench.hasProblem("Disk", "DiskFull", "can't be linked"));
    await bench.barrier();
    // The shipper is blocked while it is filled and archived.
    const { promise, resolve } = Promise.withResolvers<void>();
    fs.before = (call, path) =>
      call === "stat" && path.endsWith("/db") ? promise : noLinks(call, path);
    await database.put(5);
    await database.flush();
    await database.put(5);
    fs.before = noLinks;
    resolve();
    await bench.barrier();
    expect(await bench.prefixes()).toBe(11n);
    expect(bench.shipper.status.gaps).toBe(0);
  });

  test("links that fail on a full disk are reported and retried", async () => {
    const fs = new HookedFileSystem(new NodeFileSystem());
    let full = true;
    fs.before = (call) => {
      if (full && call === "link") throw new MetaMasterError("DiskFull", "no room for a name");
    };
    const database = await openDatabase({ fs });
    await database.put(5);
    await database.flush();
    await database.put(5);
    bench.start();
    await expect(bench.barrier()).rejects.toMatchObject({
      code: "BarrierFailed",
      message: expect.stringContaining("no room"),
    });
    expect(bench.problems.list()).toMatchObject([
      { source: "Disk", code: "DiskFull", message: expect.stringContaining("can't be linked") },
      { source: "Shipping", code: "DiskFull", message: expect.stringContaining("no room") },
    ]);
    full = false;
    await bench.untilNoProblem();
    await bench.barrier();
    expect(await bench.prefixes()).toBe(10n);
  });

  test("recycled WALs are copied, because their bytes are overwritten", async () => {
    const database = await afterBarrier(3, { model: { recyclable: true } });
    bench.writer.away();
    await database.put(3);
    await bench.until(async () => (await linksOf()).length > 0);
    const before = database.walFile;
    await database.switchWal();
    await database.put(3);
    await bench.until(async () => (await linksOf()).length > 1);
    // Recycled: the inode of the old WAL, with its bytes, becomes the new one.
    await database.recycle(before);
    await database.put(3);
    bench.writer.back();
    await bench.barrier();
    expect(await bench.prefixes()).toBe(12n);
    const files = new NodeFileSystem();
    for (const name of await linksOf()) {
      const stat = await files.stat(`${bench.directory}/.metamaster/links/db/${name}`);
      // After the barrier the copies of shipped WALs are removed.
      if (stat !== undefined) expect(stat.links).toBe(1);
    }
  });

  test.each([
    ["whole entries", undefined],
    ["the groups of a slow link", 4_096],
  ])(
    "past wal.maxRetained, a checkpoint replaces WALs that wait as %s",
    async (_, entryBytes) => {
      const database = await afterBarrier(1, {
        config: { wal: { maxDelayMs: 20, maxRetainedBytes: 20_000 } },
      });
      bench.writer.bodyBytesTarget = entryBytes;
      bench.writer.away();
      for (let wal = 0; wal < 4; wal++) {
        await database.put(10, 1_000);
        const number = database.walNumber;
        await bench.until(async () =>
          (await linksOf()).includes(`${String(number).padStart(6, "0")}.log`),
        );
        await database.flush();
      }
      await bench.until(() => bench.shipper.status.gaps > 0);
      await bench.until(() => bench.shipper.status.retainedBytes <= 20_000);
      bench.writer.back();
      await bench.barrier();
      expect(await bench.prefixes()).toBe(41n);
    },
    20_000,
  );

  test("WALs given up during a checkpoint that needs them lead to another cut", async () => {
    const bucket = new GatedBucket();
    const database = await openDatabase({
      bucket,
      config: { wal: { maxDelayMs: 20, maxRetainedBytes: 5_000 } },
    });
    await database.put(1);
    await database.flush();
    await database.put(10, 1_000);
    bucket.shut();
    bench.start();
    await bench.until(() => bucket.waiting > 0);
    await database.flush();
    await database.put(1);
    await bench.until(() => bench.shipper.status.gaps > 0);
    bucket.open();
    await bench.barrier();
    expect(await bench.prefixes()).toBe(12n);
  }, 20_000);

  test("past wal.maxRetained because of its tables, a background checkpoint starts again", async () => {
    const bucket = new GatedBucket();
    const database = await afterBarrier(0, {
      bucket,
      config: { wal: { maxDelayMs: 20, maxRetainedBytes: 20_000 } },
    });
    await database.put(5_000, 1);
    await database.flush();
    await database.put(1);
    await bench.barrier();
    bucket.shut();
    const asked = bench.checkpoint();
    await bench.until(() => bucket.waiting > 0);
    expect((await linksOf()).filter((name) => name.endsWith(".sst"))).toHaveLength(1);
    await database.compact();
    await bench.until(() =>
      bench.hasProblem("Checkpoint", "RetentionExceeded", "wal.maxRetained is reached"),
    );
    await bench.until(() => bench.shipper.status.retainedBytes <= 20_000);
    await database.put(1);
    await bench.barrier();
    bucket.open();
    await asked;
    expect(bench.shipper.status.gaps).toBe(0);
    await bench.untilNoProblem();
    expect(await bench.prefixes()).toBe(5_002n);
  }, 40_000);

  test("a checkpoint that fails during linking leaves no link", async () => {
    const fs = new HookedFileSystem(new NodeFileSystem());
    let failed = false;
    fs.before = (call, path) => {
      if (call !== "link" || !path.endsWith(".sst") || failed || !path.endsWith(second)) return;
      failed = true;
      throw new MetaMasterError("DiskFull", "no room for a name");
    };
    let second = "none";
    const database = await openDatabase({ fs });
    for (let table = 0; table < 2; table++) {
      await database.put(2);
      await database.flush();
    }
    second = database.tableFiles[1]!.slice(database.path.length);
    bench.start();
    await bench.until(() => failed);
    await bench.untilNoProblem();
    await bench.barrier();
    await bench.until(async () => !(await linksOf()).some((name) => name.endsWith(".sst")));
    expect(await bench.prefixes()).toBe(4n);
  });
});
