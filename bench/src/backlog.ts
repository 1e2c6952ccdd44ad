import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type { Bucket } from "../../sidecar/src/bucket/bucket.ts";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { open } from "../../e2e/servers/stores.ts";
import { until } from "../../e2e/tools/wait.ts";
import { BenchMember } from "./bench-member.ts";
import { LoadGenerator } from "./load-generator.ts";
import { listAll } from "./objects.ts";
import { median, timed, type Row } from "./rows.ts";

const run = promisify(execFile);
/** Smaller log entries are not part of the backlog. */
const LARGE_BYTES = 1 << 20;

/** Creates a database with a large WAL of incompressible rows, as after a long outage. */
export async function makeBacklog(database: string, bytes: number): Promise<void> {
  const rows = Math.ceil(bytes / 1024);
  const options = [
    `--db=${database}`,
    "--benchmarks=fillrandom",
    `--num=${rows}`,
    "--value_size=1000",
    "--write_buffer_size=8000000000",
  ];
  mkdirSync(database, { recursive: true });
  await run("db_bench", [...options, "--compression_ratio=1"], { maxBuffer: 1 << 24 });
}

/** Uploads objects of these sizes one after the other. Returns the milliseconds. */
async function plainLoop(store: Bucket, prefix: string, sizes: readonly number[]): Promise<number> {
  const bytes = randomBytes(Math.max(...sizes));
  const start = performance.now();
  for (const [i, size] of sizes.entries()) {
    await store.putIfAbsent(`${prefix}/${i}`, bytes.subarray(0, size), {});
  }
  return performance.now() - start;
}

/** Returns the milliseconds from the end of the sidecar's pause until its backlog is durable. */
async function shipAfterPause(member: BenchMember, bytes: number): Promise<number> {
  const load = await LoadGenerator.create(member.directory);
  member.start(...load.command(member.database, "--backlog"));
  await load.write(1, 1);
  await member.checkpoint();
  await member.frozenDuring(() => load.write(1, Math.ceil(bytes / 1024)));
  return await timed(() => member.barrier());
}

/** Returns the milliseconds from the member's start as primary until its backlog is durable. */
async function shipAdopted(member: BenchMember, bytes: number): Promise<number> {
  await makeBacklog(member.database, bytes);
  member.start("sleep", "100000");
  await member.role("Primary");
  const start = performance.now();
  const isDurable = async (): Promise<boolean> => {
    const ship = (await member.status())?.ship;
    return ship?.lastCheckpointSlot !== undefined && ship.durableLagBytes === 0;
  };
  await until("the backlog is durable", isDurable, { timeoutMs: 300_000 });
  return performance.now() - start;
}

interface Situation {
  readonly name: string;
  readonly description: string;
  /** The goal, as a share of the speed of plain uploads. */
  readonly ratioMin: number;
  /** Lines of the member's configuration. */
  readonly config: readonly string[];
  readonly ship: (member: BenchMember, bytes: number) => Promise<number>;
}

const situations: readonly Situation[] = [
  {
    name: "paused",
    description: "after a pause of the sidecar",
    ratioMin: 0.9,
    // The master must write for 30 s, and may be paused a third of the lease after the freeze.
    config: ["failover:", "  leaseDuration: 90s"],
    ship: shipAfterPause,
  },
  // Here all WAL is checked before the first put.
  {
    name: "adopted",
    description: "in a checkpoint",
    ratioMin: 0.7,
    config: ["bootstrap: { type: Adopt }"],
    ship: shipAdopted,
  },
];

/** Compares the time to make a WAL backlog durable with plain uploads of the same sizes. */
export async function backlog(
  root: string,
  newBucket: () => Promise<BucketConfig>,
  bytes: number,
  rounds: number,
): Promise<Row[]> {
  const rows: Row[] = [];
  for (const situation of situations) {
    rows.push(await measureBacklog(situation, root, newBucket, bytes, rounds));
  }
  return rows;
}

async function measureBacklog(
  { name, description, ratioMin, config, ship }: Situation,
  root: string,
  newBucket: () => Promise<BucketConfig>,
  bytes: number,
  rounds: number,
): Promise<Row> {
  const ratios: number[] = [];
  const rates: number[] = [];
  const plainRates: number[] = [];
  for (let round = 0; round < rounds; round++) {
    const bucket = await newBucket();
    const member = await BenchMember.create(`${name}-${round}`, root, bucket, config);
    const store = await open(bucket);
    try {
      const ms = await ship(member, bytes);
      const sizes = (await listAll(store, "log/"))
        .map(({ size }) => size)
        .filter((size) => size >= LARGE_BYTES);
      const shipped = sizes.reduce((sum, size) => sum + size, 0);
      const plainMs = await plainLoop(store, "peer", sizes);
      ratios.push(plainMs / ms);
      rates.push(shipped / 1e6 / (ms / 1000));
      plainRates.push(shipped / 1e6 / (plainMs / 1000));
    } finally {
      await store.close();
      await member.kill();
      rmSync(member.directory, { recursive: true });
    }
  }
  return {
    what: `time to make a WAL backlog of ${Math.round(bytes / (1 << 20))} MiB durable, ${description}`,
    against: `plain uploads of the same sizes (${median(plainRates).toFixed(0)} MB/s)`,
    measured: `${median(ratios).toFixed(2)} (${median(rates).toFixed(0)} MB/s of objects)`,
    bound: `>= ${ratioMin}`,
    holds: median(ratios) >= ratioMin,
    figures: { ratios, rates, plainRates },
  };
}

/** Compares the time to make a WAL backlog durable with and without encryption. */
export async function encryption(
  root: string,
  newBucket: () => Promise<BucketConfig>,
  bytes: number,
  rounds: number,
): Promise<Row[]> {
  const encryptionKeysDirectory = join(root, "keys");
  mkdirSync(encryptionKeysDirectory);
  writeFileSync(join(encryptionKeysDirectory, "1"), randomBytes(32).toString("base64"));
  const measure = async (name: string, more: Partial<BucketConfig>): Promise<number> => {
    const member = await BenchMember.create(name, root, { ...(await newBucket()), ...more }, [
      "bootstrap: { type: Adopt }",
    ]);
    try {
      return await shipAdopted(member, bytes);
    } finally {
      await member.kill();
      rmSync(member.directory, { recursive: true });
    }
  };
  const ratios: number[] = [];
  for (let round = 0; round < rounds; round++) {
    const plainMs = await measure(`plain-${round}`, {});
    ratios.push(plainMs / (await measure(`encrypted-${round}`, { encryptionKeysDirectory })));
  }
  return [
    {
      what: `time to make a WAL backlog of ${Math.round(bytes / (1 << 20))} MiB durable, encrypted`,
      against: "the same without encryption, over HTTPS",
      measured: median(ratios).toFixed(2),
      bound: ">= 0.9",
      holds: median(ratios) >= 0.9,
      figures: { ratios },
    },
  ];
}
