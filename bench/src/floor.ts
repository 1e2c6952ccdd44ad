/**
 * Compares the rate of protected writes to Kvrocks with the floor of floor-main.ts, which does only
 * the unavoidable work. Also measures how much a writer slows down a reader.
 */
import { mkdirSync, mkdtempSync } from "node:fs";
import { join } from "node:path";
import { installKvrocks } from "../../e2e/failover/kvrocks.ts";
import { GuardedProcess } from "../../e2e/servers/guarded-process.ts";
import { freePort } from "../../e2e/tools/free-port.ts";
import { processTree } from "../../e2e/tools/processes.ts";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { cpuSecondsOf } from "./bench-member.ts";
import { kvrocksCommand, KvrocksCluster } from "./kvrocks/kvrocks-cluster.ts";
import { ratePerSecond, read, write } from "./kvrocks/kvrocks-load.ts";
import { startMembers, untilAnswered } from "./kvrocks/replicated-kvrocks.ts";
import { inTurns, medianRatio, type Turns } from "./kvrocks/turns.ts";
import { median, type Row } from "./rows.ts";

const FLOOR = join(import.meta.dirname, "floor-main.js");
/** With these flags, Kvrocks keeps one WAL for the whole run. */
const ONE_WAL = ["--rocksdb.write_buffer_size", "4096", "--rocksdb.max_total_wal_size", "8192"];
/** The writes of the warm-up, for each millisecond of a turn. A quick run has short turns. */
const WARM_UP_WRITES_PER_MS = 20;
const GOAL = 0.75;
const READS_GOAL = 0.15;

/** A Kvrocks with whatever protects its writes. */
interface Subject {
  readonly port: number;
  /** Each of its processes is one of these, or a descendant. */
  readonly pids: readonly number[];
}

interface Sample {
  readonly rate: number;
  /** The processor time of all the subject's processes, for each write. */
  readonly cpuUs: number;
}

/** Measures the floor, the floor with the product's tails, and three members with the defaults. */
export async function floor(root: string, bucket: BucketConfig, turns: Turns): Promise<Row[]> {
  const program = await installKvrocks();
  const directory = mkdtempSync(join(root, "floor-"));
  const cluster = await KvrocksCluster.create({
    root: directory,
    bucket,
    program,
    timeoutMs: 120_000,
    durability: "OnReply",
    settings: [],
  });
  const started: GuardedProcess[] = [];

  async function startFloor(step: "Plain" | "Tails"): Promise<Subject> {
    const data = join(directory, step);
    const masterPort = await freePort();
    const port = await freePort();
    mkdirSync(data);
    const master = [...kvrocksCommand(program, data, masterPort), ...ONE_WAL];
    started.push(await GuardedProcess.start(master, {}, data));
    await untilAnswered(masterPort, ["PING"]);
    const command = [process.execPath, FLOOR, step, data, `${masterPort}`, `${port}`];
    started.push(await GuardedProcess.start(command, {}, data));
    await untilAnswered(port, ["PING"]);
    return { port, pids: started.slice(-2).map(({ pid }) => pid) };
  }

  try {
    const { port } = await startMembers(cluster);
    const ours = { port, pids: cluster.machines.flatMap(({ member }) => member.pid ?? []) };
    const subjects = { floor: await startFloor("Plain"), tails: await startFloor("Tails"), ours };
    for (const subject of Object.values(subjects)) await warmUp(subject, turns);
    return [
      ...(await compareWrites(subjects, 1, turns)),
      ...(await compareWrites(subjects, 50, turns)),
      await compareReads(port, turns),
    ];
  } finally {
    await cluster.end();
    for (const each of started.toReversed()) await each.stop("keep");
  }
}

/** Writes until V8 has compiled the path of a write. That depends on the calls, not on the time. */
async function warmUp(subject: Subject, { turnMs }: Turns): Promise<void> {
  for (let writes = 0; writes < WARM_UP_WRITES_PER_MS * turnMs;) {
    writes += ((await measure(subject, 1, turnMs)).rate * turnMs) / 1000;
  }
}

/** Lets the clients write for `ms`. */
async function measure({ port, pids }: Subject, clients: number, ms: number): Promise<Sample> {
  const processes = pids.flatMap((pid) => processTree(pid));
  const cpuSeconds = (): number => processes.reduce((sum, pid) => sum + cpuSecondsOf(pid), 0);
  const before = cpuSeconds();
  const rate = await ratePerSecond(port, { request: write, clients, ms });
  return { rate, cpuUs: (1e9 * (cpuSeconds() - before)) / (rate * ms) };
}

/** Returns the rows for one number of clients. */
async function compareWrites(
  subjects: Readonly<Record<"floor" | "tails" | "ours", Subject>>,
  clients: number,
  { turns, turnMs }: Turns,
): Promise<Row[]> {
  const samples = await inTurns(turns, {
    floor: () => measure(subjects.floor, clients, turnMs),
    tails: () => measure(subjects.tails, clients, turnMs),
    ours: () => measure(subjects.ours, clients, turnMs),
  });

  function rowOf(name: "tails" | "ours", figure: keyof Sample, what: string, goal?: number): Row {
    const values = samples[name].map((sample) => sample[figure]);
    const least = samples.floor.map((sample) => sample[figure]);
    const ratio = medianRatio(values, least);
    return {
      what: `${what}, ${clients} ${clients === 1 ? "client" : "clients"}`,
      against: `the floor (${median(least).toFixed(0)})`,
      measured: `${ratio.toFixed(2)} (${median(values).toFixed(0)})`,
      bound: goal === undefined ? "-" : `>= ${goal}`,
      holds: goal === undefined ? undefined : ratio >= goal,
      figures: { values, floor: least },
    };
  }
  return [
    rowOf("tails", "rate", "writes per second of the floor with our tails"),
    rowOf("ours", "rate", "protected writes per second to Kvrocks", GOAL),
    rowOf("ours", "cpuUs", "microseconds of processor time for a write, in all processes"),
  ];
}

/** Compares one reader beside one writer at full speed with that reader alone. */
async function compareReads(port: number, { turns, turnMs }: Turns): Promise<Row> {
  const load = { clients: 1, ms: turnMs };
  const reads = (): Promise<number> => ratePerSecond(port, { ...load, request: read });
  const writes = (): Promise<number> => ratePerSecond(port, { ...load, request: write });
  const rates = await inTurns(turns, {
    alone: reads,
    beside: async () => (await Promise.all([reads(), writes()]))[0],
  });
  const ratio = medianRatio(rates.beside, rates.alone);
  return {
    what: "reads per second of one client, beside one that writes at full speed",
    against: `alone (${median(rates.alone).toFixed(0)})`,
    measured: `${ratio.toFixed(2)} (${median(rates.beside).toFixed(0)})`,
    bound: `>= ${READS_GOAL}`,
    holds: ratio >= READS_GOAL,
    figures: rates,
  };
}
