/** Measures failovers of `examples/hot-standby`, with a store that is as far away as S3. */
import { randomBytes } from "node:crypto";
import { existsSync, readdirSync } from "node:fs";
import { Agent } from "node:http";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { put } from "../../e2e/cli/key-value.ts";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import type { BenchMember } from "./bench-member.ts";
import { HotCluster } from "./hot-cluster.ts";
import { isAcknowledged, loadWhile } from "./http-load.ts";
import { median, timed, type Row } from "./rows.ts";

const LOSS_MARGIN_MS = 1000;
const ROLLOUT_PAUSE_MS = 3000;
const LOST_MS_MAX = 100;
const LARGE_ROW_BYTES = 64_000;
/** The small rows before the checkpoint, and the pause after each of them. */
const SMALL_ROWS = 300;
const PACE_MS = 4;

export interface HotStandbySizes {
  /** How long the master takes to start cold. */
  readonly restoreSeconds: number;
  readonly detectionMs: number;
  readonly losses: number;
}

/** Measures the write downtime of a rollout, and of lost machines. */
export function hotStandby(
  root: string,
  bucket: BucketConfig,
  sizes: HotStandbySizes,
): Promise<Row[]> {
  const { restoreSeconds, detectionMs, losses } = sizes;
  const row = (what: string, samples: number[], bound: string, boundMs: number): Row => ({
    what,
    against: `a cold start of ${restoreSeconds} s`,
    measured: `${samples.map((ms) => (ms / 1000).toFixed(2)).join(", ")} s`,
    bound,
    holds: Math.max(...samples) <= boundMs,
    figures: { samples, ...sizes },
  });
  const flags = [`--restore-seconds=${restoreSeconds}`, "--checkpoint-entries=5000"];

  return HotCluster.during(root, bucket, { flags, detectionMs }, async (cluster) => {
    const servers = cluster.members.map(({ masterUrl }) => masterUrl);
    const { pauseMs } = await loadWhile(servers, 1, cluster.next, () => cluster.rollOut());

    const lossesMs: number[] = [];
    while (lossesMs.length < losses) {
      const primary = await cluster.settledPrimary();
      await loadWhile([primary.masterUrl], 1, cluster.next, async () => {
        await sleep(1000);
        lossesMs.push(await timed(() => cluster.lose(primary)));
      });
      await primary.kill();
      cluster.start(primary);
    }

    return [
      row("longest pause in a rollout of hot standbys", [pauseMs], "<= 3 s", ROLLOUT_PAUSE_MS),
      row(
        "a lost machine until the first write on a hot standby",
        lossesMs,
        `<= detection (${detectionMs / 1000} s) + 1 s`,
        detectionMs + LOSS_MARGIN_MS,
      ),
    ];
  });
}

export interface CheckpointSizes {
  /** The size of the master's checkpoint. */
  readonly bytes: number;
  /** The speed of the primary's link to the store. */
  readonly bytesPerSecond: number;
  readonly losses: number;
}

/**
 * Measures which writes are lost with a machine, halfway through the upload of the master's
 * checkpoint. The master replies without a barrier. Each loss has a cluster of its own.
 */
export async function lossInCheckpoint(
  root: string,
  createBucket: () => Promise<BucketConfig>,
  sizes: CheckpointSizes,
): Promise<Row[]> {
  const largeRows = Math.ceil(sizes.bytes / LARGE_ROW_BYTES);
  const flags = ["--no-barrier", `--checkpoint-entries=${largeRows + SMALL_ROWS}`];
  const uploadMs = (sizes.bytes / sizes.bytesPerSecond) * 1000;

  const loseOnce = async (cluster: HotCluster): Promise<number> => {
    const first = await cluster.settledPrimary();
    for (let row = 0; row < largeRows; row++) {
      const value = randomBytes(LARGE_ROW_BYTES * 0.75).toString("base64");
      await put(first.masterUrl, `large${row}`, value);
      // Otherwise the standbys would fall far behind.
      if (row % 100 === 0) await first.barrier();
    }
    await first.checkpoint();

    const primary = await cluster.settledPrimary();
    for (const link of cluster.links.values()) link.bytesPerSecond = sizes.bytesPerSecond;
    const acknowledgedAt = await writeIntoCheckpoint(primary, uploadMs / 2);
    return await lostMs(await cluster.lose(primary), acknowledgedAt);
  };

  const samples: number[] = [];
  while (samples.length < sizes.losses) {
    const options = { flags, detectionMs: 3000 };
    samples.push(await HotCluster.during(root, await createBucket(), options, loseOnce));
  }
  return [
    {
      what: "`Async` writes that are lost with a machine during the master's checkpoint",
      against: `${sizes.bytes / 1e6} MB, whose upload takes ${(uploadMs / 1000).toFixed(1)} s`,
      measured: `${samples.map((ms) => ms.toFixed(0)).join(", ")} ms`,
      bound: `median <= ${LOST_MS_MAX} ms`,
      holds: median(samples) <= LOST_MS_MAX,
      figures: { samples, ...sizes },
    },
  ];
}

/**
 * Writes small rows until the master's checkpoint is `ms` old. Returns when each row was
 * acknowledged.
 */
async function writeIntoCheckpoint(primary: BenchMember, ms: number): Promise<number[]> {
  const checkpoints = join(primary.directory, "data/checkpoints");
  const hasCheckpoint = (): boolean =>
    existsSync(checkpoints) && readdirSync(checkpoints).some((name) => !name.endsWith(".tmp"));

  const acknowledgedAt: number[] = [];
  let endMs = Infinity;
  while (performance.now() < endMs) {
    await sleep(PACE_MS);
    await put(primary.masterUrl, `small${acknowledgedAt.length}`, "x");
    acknowledgedAt.push(performance.now());
    if (endMs === Infinity && hasCheckpoint()) endMs = performance.now() + ms;
  }
  return acknowledgedAt;
}

/** Returns the time from the last row that `primary` has to the last that was acknowledged. */
async function lostMs(primary: BenchMember, acknowledgedAt: readonly number[]): Promise<number> {
  const agent = new Agent();
  const has = (row: number): Promise<boolean> =>
    isAcknowledged(agent, primary.masterUrl, { method: "GET", path: `/kv/small${row}`, body: "" });
  let last = acknowledgedAt.length - 1;
  while (last > 0 && !(await has(last))) last--;
  return (acknowledgedAt.at(-1) ?? 0) - (acknowledgedAt[last] ?? 0);
}
