/**
 * The rule for a master's own RocksDB checkpoints: a write waits for a table only if it may depend
 * on that table, and the table is not uploaded yet.
 */
import { linkSync, mkdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { writeTable } from "../../rocksdb/testing/table-writer.ts";
import { GatedBucket } from "./testing/gated-bucket.ts";
import { Bench } from "./testing/harness.ts";
import type { ModelDatabase } from "./testing/model-database.ts";

const STAGED = "new.metamaster-staged";

let bucket: GatedBucket;
let bench: Bench;
let journal: ModelDatabase;
let skippedMs: number;

class SkippingClock extends SystemClock {
  override monotonicMs(): number {
    return super.monotonicMs() + skippedMs;
  }
}

beforeEach(async () => {
  bucket = new GatedBucket();
  skippedMs = 0;
  bench = await Bench.open({ bucket, clock: new SkippingClock(), exclude: ["derived"] });
  journal = await bench.create();
  for (const name of ["state", "cache"]) {
    mkdirSync(at(`derived/${name}`), { recursive: true });
    for (const file of ["CURRENT", "MANIFEST-000001", "IDENTITY"]) {
      writeFileSync(at(`derived/${name}/${file}`), "x");
    }
  }
  bench.start();
  await bench.barrier();
});
afterEach(() => bench.close());

const at = (path: string): string => `${bench.directory}/${path}`;
const nameOf = (number: number): string => `00000${number}.sst`;

function flush(number: number, database = "state"): void {
  const table = writeTable({ blocks: [300_000 + number] });
  writeFileSync(at(`derived/${database}/${nameOf(number)}`), table);
}

function linkTables(directory: string, numbers: readonly number[]): void {
  mkdirSync(at(directory));
  for (const name of numbers.map(nameOf)) {
    linkSync(at(`derived/state/${name}`), at(`${directory}/${name}`));
  }
}

function makeCheckpoint(directory: string, numbers: readonly number[]): void {
  linkTables(directory, numbers);
  writeFileSync(at(`${directory}/CURRENT`), "MANIFEST-000001\n");
}

const loggedTables = (): string[] =>
  [...bench.fileSet().files.keys()].flatMap((file) => /\/(.*\/\d+\.sst)$/.exec(file)?.[1] ?? []);

/** Writes a row while no table can be uploaded, and returns whether its barrier waits for a table. */
async function checkIfWriteWaits(): Promise<boolean> {
  await journal.put(1);
  let isDurable = false;
  const barrier = bench.barrier().then(() => (isDurable = true));
  await bench.until(
    () => isDurable || bench.shipper.status.awaitedFile?.path.endsWith(".sst") === true,
  );
  const waits = !isDurable;
  if (waits) bucket.open();
  await barrier;
  return waits;
}

/** Writes rows for so long that a round may skip the listing of the directories. */
async function writeUntilSettled(): Promise<void> {
  for (let round = 0; round < 8; round++) {
    await journal.put(1);
    await bench.barrier();
    await sleep(60);
  }
}

const cases: readonly { what: string; waits: boolean; act: () => void }[] = [
  { what: "a staged checkpoint", waits: false, act: () => makeCheckpoint(STAGED, [1, 2]) },
  {
    what: "the first links of a checkpoint",
    waits: false,
    act: () => linkTables(`${STAGED}.tmp`, [2]),
  },
  {
    what: "a staged checkpoint whose originals are gone",
    waits: false,
    act: () => {
      makeCheckpoint(STAGED, [2]);
      rmSync(at(`derived/state/${nameOf(2)}`));
    },
  },
  { what: "a checkpoint with its final name", waits: true, act: () => makeCheckpoint("new", [2]) },
  {
    what: "a staged checkpoint once an older one is removed",
    waits: true,
    act: () => {
      makeCheckpoint(STAGED, [2]);
      rmSync(at("old"), { recursive: true });
    },
  },
  {
    what: "a staged directory that also has other files",
    waits: true,
    act: () => {
      makeCheckpoint(STAGED, [2]);
      writeFileSync(at(`${STAGED}/journal`), "x");
    },
  },
  { what: "a checkpoint named *.tmp", waits: true, act: () => makeCheckpoint("new.tmp", [2]) },
];

test.each(cases)("writes wait for $what: $waits", async ({ act, waits }) => {
  flush(1);
  makeCheckpoint("old", [1]);
  await bench.barrier();

  bucket.shut();
  flush(2);
  act();
  expect(await checkIfWriteWaits()).toBe(waits);
  expect(await bench.prefixes()).toBe(1n);
  expect(loggedTables().some((file) => file.endsWith(nameOf(2)))).toBe(waits);
});

test("a staged checkpoint joins the log once it is uploaded, and its rename uploads nothing", async () => {
  bucket.shut();
  for (const number of [1, 2]) flush(number);
  makeCheckpoint(STAGED, [1, 2]);
  await bench.barrier();
  let isUploaded = false;
  const uploaded = bench.shipper
    .waitForStaged(AbortSignal.timeout(20_000))
    .then(() => (isUploaded = true));
  await bench.checkpoint();
  await writeUntilSettled();
  expect(isUploaded).toBe(false);
  expect(bench.shipper.status.tableLagBytes).toBeGreaterThan(600_000);

  bucket.open();
  await uploaded;
  bucket.shut();
  await bench.barrier();
  expect(loggedTables()).toEqual([`${STAGED}/000001.sst`, `${STAGED}/000002.sst`]);
  renameSync(at(STAGED), at("new"));
  await bench.barrier();
  expect(loggedTables()).toEqual(["new/000001.sst", "new/000002.sst"]);
});

test("the upload of a staged checkpoint that the master removes is given up", async () => {
  bucket.shut();
  flush(1);
  makeCheckpoint(STAGED, [1]);
  await bench.barrier();
  await bench.until(() => bucket.waiting > 0);
  rmSync(at(STAGED), { recursive: true });
  await bench.shipper.waitForStaged(AbortSignal.timeout(20_000));
  expect(loggedTables()).toEqual([]);
});

test("after one checkpoint of an excluded database, its tables are uploaded before the next", async () => {
  flush(1);
  makeCheckpoint("first", [1]);
  await bench.barrier();
  await writeUntilSettled();
  const before = bench.shipper.status.uploadedBytes;

  // The master makes no checkpoints of this database, so it must stay out of the bucket.
  flush(5, "cache");
  flush(2);
  flush(3);
  await bench.until(() => bench.shipper.status.uploadedBytes >= before + 600_000);

  // A flush of the journal makes the primary look for uploads that it no longer needs.
  await journal.put(1);
  await journal.flush();
  await bench.checkpoint();
  bucket.shut();
  makeCheckpoint("second", [2, 3]);
  await bench.barrier();
  expect(loggedTables()).toContain("second/000003.sst");
  const { objects } = await bucket.list("tables/", {});
  expect(objects.filter(({ size }) => size > 300_000)).toHaveLength(3);
});

test("an excluded database stays out of the bucket again ten minutes after its only copy is removed", async () => {
  flush(1);
  makeCheckpoint("copy", [1]);
  await bench.barrier();
  const before = bench.shipper.status.uploadedBytes;
  flush(2);
  await bench.until(() => bench.shipper.status.uploadedBytes >= before + 300_000);

  rmSync(at("copy"), { recursive: true });
  await bench.barrier();
  // The master may have deleted its checkpoint only to make the next one.
  flush(3);
  await bench.until(() => bench.shipper.status.uploadedBytes >= before + 600_000);

  skippedMs = 601_000;
  await writeUntilSettled();
  flush(4);
  await writeUntilSettled();

  expect(bench.shipper.status.uploadedBytes).toBeLessThan(before + 900_000);
});
