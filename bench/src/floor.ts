/**
 * Compares the rate of protected writes to Kvrocks with the floor of floor-main.ts, which does only
 * the unavoidable work.
 */
import { mkdirSync, mkdtempSync } from "node:fs";
import { join } from "node:path";
import { installKvrocks } from "../../e2e/failover/kvrocks.ts";
import { GuardedProcess } from "../../e2e/servers/guarded-process.ts";
import { freePort } from "../../e2e/tools/free-port.ts";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { kvrocksCommand, KvrocksCluster } from "./kvrocks/kvrocks-cluster.ts";
import { ratePerSecond, write } from "./kvrocks/kvrocks-load.ts";
import { startMembers, untilAnswered } from "./kvrocks/replicated-kvrocks.ts";
import { median, type Row } from "./rows.ts";

const FLOOR = join(import.meta.dirname, "floor-main.js");
/** With these flags, Kvrocks keeps one WAL for the whole run. */
const ONE_WAL = ["--rocksdb.write_buffer_size", "4096", "--rocksdb.max_total_wal_size", "8192"];
const GOAL = 0.75;

export interface FloorSizes {
  /** The rates of all subjects are measured in turns. */
  readonly rounds: number;
  readonly roundMs: number;
}

type FloorSubject = "floor" | "tails" | "ours";

/** Measures the floor, the floor with the product's tails, and three members with the defaults. */
export async function floor(root: string, bucket: BucketConfig, sizes: FloorSizes): Promise<Row[]> {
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

  async function startFloor(step: "Plain" | "Tails"): Promise<number> {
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
    return port;
  }

  try {
    const ours = (await startMembers(cluster)).port;
    const ports = { floor: await startFloor("Plain"), tails: await startFloor("Tails"), ours };
    // Until V8 has compiled the path of a write.
    for (const port of Object.values(ports)) {
      await ratePerSecond(port, { request: write, clients: 2, ms: 8 * sizes.roundMs });
    }
    return [...(await compareRates(ports, 1, sizes)), ...(await compareRates(ports, 50, sizes))];
  } finally {
    await cluster.end();
    for (const each of started.toReversed()) await each.stop("keep");
  }
}

/** Returns the rows for one number of clients. */
async function compareRates(
  ports: Readonly<Record<FloorSubject, number>>,
  clients: number,
  { rounds, roundMs }: FloorSizes,
): Promise<Row[]> {
  const rates: Record<FloorSubject, number[]> = { floor: [], tails: [], ours: [] };
  for (let round = 0; round < rounds; round++) {
    for (const name of ["floor", "tails", "ours"] as const) {
      rates[name].push(await ratePerSecond(ports[name], { request: write, clients, ms: roundMs }));
    }
  }

  const least = median(rates.floor);
  const rowOf = (name: FloorSubject, what: string, goal?: number): Row => ({
    what: `${what}, ${clients} ${clients === 1 ? "client" : "clients"}`,
    against: `the floor (${least.toFixed(0)})`,
    measured: `${(median(rates[name]) / least).toFixed(2)} (${median(rates[name]).toFixed(0)})`,
    bound: goal === undefined ? "-" : `>= ${goal}`,
    holds: goal === undefined ? undefined : median(rates[name]) / least >= goal,
    figures: { rates: rates[name], floor: rates.floor },
  });
  return [
    rowOf("tails", "writes per second of the floor with our tails"),
    rowOf("ours", "protected writes per second to Kvrocks", GOAL),
  ];
}
