import { randomBytes } from "node:crypto";
import { closeSync, fdatasyncSync, openSync, writeSync } from "node:fs";
import { join } from "node:path";
import type { Bucket } from "../../sidecar/src/bucket/bucket.ts";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { open } from "../../e2e/servers/stores.ts";
import { BenchMember } from "./bench-member.ts";
import { DISTANT_MS, withLatePuts } from "./distant-store.ts";
import { LoadGenerator } from "./load-generator.ts";
import { mean, quantile, timed, type Row } from "./rows.ts";

const ROUNDS = 10;
/** The typical size of a log entry with a few rows. */
const ENTRY_BYTES = 600;
const THREADS = 64;

interface Subject {
  readonly name: string;
  /** Lines of the member's configuration. */
  readonly config?: readonly string[];
  readonly flags?: readonly string[];
  /** Beside the upload. */
  readonly localWrite?: (bytes: Uint8Array) => void;
}

/** Milliseconds. */
interface Times {
  readonly puts: readonly number[];
  readonly one: readonly number[];
  readonly many: readonly number[];
}

/**
 * Compares writes with single uploads of the same size. They take turns, so that both see the same
 * conditions of the store.
 */
async function measure(
  { name, config, flags = [], localWrite }: Subject,
  root: string,
  bucket: BucketConfig,
  total: number,
): Promise<Times> {
  const member = await BenchMember.create(name, root, bucket, config);
  const store = await open(bucket);
  const puts: number[] = [];
  const one: number[] = [];
  const many: number[] = [];
  try {
    const load = await LoadGenerator.create(member.directory);
    member.start(...load.command(member.database, ...flags));
    await load.write(THREADS, 10 * THREADS);
    for (let round = 0; round < ROUNDS; round++) {
      for (let i = 0; i < total / ROUNDS; i++) {
        puts.push(await timed(() => put(store, `peer/${round}-${i}`, localWrite)));
      }
      one.push(...(await load.write(1, total / ROUNDS)));
      many.push(...(await load.write(THREADS, (total / ROUNDS) * 10)));
    }
    return { puts, one, many };
  } finally {
    await store.close();
    await member.stop();
  }
}

async function put(store: Bucket, key: string, localWrite?: Subject["localWrite"]): Promise<void> {
  const bytes = randomBytes(ENTRY_BYTES);
  localWrite?.(bytes);
  await store.putIfAbsent(key, bytes, {});
}

export async function barrier(root: string, bucket: BucketConfig, total: number): Promise<Row[]> {
  const { puts, one, many } = await measure({ name: "barrier" }, root, bucket, total);
  return [row("1 thread", one, puts, 1.3), row(`${THREADS} threads`, many, puts, 2)];
}

function row(who: string, times: readonly number[], puts: readonly number[], bound: number): Row {
  const p50 = quantile(times, 0.5);
  const p99 = quantile(times, 0.99);
  const put50 = quantile(puts, 0.5);
  const put99 = quantile(puts, 0.99);
  return {
    what: `barrier p50 / p99, ${who}`,
    against: `one upload of the same size (p50 ${put50.toFixed(1)} ms, p99 ${put99.toFixed(1)} ms)`,
    measured: `${(p50 / put50).toFixed(2)} / ${(p99 / put99).toFixed(2)} (${p50.toFixed(1)} ms, ${p99.toFixed(1)} ms)`,
    bound: `<= ${bound} / <= 3`,
    holds: p50 / put50 <= bound && p99 / put99 <= 3,
    figures: { p50, p99, put50, put99 },
  };
}

/** `durability: OnSync`: writes that the master syncs. */
export async function synced(root: string, bucket: BucketConfig, total: number): Promise<Row[]> {
  const file = openSync(join(root, "synced-alone"), "w");
  const subject: Subject = {
    name: "synced",
    config: ["durability: OnSync"],
    flags: ["--sync"],
    localWrite: (bytes) => {
      writeSync(file, bytes);
      fdatasyncSync(file);
    },
  };
  const { puts, one, many } = await measure(subject, root, bucket, total);
  closeSync(file);
  const p50 = quantile(one, 0.5);
  const put50 = quantile(puts, 0.5);
  const oneRate = 1000 / mean(one);
  const manyRate = (1000 * THREADS) / mean(many);
  return [
    {
      what: "synced write with OnSync, p50, 1 thread",
      against: `a local sync and one upload of the same size (${put50.toFixed(1)} ms)`,
      measured: `${(p50 / put50).toFixed(2)} (${p50.toFixed(1)} ms)`,
      bound: "<= 1.2",
      holds: p50 / put50 <= 1.2,
      figures: { one, puts },
    },
    {
      what: `synced writes a second with OnSync, ${THREADS} threads`,
      against: `1 thread (${oneRate.toFixed(0)})`,
      measured: `${(manyRate / oneRate).toFixed(1)} (${manyRate.toFixed(0)})`,
      bound: ">= 30",
      holds: manyRate / oneRate >= 30,
      figures: { oneRate, manyRate },
    },
  ];
}

/** A master with one database for each shard. */
export async function shards(
  root: string,
  newBucket: () => Promise<BucketConfig>,
  { total, count }: { readonly total: number; readonly count: number },
): Promise<Row[]> {
  const timesOf = async (databases: number): Promise<Times> =>
    await withLatePuts(
      await newBucket(),
      () => DISTANT_MS,
      (bucket) =>
        measure(
          { name: `shards-${databases}`, flags: [`--shards=${databases}`] },
          root,
          bucket,
          total,
        ),
    );
  const single = await timesOf(1);
  const many = await timesOf(count);
  const base = quantile(single.one, 0.5);
  const p50 = quantile(many.one, 0.5);
  return [
    {
      what: `barrier p50 with ${count} databases, puts take ${DISTANT_MS} ms longer`,
      against: `1 database (${base.toFixed(1)} ms)`,
      measured: `${(p50 / base).toFixed(2)} (${p50.toFixed(1)} ms)`,
      bound: "<= 2",
      holds: p50 / base <= 2,
      figures: { single: single.one, many: many.one },
    },
  ];
}

/** The slowest barriers of a store that takes long for a few puts. */
export async function slowPuts(root: string, bucket: BucketConfig, total: number): Promise<Row[]> {
  let puts = 0;
  const delayMs = (): number => (++puts % 100 === 0 ? 10 * DISTANT_MS : DISTANT_MS);
  const times = await withLatePuts(bucket, delayMs, (distant) =>
    measure({ name: "slow-puts" }, root, distant, total),
  );
  // The 99th percentile itself may lie on either side of the step.
  const barriers = slowest(times.one);
  const plain = slowest(times.puts);
  return [
    {
      what: "slowest 1 % of barriers, if 1 % of puts take ten times as long",
      against: `slowest 1 % of uploads (${plain.toFixed(0)} ms)`,
      measured: `${(barriers / plain).toFixed(2)} (${barriers.toFixed(0)} ms)`,
      bound: "<= 0.5",
      holds: barriers / plain <= 0.5,
      figures: { one: times.one, puts: times.puts },
    },
  ];
}

function slowest(times: readonly number[]): number {
  return mean(times.toSorted((a, b) => b - a).slice(0, Math.ceil(times.length / 100)));
}
