/**
 * `make bench` measures the figures of docs/performance.md. `ARGS="--only failover --quick"`
 * selects a group, and takes so few samples that they only show whether it still runs. CI runs some
 * groups like that, and `make all-tests` all. Saves all samples in `bench/results/`.
 */

import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { cpus, release, tmpdir, totalmem } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { StoreServer } from "../../e2e/servers/server.ts";
import { newBucket } from "../../e2e/servers/stores.ts";
import { TlsProxy } from "../../e2e/servers/tls-proxy.ts";
import { adoption } from "./adoption.ts";
import { backlog, encryption } from "./backlog.ts";
import { backup } from "./backup.ts";
import { backupMinutes } from "./backup-minutes.ts";
import { barrier, shards, slowPuts, synced } from "./barrier.ts";
import { changedRows, distantChanges } from "./change-stream.ts";
import { checkpoint } from "./checkpoint.ts";
import { compaction } from "./compaction.ts";
import { collection } from "./collection.ts";
import { DISTANT_MS, nearAndDistant, withLatePuts } from "./distant-store.ts";
import { durability } from "./durability.ts";
import { failover } from "./failover.ts";
import { floor } from "./floor.ts";
import { history } from "./history.ts";
import { hotStandby, lossInCheckpoint } from "./hot-standby.ts";
import { journal } from "./journal.ts";
import { badDays } from "./kvrocks/bad-days.ts";
import { handover } from "./kvrocks/handover.ts";
import { largeManifest, manyTables } from "./large-manifest.ts";
import { operatorMemory } from "./operator-memory.ts";
import { promotion } from "./promotion.ts";
import { raft } from "./raft.ts";
import { reply } from "./reply.ts";
import { rejoin } from "./rejoin.ts";
import { requests } from "./requests.ts";
import { restore } from "./restore.ts";
import { table, type Row, timed } from "./rows.ts";
import { shapes } from "./shapes.ts";
import { slowStore } from "./slow-store.ts";
import { smallFiles } from "./small-files.ts";
import { stalledFailover } from "./stalled-failover.ts";
import { successor } from "./successor.ts";
import { switchover } from "./switchover.ts";
import { followingMemory, lagAndMemory, writeRate } from "./write-rate.ts";

const { values } = parseArgs({
  options: {
    only: { type: "string" },
    quick: { type: "boolean", default: false },
    events: { type: "string" },
    choices: { type: "string" },
    summary: { type: "string" },
    "history-entries": { type: "string", default: "20000" },
    "backup-gb": { type: "string", default: "10" },
    "restore-gib": { type: "string", default: "5" },
  },
});
const root = mkdtempSync(join(tmpdir(), "metamaster-bench-"));
const rounds = values.quick ? 1 : 3;
const turns = values.quick ? { turns: 1, turnMs: 100 } : { turns: 11, turnMs: 1000 };
const samples = values.quick ? 30 : 1000;

/** Runs `work` with buckets of a local MinIO. */
async function withMinio(
  work: (createBucket: () => Promise<BucketConfig>) => Promise<Row[]>,
): Promise<Row[]> {
  const server = await StoreServer.start("minio");
  try {
    return await work(() => newBucket(server));
  } finally {
    await server.stop();
  }
}

/** Runs `work` with buckets of a local MinIO behind HTTPS. */
async function withHttpsMinio(
  work: (createBucket: () => Promise<BucketConfig>) => Promise<Row[]>,
): Promise<Row[]> {
  const server = await StoreServer.start("minio");
  const proxy = await TlsProxy.start(server.port, join(root, "tls"));
  try {
    return await work(async () => ({
      ...(await newBucket(server)),
      endpoint: proxy.endpoint,
      caFile: proxy.caFile,
    }));
  } finally {
    await proxy.stop();
    await server.stop();
  }
}

function nearAndDistantMinio(
  measure: (directory: string, bucket: BucketConfig) => Promise<Row[]>,
): Promise<Row[]> {
  return withMinio((createBucket) => nearAndDistant(root, createBucket, measure));
}

const groups: Readonly<Record<string, () => Promise<Row[]>>> = {
  failover: () => failover(root, rounds),
  barrier: () => nearAndDistantMinio((directory, bucket) => barrier(directory, bucket, samples)),
  synced: () => nearAndDistantMinio((directory, bucket) => synced(directory, bucket, samples)),
  journal: () =>
    withMinio(async (createBucket) =>
      journal(
        root,
        await createBucket(),
        values.quick
          ? { bytes: 160 << 20, dataBytes: 1 << 20, writes: 10 }
          : { bytes: 1 << 30, dataBytes: 1 << 30, writes: 500 },
      ),
    ),
  smallFiles: () =>
    withMinio((createBucket) =>
      smallFiles(
        root,
        createBucket,
        values.quick ? { files: 5, writes: 5 } : { files: 250, writes: 200 },
      ),
    ),
  reply: () => nearAndDistantMinio((directory, bucket) => reply(directory, bucket, samples)),
  shards: () =>
    withMinio((createBucket) =>
      shards(
        root,
        createBucket,
        values.quick ? { total: 10, count: 10 } : { total: 200, count: 200 },
      ),
    ),
  slowPuts: () => withMinio(async (createBucket) => slowPuts(root, await createBucket(), samples)),
  rejoin: () =>
    withMinio(async (createBucket) => rejoin(root, await createBucket(), values.quick ? 1 : 30)),
  promotion: () =>
    withMinio(async (createBucket) =>
      promotion(root, await createBucket(), (values.quick ? 16 : 256) << 20),
    ),
  manifest: () =>
    withMinio(async (createBucket) =>
      largeManifest(
        root,
        await createBucket(),
        values.quick ? { mb: 2, delayMs: 0 } : { mb: 200, delayMs: DISTANT_MS },
      ),
    ),
  manyTables: () =>
    withMinio(async (createBucket) =>
      manyTables(root, await createBucket(), values.quick ? 20 : 20_000),
    ),
  backlog: () =>
    withMinio((createBucket) =>
      backlog(root, createBucket, (values.quick ? 16 : 512) << 20, rounds),
    ),
  encryption: () =>
    withHttpsMinio((createBucket) =>
      encryption(root, createBucket, (values.quick ? 16 : 512) << 20, rounds),
    ),
  checkpoint: () =>
    withMinio(async (createBucket) =>
      checkpoint(root, await createBucket(), (values.quick ? 16 : 512) << 20),
    ),
  compaction: () =>
    withMinio(async (createBucket) =>
      compaction(
        root,
        await createBucket(),
        values.quick
          ? { tables: 4, tableBytes: 250_000, bytesPerSecond: 20e6, detectionMs: 1500 }
          : { tables: 20, tableBytes: 8e6, bytesPerSecond: 8e6, detectionMs: 3000 },
        values.events?.split(",") ?? (values.quick ? ["ingest", "switchover"] : undefined),
      ),
    ),
  switchover: () =>
    withMinio(async (createBucket) =>
      switchover(
        root,
        await createBucket(),
        values.quick
          ? { tables: 2, tableBytes: 500_000, bytesPerSecond: Infinity }
          : { tables: 125, tableBytes: 8e6, bytesPerSecond: Infinity },
        values.quick ? 1 : 5,
      ),
    ),
  adoption: () =>
    withMinio(async (createBucket) =>
      adoption(
        root,
        await createBucket(),
        values.quick
          ? { tables: 20, tableBytes: 250_000, bytesPerSecond: 10e6 }
          : { tables: 100, tableBytes: 4e6, bytesPerSecond: 20e6 },
      ),
    ),
  write: () => writeRate(root, rounds, values.quick ? 1 : 15),
  lag: () => lagAndMemory(root, values.quick ? 3 : 60),
  following: () => followingMemory(root, values.quick ? 5 : 30),
  raft: () =>
    withMinio(async (createBucket) =>
      raft(root, await createBucket(), values.quick ? 1 : 15, rounds),
    ),
  successor: () =>
    withMinio(async (createBucket) =>
      successor(
        root,
        await createBucket(),
        values.quick
          ? { rounds: 1, roundMs: 300, losses: 1 }
          : { rounds: 5, roundMs: 1500, losses: 30 },
      ),
    ),
  handover: () =>
    withMinio(async (createBucket) =>
      withLatePuts(
        await createBucket(),
        () => DISTANT_MS,
        (bucket) => handover(root, bucket, values.quick ? 1 : 20),
      ),
    ),
  badDays: () =>
    withMinio(async (createBucket) => badDays(root, await createBucket(), values.quick)),
  slowStore: () =>
    withMinio(async (createBucket) =>
      slowStore(root, await createBucket(), values.quick ? 1000 : 30_000),
    ),
  floor: () => withMinio(async (createBucket) => floor(root, await createBucket(), turns)),
  shapes: () =>
    withMinio((createBucket) =>
      shapes(
        root,
        createBucket,
        values.quick
          ? { tables: 200, databases: 3, files: 5 }
          : { tables: 20_000, databases: 50, files: 200 },
        turns,
      ),
    ),
  stalledFailover: () =>
    withMinio(async (createBucket) =>
      stalledFailover(root, await createBucket(), values.quick ? 1 : 5),
    ),
  durability: () =>
    withMinio((createBucket) =>
      durability(
        root,
        createBucket,
        values.quick
          ? { choices: ["OnReply/Bucket"], rounds: 1, roundMs: 200, losses: 1 }
          : { choices: values.choices?.split(","), rounds: 5, roundMs: 2000, losses: 10 },
      ),
    ),
  requests: () =>
    withMinio((createBucket) =>
      requests(
        root,
        createBucket,
        values.quick
          ? { waitFor: ["Standby"], rates: [100], seconds: 1 }
          : { waitFor: ["Bucket", "Standby"], rates: [0, 1, 10, 100, 1000], seconds: 10 },
      ),
    ),
  collection: () =>
    withMinio((createBucket) => collection(createBucket, values.quick ? 100 : 12_000)),
  hot: () =>
    withMinio(async (createBucket) =>
      hotStandby(
        root,
        await createBucket(),
        values.quick
          ? { restoreSeconds: 1, detectionMs: 1500, losses: 1 }
          : { restoreSeconds: 60, detectionMs: 5000, losses: 3 },
      ),
    ),
  hotCheckpoint: () =>
    withMinio((createBucket) =>
      lossInCheckpoint(
        root,
        createBucket,
        values.quick
          ? { bytes: 8e6, bytesPerSecond: 8e6, losses: 1 }
          : { bytes: 128e6, bytesPerSecond: 32e6, losses: 3 },
      ),
    ),
  restore: () =>
    withMinio(async (createBucket) =>
      restore(
        root,
        await createBucket(),
        (values.quick ? 0.03 : Number(values["restore-gib"])) * (1 << 30),
        rounds,
      ),
    ),
  backup: () =>
    withMinio((createBucket) =>
      backup(root, createBucket, (values.quick ? 16 : 2048) << 10, rounds),
    ),
  backupMinutes: () =>
    withMinio((createBucket) =>
      backupMinutes(
        root,
        createBucket,
        values.quick
          ? { bytes: 4e6, runs: 1, intervalMs: 0 }
          : { bytes: Number(values["backup-gb"]) * 1e9, runs: 10, intervalMs: 60_000 },
      ),
    ),
  changes: async () => [
    ...(await changedRows(root, values.quick ? 10_000 : 2_000_000, rounds)),
    ...(await withMinio(async (createBucket) =>
      distantChanges(root, await createBucket(), values.quick ? 1 : 15),
    )),
  ],
  history: () =>
    history(
      root,
      values.quick
        ? { sample: 5, old: 5, recent: 0 }
        : { sample: 2000, old: Number(values["history-entries"]) - 7500, recent: 7500 },
    ),
  operator: () =>
    values.quick ? operatorMemory(root, 10, 3, 2) : operatorMemory(root, 5000, 1000, 120),
};

const machine = `${cpus().length} x ${cpus()[0]?.model ?? "?"}, ${Math.round(totalmem() / (1 << 30))} GiB, Linux ${release()}, Node ${process.version}`;
const rows: Row[] = [];
const failures: string[] = [];
let passed = 0;
try {
  for (const [name, measure] of Object.entries(groups)) {
    if (values.only !== undefined && !values.only.split(",").includes(name)) continue;
    console.log(`measuring: ${name} ...`);
    try {
      const ms = await timed(async () => rows.push(...(await measure())));
      console.log(`${name} took ${Math.round(ms / 1000)} s`);
      passed++;
    } catch (error) {
      failures.push(`${name}: ${error instanceof Error ? error.stack : String(error)}`);
      console.log(failures.at(-1));
    }
  }
} finally {
  rmSync(root, { recursive: true, force: true });
}
console.log(`\n${machine}\n\n${table(rows)}`);
mkdirSync("bench/results", { recursive: true });
const file = `bench/results/${new Date().toISOString().replaceAll(":", "-")}.json`;
writeFileSync(file, `${JSON.stringify({ machine, arguments: values, rows }, undefined, 2)}\n`);
console.log(`\nAll samples: ${file}`);
// For scripts/test.js. A missed goal is no failure: times depend on the machine.
const summary = { passed, failed: failures.length, skipped: 0, failures };
if (values.summary !== undefined) writeFileSync(values.summary, JSON.stringify(summary));
process.exitCode = failures.length === 0 ? 0 : 1;
