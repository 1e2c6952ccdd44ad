import { execFile } from "node:child_process";
import { existsSync, readdirSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { open } from "../../e2e/servers/stores.ts";
import { until } from "../../e2e/tools/wait.ts";
import { BenchMember, METAMASTER, residentBytes } from "./bench-member.ts";
import { listAll } from "./objects.ts";
import { median, timed, type Row } from "./rows.ts";

const MEMORY_BYTES_MAX = 250e6;

/** Runs `db_bench` under the member. Its values are incompressible. */
async function write(member: BenchMember, options: string): Promise<void> {
  const done = join(member.directory, "done");
  rmSync(done, { force: true });
  const bench = `db_bench --db=${member.database} ${options} --value_size=4080 --compression_ratio=1 --compression_type=none --disable_auto_compactions=1 > out 2>&1`;
  member.start("sh", "-c", `${bench} && touch ${done}; exec sleep 100000`);
  await until("db_bench has ended", () => existsSync(done), { timeoutMs: 1_200_000 });
  await member.checkpoint();
  await member.stop();
}

/** Returns the milliseconds, and adds samples of the resident memory. */
async function run(member: BenchMember, args: string[], residents: number[] = []): Promise<number> {
  const running = promisify(execFile)(process.execPath, [METAMASTER, ...args, "-c", member.config]);
  const timer = setInterval(() => residents.push(residentBytes(running.child.pid ?? 0)), 20);
  return await timed(() => running).finally(() => clearInterval(timer));
}

function sizesIn(directory: string): Map<string, number> {
  return new Map(
    readdirSync(directory).map((name) => [name, statSync(join(directory, name)).size]),
  );
}

const sum = (values: Iterable<number>): number => [...values].reduce((all, each) => all + each, 0);

async function storedBytes(config: BucketConfig): Promise<number> {
  const bucket = await open(config);
  const objects = await listAll(bucket, "");
  await bucket.close();
  return sum(objects.map(({ size }) => size));
}

export async function backup(
  root: string,
  createBucket: () => Promise<BucketConfig>,
  kibibytes: number,
  rounds: number,
): Promise<Row[]> {
  let target = await createBucket();
  const member = await BenchMember.create("backup", root, await createBucket());
  const rows = kibibytes / 4;
  await write(member, `--benchmarks=fillseq,flush --num=${rows}`);
  const restored = join(root, "restored");
  const restore = (): Promise<number> => {
    rmSync(restored, { recursive: true, force: true });
    return run(member, ["restore", "--to", restored]);
  };
  const residents: number[] = [];
  const create = (): Promise<number> => {
    const bucket = JSON.stringify({ url: target.url, endpoint: target.endpoint });
    return run(member, ["backup", "create", `--set=backup.bucket=${bucket}`], residents);
  };
  const restoreMs: number[] = [];
  const backupMs: number[] = [];
  for (let round = 0; round < rounds; round++) {
    if (round > 0) target = await createBucket();
    restoreMs.push(await restore());
    backupMs.push(await create());
  }
  const before = sizesIn(join(restored, "meta"));
  const firstBytes = await storedBytes(target);
  const writes = Math.ceil(rows / 100);
  await write(
    member,
    `--benchmarks=overwrite --use_existing_db=1 --num=${rows} --writes=${writes}`,
  );
  await create();
  await restore();
  const changed = [...sizesIn(join(restored, "meta"))].filter(
    ([name, size]) => before.get(name) !== size,
  );
  rmSync(restored, { recursive: true });
  const changedBytes = sum(changed.map(([, size]) => size));
  const laterBytes = (await storedBytes(target)) - firstBytes;
  const ratios = backupMs.map((ms, round) => (restoreMs[round] ?? Number.NaN) / ms);
  const rate = (ms: number[]): string =>
    `${Math.round(firstBytes / (1 << 20) / (median(ms) / 1000))} MiB/s`;
  const peak = Math.max(...residents);
  return [
    {
      what: `first backup of ${(firstBytes / (1 << 30)).toFixed(1)} GiB`,
      against: `restore (${rate(restoreMs)})`,
      measured: `${median(ratios).toFixed(2)} (${rate(backupMs)})`,
      bound: ">= 0.8",
      holds: median(ratios) >= 0.8,
      figures: { ratios, restoreMs, backupMs, firstBytes },
    },
    {
      what: "bytes of a later backup after 1 % changed",
      against: `the changed files (${(changedBytes / 1e6).toFixed(1)} MB)`,
      measured: (laterBytes / changedBytes).toFixed(3),
      bound: "<= 1.1",
      holds: laterBytes <= 1.1 * changedBytes,
      figures: { laterBytes, changedBytes },
    },
    {
      what: "memory of these backups",
      against: "-",
      measured: `at most ${(peak / 1e6).toFixed(0)} MB`,
      bound: "<= 250 MB",
      holds: peak <= MEMORY_BYTES_MAX,
      figures: { peak },
    },
  ];
}
