import { appendFile, link, mkdir, readdir, rm, stat } from "node:fs/promises";
import { afterEach, describe, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import type { ByteSource, CallOptions } from "../../bucket/bucket.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import {
  afterBarrier,
  bench,
  openBench,
  openDatabase,
  startShipping,
} from "./testing/bench-fixture.ts";
import { barriersOnly } from "./testing/barriers-only.ts";
import { GatedBucket } from "./testing/gated-bucket.ts";
import { HookedFileSystem } from "./testing/hooked-file-system.ts";

afterEach(() => bench.close());

/** Records the puts, and fails on request. */
class CountingBucket extends MemoryBucket {
  readonly puts: string[] = [];
  fail: (key: string) => Error | undefined = () => undefined;
  before: () => Promise<void> = async () => undefined;

  override async put(key: string, source: ByteSource, call: CallOptions): Promise<void> {
    await this.before();
    const error = this.fail(key);
    if (error !== undefined) throw error;
    this.puts.push(key);
    await super.put(key, source, call);
  }
}

describe("tables", () => {
  test("are uploaded once each, even after failed attempts", async () => {
    const bucket = new CountingBucket();
    const database = await openDatabase({ bucket, config: { transfer: { parallel: 2 } } });
    for (let table = 0; table < 6; table++) {
      await database.put(3);
      await database.flush();
    }
    let failures = 3;
    bucket.fail = () =>
      failures-- > 0 ? new MetaMasterError("BucketUnavailable", "the store is away") : undefined;
    bench.start();
    await bench.barrier();
    expect(bucket.puts).toHaveLength(6);
    expect(new Set(bucket.puts).size).toBe(6);
    expect(await bench.prefixes()).toBe(18n);
    expect(bench.shipper.pinnedKeys()).toEqual([]);
    for (const key of bucket.puts) expect(key).toMatch(/^tables\/1\/db\/\d{6}\.sst-[0-9a-f]{64}$/);
  });

  test("with the same content share one object", async () => {
    const bucket = new CountingBucket();
    const database = await openDatabase({ bucket });
    await database.put(10, 10);
    for (let batch = 0; batch < 40; batch++) await database.put(2_000);
    await database.flush();
    await mkdir(`${bench.directory}/checkpoint/ck-1`, { recursive: true });
    await link(database.tableFiles[0] ?? "", `${bench.directory}/checkpoint/ck-1/000001.sst`);
    expect((await stat(database.tableFiles[0] ?? "")).size).toBeGreaterThan(256 * 1024);
    bench.start();
    await bench.barrier();
    expect(bucket.puts).toHaveLength(1);
    const files = await bench.replay();
    expect(files.has("@extra/checkpoint/ck-1/000001.sst")).toBe(true);
  });

  test("with the options of hundreds of column families are part of the entry", async () => {
    const bucket = new CountingBucket();
    const database = await openDatabase({ bucket });
    const name = (await readdir(database.path)).find((each) => each.startsWith("OPTIONS"));
    await appendFile(`${database.path}/${name!}`, "\n[CFOptions]\n  option=1".repeat(60_000));
    bench.start();
    await bench.barrier();
    expect(bucket.puts).toEqual([]);
    expect((await bench.replay()).get(`db/${name!}`)?.length).toBeGreaterThan(1e6);
  });

  test("that can't be uploaded fail the barrier with the reason", async () => {
    const bucket = new CountingBucket();
    bucket.fail = () => new MetaMasterError("BucketAccessDenied", "no right to write");
    const database = await openDatabase({ bucket });
    await database.put(1);
    await database.flush();
    bench.start();
    await expect(bench.barrier()).rejects.toMatchObject({ cause: { code: "BucketAccessDenied" } });
    bucket.fail = () => undefined;
    await bench.untilNoProblem();
    await bench.barrier();
    expect(await bench.prefixes()).toBe(1n);
  });

  test("that are compacted away during linking lead to a new cut", async () => {
    const fs = new HookedFileSystem(new NodeFileSystem());
    const database = await openDatabase({ fs });
    for (let table = 0; table < 3; table++) {
      await database.put(3);
      await database.flush();
    }
    let compactions = 0;
    fs.before = async (call, path) => {
      if (call === "link" && path.endsWith(".sst") && compactions < 2) {
        compactions++;
        await database.compact();
      }
    };
    bench.start();
    await bench.barrier();
    expect(compactions).toBe(2);
    expect(await bench.prefixes()).toBe(9n);
    expect(
      (await readdir(`${bench.directory}/.metamaster/links/db`)).filter((name) =>
        name.endsWith(".sst"),
      ),
    ).toEqual([]);
  });

  test("are uploaded while WAL is shipped", async () => {
    const bucket = new CountingBucket();
    const database = await afterBarrier(0, { bucket });
    await database.put(3);
    await database.flush();
    const { promise, resolve } = Promise.withResolvers<void>();
    bucket.before = () => promise;
    const checkpoint = bench.checkpoint();
    await database.put(3);
    await bench.barrier();
    expect(await bench.prefixes()).toBe(6n);
    // The master deletes it, our link retains it.
    await database.compact();
    resolve();
    await checkpoint;
    expect(await bench.prefixes()).toBe(6n);
    await bench.checkpoint();
    expect(await bench.prefixes()).toBe(6n);
  });

  test("are retained by links if they are compacted away before their upload", async () => {
    const bucket = new CountingBucket();
    const database = await afterBarrier(0, { bucket, config: { transfer: { parallel: 1 } } });
    for (let table = 0; table < 3; table++) {
      await database.put(3);
      // Otherwise the WAL may be deleted before it is read, and a checkpoint begins too early.
      await bench.barrier();
      await database.flush();
    }
    const names = database.tableFiles.map((path) => path.slice(path.lastIndexOf("/") + 1));
    const { promise, resolve } = Promise.withResolvers<void>();
    let waiting = false;
    bucket.before = () => {
      waiting = true;
      return promise;
    };
    const checkpoint = bench.checkpoint();
    await bench.until(() => waiting);
    await database.compact();
    resolve();
    await checkpoint;
    expect(bucket.puts.slice(0, 3).map((key) => key.split("/")[3]?.slice(0, 10))).toEqual(names);
    expect(await bench.prefixes()).toBe(9n);
  });

  test("a dependent edit makes a checkpoint in progress out of date, and another one follows", async () => {
    const bucket = new CountingBucket();
    const database = await afterBarrier(0, { bucket });
    await database.put(3);
    await database.flush();
    const { promise, resolve } = Promise.withResolvers<void>();
    let waiting = false;
    bucket.before = () => {
      waiting = true;
      return promise;
    };
    const checkpoint = bench.checkpoint();
    await bench.until(() => waiting);
    await database.ingest(5);
    await database.put(1);
    const barrier = bench.barrier();
    setTimeout(resolve, 30);
    await Promise.all([checkpoint, barrier]);
    expect(await bench.prefixes()).toBe(9n);
  });

  test("a checkpoint larger than an entry takes effect as a whole", async () => {
    const database = await afterBarrier(0, { config: { entryBodyBytesMax: 8 * 1024 } });
    for (let round = 0; round < 3; round++) {
      for (let table = 0; table < 20; table++) {
        await database.put(20);
        await database.flush();
      }
      await database.compact();
      for (let batch = 0; batch < 20; batch++) await database.put(10, 100);
      bench.shipper.recordMasterStart();
      await bench.barrier();
    }
    expect(bench.writer.entries.some(({ header }) => header.more)).toBe(true);
    expect(await bench.prefixes()).toBe(1800n);
  });

  test("a reopen makes a checkpoint in progress out of date, and another one follows", async () => {
    const bucket = new CountingBucket();
    const database = await afterBarrier(0, { bucket });
    await database.put(3);
    await database.flush();
    const { promise, resolve } = Promise.withResolvers<void>();
    bucket.before = () => promise;
    const checkpoint = bench.checkpoint();
    await database.put(3);
    await bench.barrier();
    await database.reopen();
    await database.put(3);
    setTimeout(resolve, 30);
    await Promise.all([checkpoint, bench.barrier()]);
    expect(await bench.prefixes()).toBe(9n);
  });

  test("no barrier fails when the master replaces its MANIFEST while it is read", async () => {
    const fs = new HookedFileSystem(new NodeFileSystem());
    const database = await afterBarrier(0, { fs });
    let rolls = 3;
    fs.before = async (call, path) => {
      if (call === "open" && path.includes("/MANIFEST-") && rolls-- > 0) {
        await database.rollManifest();
      }
    };
    await database.put(3);
    await database.rollManifest();
    await bench.barrier();
    expect(rolls).toBeLessThan(1);
    expect(await bench.prefixes()).toBe(3n);
  });

  test("a MANIFEST that rolls over is replaced", async () => {
    const database = await startShipping();
    for (let round = 0; round < 4; round++) {
      await database.put(3);
      await database.rollManifest();
      await database.put(3);
      if (round % 2 === 0) await bench.barrier();
    }
    await bench.barrier();
    expect(await bench.prefixes()).toBe(24n);
    const manifests = [...(await bench.replay()).keys()].filter((file) =>
      file.startsWith("db/MANIFEST-"),
    );
    expect(manifests).toHaveLength(1);
  });

  test("a checkpoint is due after an interval", async () => {
    const database = await afterBarrier(0, {
      config: { checkpoint: { intervalMs: 50, walBytes: 1e9 } },
    });
    const first = bench.shipper.status.lastCheckpointSlot ?? 0;
    await database.put(3);
    await bench.until(() => (bench.shipper.status.lastCheckpointSlot ?? 0) > first);
    expect(bench.writer.entries.length).toBeGreaterThan(1);
  });

  test("a checkpoint is due after enough WAL", async () => {
    const database = await afterBarrier(0, {
      config: { checkpoint: { intervalMs: 1e9, walBytes: 2_000 } },
    });
    const first = bench.shipper.status.lastCheckpointSlot ?? 0;
    await database.put(3);
    await bench.barrier();
    expect(bench.shipper.status.lastCheckpointSlot).toBe(first);
    await database.put(30, 100);
    await bench.until(() => (bench.shipper.status.lastCheckpointSlot ?? 0) > first);
  });

  test("a WAL that lives long gets a base, so that the log before it can be trimmed", async () => {
    const database = await startShipping({ config: { baseAfterSlots: 3 } });
    for (let round = 0; round < 6; round++) {
      await database.put(1);
      await bench.barrier();
    }
    await bench.checkpoint();
    const snapshot = bench.snapshots.at(-1);
    const file = snapshot?.files.get(`db/${String(database.walNumber).padStart(6, "0")}.log`);
    if (file?.kind !== "append" || file.base === undefined) throw new Error("there is no base");
    expect(file.firstSlot).toBe((snapshot?.position.slot ?? 0) + 1);
    const base = await bench.bucket.get(file.base.parts[0]?.key ?? "", { maxBytes: 1e6 });
    const whole = (await bench.replay()).get(
      `db/${String(database.walNumber).padStart(6, "0")}.log`,
    );
    expect(Buffer.from(base ?? []).equals(whole ?? Buffer.alloc(0))).toBe(true);
    await database.put(1);
    await bench.checkpoint();
    expect(
      bench.snapshots.at(-1)?.files.get(`db/${String(database.walNumber).padStart(6, "0")}.log`),
    ).toMatchObject({
      base: file.base,
      firstSlot: file.firstSlot,
    });
  });
});

/** By one with the same file names, two flushed rows, and `rows` in its WAL. */
async function replaceDatabase(rows: number): Promise<void> {
  await rm(`${bench.directory}/db`, { recursive: true });
  const database = await bench.create();
  await database.put(2);
  await database.flush();
  await database.put(rows);
}

describe("an unusual data directory", () => {
  test("a database on another file system is rejected", async () => {
    const fs = new HookedFileSystem(new NodeFileSystem());
    const database = await openDatabase({ fs });
    await database.put(1);
    const inner = fs.stat.bind(fs);
    fs.stat = async (path) => {
      const found = await inner(path);
      return found !== undefined && path.endsWith("/db")
        ? { ...found, device: found.device + 1n }
        : found;
    };
    bench.start();
    await expect(bench.barrier()).rejects.toMatchObject({
      cause: { code: "CrossDevice", kind: "invalid", hint: expect.stringContaining("one volume") },
    });
    expect(bench.writer.entries).toHaveLength(0);
  });

  test("a database that was destroyed and created again replaces the file set", async () => {
    const old = await openDatabase();
    for (let table = 0; table < 3; table++) {
      await old.put(100);
      await old.flush();
    }
    await old.put(5);
    bench.start();
    await bench.barrier();
    await rm(`${bench.directory}/db`, { recursive: true });
    const second = await bench.create();
    await second.put(2);
    await second.flush();
    await second.put(1);
    await bench.barrier();
    expect(await bench.prefixes()).toBe(3n);
    await second.put(1);
    await bench.barrier();
    expect(await bench.prefixes()).toBe(4n);
  });

  test("a database that is replaced again before its checkpoint gets no WAL of the one before", async () => {
    const bucket = new GatedBucket();
    await afterBarrier(1, { bucket, config: barriersOnly });
    await replaceDatabase(1);
    // The checkpoint of the second database fails, and is still due when the third one comes.
    bucket.refusal = new MetaMasterError("BucketAccessDenied", "refused");
    await expect(bench.barrier()).rejects.toThrow("refused");
    await replaceDatabase(5);
    bucket.refusal = undefined;
    await bench.barrier();
    expect(await bench.prefixes()).toBe(7n);
  });

  test("an older copy in a database's place replaces the file set, though its file numbers and sizes repeat", async () => {
    const database = await openDatabase();
    await database.put(10);
    await database.flush();
    const { cp } = await import("node:fs/promises");
    await cp(`${bench.directory}/db`, `${bench.directory}/copy`, { recursive: true });
    await database.put(1);
    const copy = database.clone();
    bench.start();
    await bench.barrier();
    for (let table = 0; table < 3; table++) {
      await database.flush();
      await database.put(1);
    }
    await bench.checkpoint();
    const fileSets = [...(await bench.replay())];
    await rm(`${bench.directory}/db`, { recursive: true });
    await cp(`${bench.directory}/copy`, `${bench.directory}/db`, { recursive: true });
    // Row 11 is lost and written again: its table has number and size of the one that has row 13 in
    // the file set.
    await copy.reopen(1);
    await copy.switchWal();
    await copy.put(1);
    await copy.flush();
    const reused = copy.tableFiles.at(-1)?.split("/").at(-1);
    expect(fileSets.map(([file]) => file)).toContain(`db/${reused}`);
    await bench.barrier();
    expect(await bench.prefixes()).toBe(11n);
  });

  test("a database that doesn't exist yet is reported to barriers, because its path may be wrong", async () => {
    await openBench();
    bench.start();
    const { absent } = await bench.shipper.barrier(AbortSignal.timeout(20_000));
    expect(absent).toMatchObject({ code: "DatabaseMissing" });
    expect(bench.writer.entries).toHaveLength(0);
    // A master that starts for the first time still creates it.
    expect(bench.problems.list()).toEqual([]);
    const database = await bench.create();
    await database.put(2);
    await bench.barrier();
    expect(await bench.prefixes()).toBe(2n);
  });
});
