import { readdir } from "node:fs/promises";
import { afterEach, expect, test } from "@jest/globals";
import { untilAborted } from "../../base/concurrency/scope.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import type { ByteSource, CallOptions } from "../../bucket/bucket.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { Bench, type BenchOptions } from "./testing/harness.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { HookedFileSystem } from "./testing/hooked-file-system.ts";

let bench: Bench;

async function open(options: BenchOptions): Promise<Bench> {
  bench = await Bench.open(options);
  return bench;
}

afterEach(async () => {
  await bench.close();
});

class HookedBucket extends MemoryBucket {
  before: (key: string, signal: AbortSignal) => Promise<void> = async () => undefined;

  override async put(key: string, source: ByteSource, call: CallOptions): Promise<void> {
    await this.before(key, call.signal ?? new AbortController().signal);
    await super.put(key, source, call);
  }
}

test("links of one attempt count for the next if tables are compacted away during linking", async () => {
  const fs = new HookedFileSystem(new NodeFileSystem());
  await open({ fs });
  const database = await bench.create();
  for (let table = 0; table < 12; table++) {
    await database.put(1);
    await database.flush();
  }
  let links = 0;
  fs.before = async (call, path) => {
    if (call !== "link" || !path.endsWith(".sst") || ++links % 4 !== 0) return;
    // As many tables as before; two that are not linked yet are gone.
    await database.ingest();
    await database.compact(2);
  };
  bench.start();
  await bench.barrier();
  expect(links).toBeGreaterThan(12);
  expect(await bench.prefixes()).toBe(database.last);
  fs.before = () => undefined;
  await bench.checkpoint();
  expect(
    (await readdir(`${bench.directory}/.metamaster/links/db`)).filter((name) =>
      name.endsWith(".sst"),
    ),
  ).toEqual([]);
});

test.each([
  ["until it is uploaded", false],
  ["only until the log is behind", true],
])("WAL waits for a checkpoint that was out of date several times, %s", async (_, hasTails) => {
  const bucket = new HookedBucket();
  let isBlocking = false;
  const warn = (_fields: unknown, message: string): void => {
    isBlocking ||= message.startsWith("The master changes its files faster");
  };
  await open({ bucket, hasTails, databases: ["db", "other"], logger: { ...silent, warn } });
  const database = await bench.create();
  const other = await bench.create("other");
  bench.start();
  await bench.barrier();
  /** Flushes rows that are shipped as WAL: the table can wait for a checkpoint. */
  const another = async (): Promise<void> => {
    await database.put(1);
    await bench.barrier();
    await database.flush();
  };
  let uploads = 0;
  let isIngesting = false;
  const { pieces } = bench.writer;
  let hasWrittenInOutage = false;
  bucket.before = async (key, signal) => {
    if (isBlocking && pieces !== undefined && !hasWrittenInOutage) {
      pieces.isBehind = true;
      await database.put(1);
      await untilAborted(bench.barrier(), signal);
      hasWrittenInOutage = true;
      pieces.isBehind = false;
    }
    if (!key.includes("/db/") || isBlocking || isIngesting) return;
    uploads++;
    await another();
    // A dependent edit of another database makes the plan out of date, as long as rounds continue
    // during the upload.
    isIngesting = true;
    await other.ingest(3);
    await bench.barrier();
    isIngesting = false;
  };
  await another();
  await bench.checkpoint();
  expect(uploads).toBeGreaterThanOrEqual(3);
  expect(isBlocking).toBe(true);
  expect(hasWrittenInOutage).toBe(hasTails);
  bucket.before = async () => undefined;
  await bench.barrier();
  expect(await bench.prefixes()).toBe(database.last);
  expect(await bench.prefixes("other")).toBe(other.last);
});
