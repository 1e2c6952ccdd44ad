/**
 * `make scale` runs unmodified Kvrocks with a large database through switchovers, lost machines, a
 * backup and an undo. bench/README.md has its options.
 */

import { mkdtempSync, rmSync, statfsSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { messageOf } from "../../../sidecar/src/base/errors.ts";
import { installKvrocks } from "../../../e2e/failover/kvrocks.ts";
import { StoreServer } from "../../../e2e/servers/server.ts";
import { newBucket } from "../../../e2e/servers/stores.ts";
import { KvrocksCluster } from "../kvrocks/kvrocks-cluster.ts";
import { ScaleRun, type ScaleEvent, type ScalePlan } from "./scale-run.ts";

/**
 * The takeovers of a round come first, because each starts the grace period of garbage again. The
 * backup and its restored copy need the room that the third member gets later.
 */
const ROUNDS: readonly (readonly ScaleEvent[])[] = [
  ["switchover", "switchover", "backup"],
  ["switchover", "switchover", "undo", "new member"],
  ["switchover", "switchover", "lost machine", "new member"],
  ["switchover", "switchover", "lost machine", "new member"],
  ["switchover", "switchover", "lost machine", "new member"],
];
const QUICK: ScalePlan = {
  bytes: 4e6,
  bytesPerSecond: 100_000,
  durationMs: 0,
  rounds: [["switchover", "backup", "undo", "lost machine"]],
};
/** Three members and the bucket, with the files that a compaction replaces. */
const COPIES = 5;
/** The bucket keeps about so long what flushes and compactions write. */
const GARBAGE_MS = 15 * 60_000;
const WRITE_AMPLIFICATION = 12;
const FREE_BYTES_MIN = 1e9;

const { values } = parseArgs({
  options: {
    gigabytes: { type: "string", default: "10" },
    minutes: { type: "string", default: "30" },
    rate: { type: "string", default: "1" },
    quick: { type: "boolean", default: false },
  },
});

function numberOf(option: "gigabytes" | "minutes" | "rate"): number {
  const value = Number(values[option]);
  if (!(value > 0)) throw new Error(`--${option} needs a number that is greater than 0.`);
  return value;
}

function freeBytes(): number {
  const { bavail, bsize } = statfsSync(tmpdir());
  return bavail * bsize;
}

const gigabytes = (bytes: number): string => `${(bytes / 1e9).toFixed(1)} GB`;

const plan: ScalePlan = values.quick
  ? QUICK
  : {
      bytes: numberOf("gigabytes") * 1e9,
      bytesPerSecond: numberOf("rate") * 1e6,
      durationMs: numberOf("minutes") * 60_000,
      rounds: ROUNDS,
    };
const garbageSeconds = Math.min(plan.durationMs, GARBAGE_MS) / 1000;
const garbageBytes = garbageSeconds * plan.bytesPerSecond * WRITE_AMPLIFICATION;
const neededBytes = COPIES * plan.bytes + garbageBytes + FREE_BYTES_MIN;
const freeAtStart = freeBytes();
if (freeAtStart < neededBytes) {
  console.error(
    `This run needs ${gigabytes(neededBytes)}, but ${tmpdir()} has ${gigabytes(freeAtStart)} free. Set TMPDIR to a larger disk, or lower --gigabytes.`,
  );
  process.exit(1);
}

const program = await installKvrocks();
// By default MinIO keeps the files of deleted objects for five minutes.
process.env["MINIO_API_DELETE_CLEANUP_INTERVAL"] = "10s";
const store = await StoreServer.start("minio");
const root = mkdtempSync(join(tmpdir(), "metamaster-scale-"));
// Three minutes, and the time to copy the database at 10 MB/s.
const timeoutMs = 180_000 + plan.bytes / 10_000;
const bucket = await newBucket(store);
const cluster = await KvrocksCluster.create({
  root,
  bucket,
  program,
  timeoutMs,
  durability: "OnReply",
  settings: [
    `backup: { bucket: { url: "file://${join(root, "backup")}" } }`,
    // The bucket must fit on the same disk as the members.
    "retention: { window: 3m, snapshots: 1, gracePeriod: 30s }",
  ],
});
const run = new ScaleRun(plan, cluster);
let leastFreeBytes = freeAtStart;

/** Samples memory and disk. Throws before the disk is full. */
async function watch(): Promise<never> {
  for (; leastFreeBytes >= FREE_BYTES_MIN; await sleep(1000)) {
    cluster.sampleMemory();
    leastFreeBytes = Math.min(leastFreeBytes, freeBytes());
  }
  throw new Error(`${tmpdir()} is almost full. Lower --gigabytes or --rate.`);
}

const interrupted = new Promise<never>((_, reject) => {
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) {
    process.on(signal, () => reject(new Error(`The run was interrupted by ${signal}.`)));
  }
});

console.log(`The members' logs are in ${root}/*/log`);
await Promise.race([run.run(), watch(), interrupted]).catch((error: unknown) => {
  run.failures.push(messageOf(error));
});
const { failures } = run;
cluster.sampleMemory();
const peaks = [...cluster.peakBytes].map(
  ([name, bytes]) => `${name} ${(bytes / 1e6).toFixed(0)} MB`,
);
console.log(`\n${run.report.join("\n")}\n`);
console.log(`Peak memory of the sidecars: ${peaks.join(", ")}.`);
console.log(`Peak use of the disk: ${gigabytes(freeAtStart - leastFreeBytes)}.`);
if (failures.length === 0) console.log("Passed: no event failed, and no acknowledged row is lost.");
else console.error(`Failed:\n${failures.join("\n")}\nThe members' logs stay in ${root}/*/log`);
process.exitCode = failures.length === 0 ? 0 : 1;
await cluster.end();
await store.stop();
if (process.exitCode === 0) rmSync(root, { recursive: true, force: true });
// After a failure the client and the commands may still be waiting.
process.exit();
