import { afterEach, expect, test } from "@jest/globals";
import { walFileName } from "../../rocksdb/file-names.ts";
import { GatedBucket } from "./testing/gated-bucket.ts";
import { afterBarrier, bench, openDatabase, startShipping } from "./testing/bench-fixture.ts";
import type { ModelDatabase } from "./testing/model-database.ts";
import { untilPermitted } from "./testing/until-permitted.ts";

afterEach(() => bench.close());

/** The database of a primary with ten rows in a checkpoint. */
async function checkpointed(bucket: GatedBucket): Promise<ModelDatabase> {
  const database = await openDatabase({ bucket });
  await database.addFamily();
  bench.start();
  await database.put(10);
  await bench.checkpoint();
  return database;
}

/** A standby that was promoted, with rows that were not flushed before. */
async function promote(bucket = new GatedBucket()): Promise<ModelDatabase> {
  const database = await checkpointed(bucket);
  await database.put(10);
  await bench.barrier();
  await bench.die();
  bench.restart();
  await bench.shipper.startFromFileSet();
  bench.start();
  bench.shipper.recordMasterStart();
  return database;
}

/** A primary whose master has ended and starts again. */
async function restart(bucket = new GatedBucket()): Promise<ModelDatabase> {
  const database = await checkpointed(bucket);
  await database.put(5);
  await database.flush();
  await database.put(5);
  await bench.shipper.shipBeforeRestart(AbortSignal.timeout(20_000));
  bench.shipper.recordMasterStart();
  return database;
}

const starts = [
  ["promotion", promote],
  ["restart in place", restart],
] as const;

test("after a promotion, a WAL that the master has not touched needs no surveys", async () => {
  await promote();
  await untilPermitted();
  const witnesses = bench.shipper.changingFiles();
  await bench.barrier();
  expect(bench.shipper.changingFiles()).toBe(witnesses);
});

const kindsSince = (length: number): string[] =>
  bench.writer.entries.slice(length).map(({ header }) => header.kind);

test.each(starts)(
  "after a %s writes are durable while what was recovered is still uploaded",
  async (_, start) => {
    const bucket = new GatedBucket();
    const database = await start(bucket);
    const { length } = bench.writer.entries;
    const formerWal = `db/${walFileName(database.walNumber)}`;
    bucket.shut();
    await database.reopen();
    await database.put(5);
    await bench.barrier();
    await database.flush();
    await database.put(5);
    await bench.barrier();
    expect(kindsSince(length)).toEqual(["wal", "wal"]);
    expect(await bench.prefixes()).toBe(30n);
    bucket.open();
    await bench.until(() => kindsSince(length).includes("checkpoint"));
    await database.put(1);
    await bench.checkpoint();
    expect(await bench.prefixes()).toBe(31n);
    // The file set no longer needs the WAL from before the promotion.
    expect([...(await bench.replay()).keys()]).not.toContain(formerWal);
  },
);

test.each(starts)(
  "after a %s another member may take over before the checkpoint",
  async (_, start) => {
    const bucket = new GatedBucket();
    const database = await start(bucket);
    bucket.shut();
    await database.reopen();
    await database.put(5);
    await bench.barrier();
    expect(await bench.prefixes()).toBe(25n);
  },
);

test.each(starts)(
  "after a %s the master may write two MANIFESTs while it opens",
  async (_, start) => {
    const bucket = new GatedBucket();
    const database = await start(bucket);
    bucket.shut();
    await database.beginRecovery();
    await bench.barrier();
    await database.reopen();
    await database.put(5);
    await bench.barrier();
    expect(await bench.prefixes()).toBe(25n);
  },
);

test("after two restarts, with a checkpoint under way at the second, the log has every row", async () => {
  const bucket = new GatedBucket();
  const database = await restart(bucket);
  bucket.shut();
  await database.reopen();
  await database.put(5);
  await bench.barrier();
  await database.flush();
  await database.put(5);
  await bench.shipper.shipBeforeRestart(AbortSignal.timeout(20_000));
  bench.shipper.recordMasterStart();
  await database.reopen();
  const { length } = bench.writer.entries;
  await database.put(5);
  await bench.barrier();
  expect(kindsSince(length)).toEqual(["wal"]);
  expect(await bench.prefixes()).toBe(35n);
  bucket.open();
  await bench.until(() => kindsSince(length).includes("checkpoint"));
  await database.put(1);
  await bench.checkpoint();
  expect(await bench.prefixes()).toBe(36n);
});

test("rows that are in no WAL are shipped before a restart, even if an earlier round is still busy", async () => {
  const bucket = new GatedBucket();
  const database = await startShipping({ bucket });
  await database.put(10);
  await bench.checkpoint();
  database.putUnlogged(5);
  await database.ingest(1);
  await database.put(1);
  bucket.shut();
  const { waiting } = bucket;
  const earlier = bench.barrier();
  await bench.until(() => bucket.waiting > waiting);
  await database.flush();
  const restarting = bench.shipper.shipBeforeRestart(AbortSignal.timeout(20_000));
  bucket.open();
  await Promise.all([earlier, restarting]);
  expect((await bench.rows()).size).toBe(17);
});

test("after a start with other sequence numbers, only the first flush delays a barrier", async () => {
  const bucket = new GatedBucket();
  const database = await startShipping({ bucket });
  await database.put(10);
  // Its number is in no WAL.
  await database.ingest(1);
  await bench.shipper.shipBeforeRestart(AbortSignal.timeout(20_000));
  bench.shipper.recordMasterStart();
  await database.reopen();
  await database.put(3);
  await bench.checkpoint();
  // The memtable may have had rows without a WAL before these three.
  await database.flush();
  await database.put(1);
  await bench.barrier();
  bucket.shut();
  await database.flush();
  await database.put(1);
  await bench.barrier();
  bucket.open();
  expect(await bench.prefixes()).toBe(16n);
});

const changes: readonly (readonly [string, (database: ModelDatabase) => Promise<void>])[] = [
  ["lost rows", (database) => database.reopen(3)],
  [
    "ingested a table",
    async (database) => {
      await database.reopen();
      await database.ingest(2);
    },
  ],
  [
    "flushed rows that are in no WAL",
    async (database) => {
      await database.reopen();
      database.putUnlogged(2);
      await database.flush();
    },
  ],
  [
    "added a column family",
    async (database) => {
      await database.reopen();
      await database.addFamily();
    },
  ],
  [
    "was started twice",
    async (database) => {
      await database.reopen();
      await database.put(2);
      await bench.barrier();
      bench.shipper.recordMasterStart();
      await database.reopen();
    },
  ],
];

test.each(
  starts.flatMap(([name, start]) =>
    changes.map(([what, change]) => [name, what, start, change] as const),
  ),
)(
  "after a %s WAL waits for a checkpoint if the master %s",
  async (_start, _what, start, change) => {
    const database = await start();
    const { length } = bench.writer.entries;
    await change(database);
    await database.put(5);
    await bench.barrier();
    expect(kindsSince(length)).toContain("checkpoint");
    expect(await bench.prefixes()).toBe(database.last);
  },
);

test("rows that were ingested between two starts are not taken for recovered ones", async () => {
  const database = await afterBarrier(10);
  await bench.die();
  bench.restart();
  await bench.shipper.startFromFileSet();
  bench.shipper.recordMasterStart();
  await database.reopen();
  await database.ingest(2);
  await database.reopen();
  const { length } = bench.writer.entries;
  bench.start();
  await bench.barrier();
  expect(kindsSince(length)).toEqual(["checkpoint"]);
  expect(await bench.prefixes()).toBe(12n);
});

test("a first WAL that is flushed before it was seen is replaced by a checkpoint", async () => {
  const database = await afterBarrier(10);
  await bench.die();
  bench.restart();
  await bench.shipper.startFromFileSet();
  bench.shipper.recordMasterStart();
  await database.reopen();
  await database.put(5);
  await database.flush();
  const { length } = bench.writer.entries;
  bench.start();
  await bench.barrier();
  expect(kindsSince(length)).toEqual(["checkpoint"]);
  expect(await bench.prefixes()).toBe(15n);
});

test("a shipped WAL that the starting master deletes just after a listing is no gap", async () => {
  const database = await afterBarrier(10);
  await bench.die();
  bench.restart();
  await bench.shipper.startFromFileSet();
  bench.shipper.recordMasterStart();
  const { fs } = bench;
  const list = fs.list.bind(fs);
  const formerWal = walFileName(database.walNumber);
  const entry = (await list(bench.location("db").path)).filter(({ name }) => name === formerWal);
  await database.reopen();
  fs.list = async (path) => [...(await list(path)), ...(path.endsWith("/db") ? entry : [])];
  bench.start();
  await bench.barrier();
  fs.list = list;
  await database.put(5);
  await bench.barrier();
  expect([bench.shipper.status.gaps, await bench.prefixes()]).toEqual([0, 15n]);
});
