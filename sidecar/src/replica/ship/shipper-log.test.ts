import { diskDeps } from "./testing/disk-deps.ts";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import { ZstdCompression } from "../../base/system/zstd-compression.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import type { Position, ReadEntry } from "../../log/format/entry.ts";
import { MutableFileSet } from "../../log/format/mutable-file-set.ts";
import { EMPTY_FILE_SET, type FileSet } from "../../log/format/file-set.ts";
import { makeClaim } from "../../log/claim.ts";
import { EntrySizer } from "../../log/entry-sizer.ts";
import { BucketLogReader } from "../../log/log-reader.ts";
import type { LogWriter } from "../../log/log-types.ts";
import { shipDefaults } from "./ship-config.ts";
import { PrimaryShipper } from "./shipper.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { ModelDatabase } from "./testing/model-database.ts";
import { prefixLength, replay, rowsOf } from "./testing/recover.ts";
import { noMetrics } from "./testing/no-metrics.ts";

/** The shipper on the real log: its entries on a bucket, read back, verified and folded. */
let directory: string;
let bucket: MemoryBucket;
let abort: AbortController;
const uid = "0".repeat(32);
const never = new AbortController().signal;
const parts = {
  clock: new SystemClock(),
  random: new SystemRandom(),
  compression: new ZstdCompression(),
  onError: () => undefined,
};

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "ship-log-"));
  bucket = new MemoryBucket();
  abort = new AbortController();
});

afterEach(async () => {
  abort.abort(new Error("the test is over"));
  await rm(directory, { recursive: true, force: true });
});

async function claim(
  end: Position,
  epoch: number,
  member = "a",
  sizer?: EntrySizer,
): Promise<LogWriter> {
  const won = await makeClaim(
    { cluster: uid, writer: { member, nonce: "0".repeat(32) } },
    { ...parts, bucket, ...(sizer && { sizer }) },
  )(end, epoch, never);
  if (won.outcome === "lost") throw new Error("the claim was lost");
  return won.writer;
}

async function readAll(): Promise<ReadEntry[]> {
  const cluster = { formatVersion: 1, name: "test", uid, createdAt: "" };
  const reader = new BucketLogReader({ cluster, bucket, compression: parts.compression });
  const entries: ReadEntry[] = [];
  for (let position: Position = { slot: -1, chain: "" }; ;) {
    const entry = await reader.next(position, never);
    if (entry === undefined) return entries;
    entries.push(entry);
    position = entry.position;
  }
}

function make(writer: LogWriter, fileSet: FileSet, snapshots: FileSet[]): PrimaryShipper {
  return new PrimaryShipper(
    {
      ...shipDefaults,
      wal: { ...shipDefaults.wal, maxDelayMs: 20 },
      entryBodyBytesMax: 32 * 1024,
      layout: {
        dataDirectory: directory,
        databases: [],
        exclude: [],
      },
    },
    {
      ...parts,
      fs: new NodeFileSystem(),
      bucket,
      writer,
      logger: silent,
      progress: { report: () => undefined },
      metrics: noMetrics,
      ...diskDeps(new NodeFileSystem(), silent),
      fileSet: { ...fileSet, position: writer.position, epoch: writer.epoch },
      snapshots: { put: async (state) => void snapshots.push(state) },
    },
  );
}

test("the log gives the file set of the last snapshot, also with heartbeats inside groups", async () => {
  const database = await ModelDatabase.create(new NodeFileSystem(), { path: `${directory}/db` });
  const writer = await claim({ slot: -1, chain: "" }, 1);
  const snapshots: FileSet[] = [];
  const shipper = make(writer, EMPTY_FILE_SET, snapshots);
  const run = shipper.run(abort.signal).catch((error: unknown) => error);
  const beats = (async () => {
    while (!abort.signal.aborted) {
      await writer
        .append({ kind: "heartbeat", operations: [], sequences: [], more: false }, abort.signal)
        .catch(() => undefined);
      await new Promise((resolve) => setTimeout(resolve, 1));
    }
  })();
  for (let round = 0; round < 5; round++) {
    await database.put(100, 1_000);
    if (round % 2 === 0) await database.flush();
    await database.put(1, 100_000);
    await shipper.barrier(AbortSignal.timeout(20_000));
  }
  await shipper.checkpoint("OnDemand", AbortSignal.timeout(20_000));
  abort.abort(new Error("enough"));
  await Promise.all([run, beats]);

  const entries = await readAll();
  expect(
    entries.some(
      ({ header }, index) => header.kind === "heartbeat" && entries[index - 1]?.header.more,
    ),
  ).toBe(true);
  const fileSet = new MutableFileSet(EMPTY_FILE_SET);
  const snapshot = snapshots.at(-1);
  for (const entry of entries) {
    if (entry.position.slot <= (snapshot?.position.slot ?? -1)) fileSet.push(entry);
  }
  expect([...fileSet.files.keys()].toSorted()).toEqual(
    [...(snapshot?.files.keys() ?? [])].toSorted(),
  );
  expect(fileSet.state().files).toEqual(snapshot?.files);
  const files = await replay(entries, bucket, (state) => {
    const rows = rowsOf(state, "db");
    if (rows !== undefined) prefixLength(rows);
  });
  expect(prefixLength(rowsOf(files, "db") ?? new Set())).toBe(database.last);
});

test("a foreign claim ends acknowledgements, and everything acknowledged is in the log", async () => {
  const database = await ModelDatabase.create(new NodeFileSystem(), { path: `${directory}/db` });
  const writer = await claim({ slot: -1, chain: "" }, 1);
  const shipper = make(writer, EMPTY_FILE_SET, []);
  const run = shipper.run(abort.signal).catch((error: unknown) => error);
  await database.put(5);
  await shipper.barrier(AbortSignal.timeout(20_000));
  await claim(writer.position, 2, "b");
  await database.put(5);
  await expect(shipper.barrier(AbortSignal.timeout(20_000))).rejects.toMatchObject({
    kind: "fenced",
  });
  expect(await run).toMatchObject({ kind: "fenced" });
  const files = await replay(await readAll(), bucket, () => undefined);
  expect(prefixLength(rowsOf(files, "db") ?? new Set())).toBe(5n);
});

test("on a slow link WAL is split into smaller entries, and takes effect in whole records", async () => {
  const database = await ModelDatabase.create(new NodeFileSystem(), { path: `${directory}/db` });
  // No put is fast enough for this lease, so entries keep the smallest size.
  const sizer = new EntrySizer(1);
  const shipper = make(await claim({ slot: -1, chain: "" }, 1, "a", sizer), EMPTY_FILE_SET, []);
  const run = shipper.run(abort.signal).catch((error: unknown) => error);
  for (let round = 0; round < 3; round++) {
    await database.put(100, 1_000);
    await shipper.barrier(AbortSignal.timeout(20_000));
  }
  abort.abort(new Error("enough"));
  await run;

  const entries = await readAll();
  for (const { operations } of entries) {
    const sizes = operations.map((each) => (each.type === "append" ? each.bytes.length : 0));
    expect(sizes.reduce((sum, size) => sum + size, 0)).toBeLessThan(sizer.bodyBytes);
  }
  const files = await replay(entries, bucket, (state) => void rowsOf(state, "db"));
  expect(prefixLength(rowsOf(files, "db") ?? new Set())).toBe(database.last);
});
