import { randomBytes } from "node:crypto";
import { appendFileSync, existsSync, mkdirSync, readdirSync, readFileSync } from "node:fs";
import { renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, describe, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { sha256Hex } from "../../base/sha256.ts";
import { patchBytes } from "../../log/format/chunks.ts";
import { differentFiles } from "../../log/format/mutable-file-set.ts";
import { bench, openBench } from "./testing/bench-fixture.ts";
import { GatedBucket } from "./testing/gated-bucket.ts";
import type { BenchOptions } from "./testing/harness.ts";
import type { ModelDatabase } from "./testing/model-database.ts";
import type { TestTails } from "./testing/test-tails.ts";

const KIB = 1024;
const MIB = 1024 ** 2;

let bucket: GatedBucket;
let tails: TestTails;
let database: ModelDatabase;
let second: ModelDatabase;

afterEach(async () => {
  bucket.open();
  await bench.close();
});

/** `Unnoticed` is the first seconds of a bucket that hangs, and `Denied` has lost its credentials. */
type Outage = "Unnoticed" | "Known" | "Denied";

/** Starts a shipper with tails. The log has two databases and some extra files. */
async function startWithTails(config: BenchOptions["config"] = {}): Promise<void> {
  bucket = new GatedBucket();
  await openBench({ bucket, config, hasTails: true });
  tails = bench.writer.pieces!;
  database = await bench.create();
  second = await bench.create("second");
  mkdirSync(local("folder"));
  writeFileSync(local("folder/note"), "first");
  writeFileSync(local("text.log"), randomBytes(MIB + 900 * KIB));
  bench.start();
  bench.shipper.recordMasterStart();
  await database.put();
  await bench.checkpoint();
}

function local(path: string): string {
  return `${bench.directory}/${path}`;
}

function beginOutage(outage: Outage): void {
  bench.writer.away();
  if (outage === "Denied") bucket.refusal = new MetaMasterError("BucketAccessDenied", "denied");
  else bucket.shut();
  tails.isBehind = outage === "Known";
}

async function endOutage(): Promise<void> {
  bucket.refusal = undefined;
  bucket.open();
  bench.writer.back();
  tails.isBehind = false;
  await bench.shipper.untilStored(AbortSignal.timeout(20_000));
}

/** Appends to an extra file in steps, with a barrier after each. */
async function grow(path: string, steps: number, bytes: number): Promise<void> {
  for (let step = 0; step < steps; step++) {
    appendFileSync(local(path), randomBytes(bytes));
    await bench.barrier();
  }
}

function isExtra(path: string): boolean {
  return !/^(db|second|third|\.metamaster|$)/.test(path);
}

/** Checks that the log has all rows, and the same extra files as the disk. */
async function expectLogEqualsDisk(): Promise<void> {
  expect(await bench.prefixes()).toBe(database.last);
  const logged = [...(await bench.replay())]
    .filter(([file]) => file.startsWith("@extra/"))
    .map(([file, bytes]) => [file.slice("@extra/".length), sha256Hex(bytes)] as const)
    .filter(([path]) => isExtra(path));
  const onDisk = readdirSync(bench.directory, { recursive: true, encoding: "utf8" })
    .filter(isExtra)
    .map((path) => {
      const isFile = statSync(local(path)).isFile();
      return [path, sha256Hex(isFile ? readFileSync(local(path)) : Buffer.of())] as const;
    });
  expect(new Map(logged)).toEqual(new Map(onDisk));
}

function patchedBytes(): number {
  return [...bench.shipper.fileSet.files.values()]
    .flatMap((file) => (file.kind === "chunked" ? [...file.chunks.values()] : []))
    .reduce((sum, chunk) => sum + patchBytes(chunk), 0);
}

/** Flushes, lets a round see that, and so leaves a table that the bucket lacks. */
async function flush(): Promise<void> {
  await database.put();
  await database.flush();
  await bench.barrier();
}

const withoutBucket: Readonly<Record<string, () => unknown>> = {
  "a write of 3 MiB": () => database.put(1, 3 * MIB),
  "writes to two databases": () => Promise.all([database.put(1, MIB), second.put(1, MIB)]),
  "a flush and a compaction": async () => {
    await flush();
    await flush();
    await database.compact();
  },
  "a flush and new OPTIONS": async () => {
    await flush();
    writeFileSync(local("db/OPTIONS-000900"), "[Version]\n");
  },
  "a flush and a new MANIFEST": async () => {
    await flush();
    await database.rollManifest();
  },
  "a flush and a new database": async () => {
    await flush();
    await bench.create("third");
  },
  "a new column family": () => database.addFamily(),
  "a crash of the master": async () => {
    await database.put();
    await bench.shipper.shipBeforeRestart(AbortSignal.timeout(5000));
    bench.shipper.recordMasterStart();
    await database.reopen();
  },
  "a new directory": () => mkdirSync(local("new")),
  "a removed directory": () => rmSync(local("folder"), { recursive: true }),
  "a renamed directory": () => renameSync(local("folder"), local("moved")),
  "a rewritten small file": () => writeFileSync(local("folder/note"), "second"),
  "more small files than stay inline": async () => {
    for (let index = 0; index < 8; index++) await grow(`small-${index}`, 1, 200 * KIB);
  },
  "a new file of 3 MiB": () => writeFileSync(local("export"), randomBytes(3 * MIB)),
  "a text log that fills its chunks": () => grow("text.log", 12, 200 * KIB),
  "a text log that is rotated": async () => {
    await grow("text.log", 2, 200 * KIB);
    renameSync(local("text.log"), local("text.log.1"));
    await grow("text.log", 2, KIB);
  },
  "a large file that is rewritten and shrinks": () =>
    writeFileSync(local("text.log"), randomBytes(MIB + 600 * KIB)),
};

describe.each<Outage>(["Unnoticed", "Known", "Denied"])("in an outage (%s)", (outage) => {
  test.each(Object.keys(withoutBucket))("writes continue after %s", async (change) => {
    await startWithTails();
    beginOutage(outage);
    await withoutBucket[change]?.();
    for (let round = 0; round < 3; round++) {
      await database.put();
      await bench.barrier();
    }
    expect(tails.backlog.at(-1)?.more).toBe(false);

    await endOutage();
    await expectLogEqualsDisk();
  });
});

test.each<[string, RegExp, () => unknown]>([
  ["an ingested table", /^db\/\d+\.sst$/, () => database.ingest()],
  ["a copy of a table", /^9\.sst$/, () => writeFileSync(local("9.sst"), randomBytes(300 * KIB))],
  ["a file of 20 MiB", /^export$/, () => writeFileSync(local("export"), randomBytes(20 * MIB))],
])("writes wait for the bucket after %s, and the status says so", async (_, path, change) => {
  await startWithTails();
  beginOutage("Known");
  await change();
  const barrier = bench.barrier();
  await bench.until(() => bench.hasProblem("Upload", "WritesDelayed", "wait for the bucket"));
  expect(bench.shipper.status.awaitedFile?.path).toMatch(path);

  await endOutage();
  await barrier;
  await endOutage();
  await expectLogEqualsDisk();
});

test("patches have a limit in an outage, and become objects afterwards", async () => {
  await startWithTails({ chunkBytes: 4 * KIB });
  beginOutage("Known");
  await grow("journal", 8, 32 * KIB);
  const beyondLimit = grow("journal", 1, 32 * KIB);
  await bench.until(
    () => bench.shipper.status.awaitedFile?.path === "journal" && bucket.waiting > 0,
  );
  expect(await Promise.race([beyondLimit, sleep(100, "waits")])).toBe("waits");

  await endOutage();
  await beyondLimit;
  await bench.until(() => patchedBytes() <= 8 * 4 * KIB);
  await endOutage();
  await expectLogEqualsDisk();
});

test("an uploaded checkpoint delays no write, and its caller waits for the bucket", async () => {
  await startWithTails();
  await flush();
  bench.writer.away();
  const snapshots = bench.snapshots.length;
  const checkpoint = bench.checkpoint();
  await bench.until(() => tails.backlog.some(({ kind }) => kind === "checkpoint"));
  await database.put();
  await bench.barrier();
  expect(await Promise.race([checkpoint, sleep(50, "waits")])).toBe("waits");
  expect(bench.snapshots).toHaveLength(snapshots);

  await endOutage();
  await checkpoint;
  await expectLogEqualsDisk();
});

test("rounds in an outage retain no WAL, and don't each wait for the log", async () => {
  await startWithTails();
  beginOutage("Known");
  for (let round = 0; round < 20; round++) await flush();
  await database.put();
  await bench.barrier();
  const links = local(".metamaster/links/db");
  await bench.until(() => readdirSync(links).every((name) => existsSync(local(`db/${name}`))));
  expect(tails.waits).toBe(1);
  expect(bench.shipper.status.durableLagSeconds).toBeGreaterThan(0);

  await endOutage();
  expect(bench.shipper.status.durableLagSeconds).toBe(0);
  expect(bench.gaps).toEqual([]);
});

test("the lag keeps the age of the outage while extra files reach only the tails", async () => {
  await startWithTails();
  beginOutage("Known");
  await database.put();
  await bench.barrier();
  await sleep(300);
  const before = bench.shipper.status.durableLagSeconds;
  await grow("text.log", 2, 10 * KIB);
  expect(bench.shipper.status.durableLagSeconds).toBeGreaterThan(before);

  await endOutage();
  await bench.until(() => bench.shipper.status.durableLagSeconds === 0);
});

test("a checkpoint that the bucket refuses fails no barrier", async () => {
  await startWithTails();
  beginOutage("Denied");
  await flush();
  const checkpoint = bench.checkpoint().catch((error: unknown) => error);
  while (!bench.hasProblem("Checkpoint", "BucketAccessDenied", "")) {
    await database.put();
    await bench.barrier();
    expect(bench.problems.list().map(({ source }) => source)).not.toContain("Shipping");
  }
  expect(await checkpoint).toMatchObject({ code: "BucketAccessDenied" });
});

test("before a restart, the disk is compared with what the tails have too", async () => {
  await startWithTails();
  beginOutage("Known");
  await database.put();
  writeFileSync(local("folder/note"), "second");
  await grow("text.log", 1, KIB);
  await bench.shipper.shipBeforeRestart(AbortSignal.timeout(5000));
  const { fileSetBeforeRestart } = bench.shipper;
  expect(differentFiles(fileSetBeforeRestart, bench.fileSet())).toHaveLength(3);

  await endOutage();
  expect(differentFiles(fileSetBeforeRestart, bench.fileSet())).toEqual([]);
  expect(fileSetBeforeRestart.sequences).toEqual(bench.fileSet().sequences);
});
