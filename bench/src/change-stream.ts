import { execFile, spawn } from "node:child_process";
import { existsSync, mkdirSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { put, tryPut } from "../../e2e/cli/key-value.ts";
import { FaultProxy } from "../../e2e/servers/fault-proxy.ts";
import { until } from "../../e2e/tools/wait.ts";
import { BenchMember, METAMASTER } from "./bench-member.ts";
import { DISTANT_MS } from "./distant-store.ts";
import { median, timed, type Row } from "./rows.ts";

const run = promisify(execFile);
const FROM_THE_START = ["--since", "1h"];
/** Makes Node.js print its peak memory when it exits. */
const PRINT_PEAK = `--import=data:text/javascript,process.on("exit",()=>console.error("peak",process.resourceUsage().maxRSS))`;

interface Pass {
  readonly ms: number;
  readonly lines: number;
  readonly peakBytes: number;
}

/** Runs a command with its output in a pipe. */
async function countLines(...command: string[]): Promise<Pass> {
  const startMs = performance.now();
  const script = `set -o pipefail; "$@" | wc -l`;
  const { stdout, stderr } = await run("bash", ["-c", script, "bash", ...command]);
  const peakBytes = Number(/^peak (\d+)$/m.exec(stderr)?.[1]) * 1024;
  return { ms: performance.now() - startMs, lines: Number(stdout), peakBytes };
}

function changes({ config }: BenchMember, ...options: string[]): Promise<Pass> {
  const command = [METAMASTER, "changes", "--config", config, ...FROM_THE_START, ...options];
  return countLines(process.execPath, PRINT_PEAK, ...command);
}

function expectLines({ lines }: Pass, least: number): void {
  if (lines < least) throw new Error(`${lines} lines were printed instead of ${least}`);
}

/** `ours` and `theirs` are the milliseconds of each round, for the same `count` of things. */
function rateRow(
  names: { readonly what: string; readonly against: string },
  { ours, theirs, count }: { ours: number[]; theirs: number[]; count: number },
  goal: number,
): Row {
  const ratios = ours.map((ms, i) => (theirs[i] ?? Number.NaN) / ms);
  const rate = (ms: number[]): string => `${Math.round((count / median(ms)) * 1000)}/s`;
  return {
    what: names.what,
    against: `${names.against} (${rate(theirs)})`,
    measured: `${median(ratios).toFixed(2)} (${rate(ours)})`,
    bound: `>= ${goal}`,
    holds: median(ratios) >= goal,
    figures: { ratios, oursMs: ours, theirsMs: theirs, count },
  };
}

/** Both programs read the same rows from this machine's disk. */
export async function changedRows(root: string, count: number, rounds: number): Promise<Row[]> {
  const bucket = join(root, "changes-bucket");
  mkdirSync(bucket);
  const member = await BenchMember.create("changed-rows", root, { url: `file://${bucket}` });
  const done = join(member.directory, "done");
  // Nothing is flushed, so one WAL has all rows.
  const fill = `db_bench --db=${member.database} --benchmarks=fillseq --num=${count} --write_buffer_size=${2 ** 30} --compression_type=none > out 2>&1`;
  member.start("sh", "-c", `${fill}; touch ${done}; exec sleep 100000`);
  try {
    await until("the database is filled", () => existsSync(done), { timeoutMs: 600_000 });
    await member.barrier();
  } finally {
    await member.stop();
  }
  const wal = readdirSync(member.database).findLast((name) => name.endsWith(".log"));
  const dump = ["ldb", "dump_wal", `--walfile=${member.database}/${wal}`, "--print_value"];
  const ldb: Pass[] = [];
  const json: Pass[] = [];
  const key: Pass[] = [];
  for (let round = 0; round < rounds; round++) {
    ldb.push(await countLines(...dump));
    json.push(await changes(member, "-o", "json"));
    // The key of db_bench's row 1.
    key.push(await changes(member, "--key", `${"\\x00".repeat(7)}\\x0100000000`));
  }
  for (const pass of [...ldb, ...json]) expectLines(pass, count);
  for (const pass of key) expectLines(pass, 1);
  const row = (what: string, passes: Pass[], goal: number): Row =>
    rateRow(
      { what, against: "`ldb dump_wal --print_value`" },
      { ours: passes.map(({ ms }) => ms), theirs: ldb.map(({ ms }) => ms), count },
      goal,
    );
  const peaks = [...json, ...key].map(({ peakBytes }) => peakBytes);
  return [
    row("rows of `changes -o json`", json, 0.7),
    row("rows that `changes --key` searches", key, 1.2),
    {
      what: `memory of \`changes\`, ${count} rows`,
      against: "-",
      measured: `at most ${(Math.max(...peaks) / 1e6).toFixed(0)} MB`,
      bound: "<= 250 MB",
      holds: Math.max(...peaks) <= 250e6,
      figures: { peaks },
    },
  ];
}

/** The reader's requests take as long as those to S3. */
export async function distantChanges(
  root: string,
  bucket: BucketConfig,
  delays: number,
): Promise<Row[]> {
  const member = await BenchMember.create("distant-changes", root, bucket);
  const proxy = await FaultProxy.start(Number(new URL(bucket.endpoint ?? "").port));
  member.startKeyValueMaster();
  try {
    await proxy.set({ kind: "late", delayMs: () => DISTANT_MS });
    const distant = `--set=bucket.endpoint=${proxy.endpoint}`;
    await member.role("Primary");
    await until(
      "the master answers",
      async () => (await tryPut(member.masterUrl, "a", "")) === 200,
    );
    return [await followingDelay(member, distant, delays)];
  } finally {
    await member.stop();
    await proxy.stop();
  }
}

async function followingDelay(member: BenchMember, distant: string, count: number): Promise<Row> {
  const options = ["--config", member.config, distant, ...FROM_THE_START, "--prefix", "followed"];
  const child = spawn(process.execPath, [METAMASTER, "changes", "--follow", ...options], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  let output = "";
  child.stdout.on("data", (chunk: Buffer) => (output += chunk.toString()));
  const delayOf = async (key: string): Promise<number> => {
    await put(member.masterUrl, key, "value");
    return await timed(() =>
      until(`${key} is printed`, () => output.includes(key), { intervalMs: 2 }),
    );
  };
  const delays: number[] = [];
  try {
    await delayOf("followed-first");
    for (let n = 0; n < count; n++) {
      // A reader may poll less often when the log has been idle.
      await sleep(n * 370);
      delays.push(await delayOf(`followed-${n}-`));
    }
  } finally {
    child.kill("SIGKILL");
  }
  const most = Math.max(...delays);
  return {
    what: "from a barrier's answer until `changes --follow` prints the row",
    against: "-",
    measured: `at most ${Math.round(most)} ms (median ${Math.round(median(delays))} ms)`,
    bound: "<= 1 s",
    holds: most <= 1000,
    figures: { delays },
  };
}
