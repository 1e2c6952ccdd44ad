/**
 * Measures for how long a client can't write while the store fails or a member stands still. Three
 * members run Kvrocks with the default settings. One unreplicated Kvrocks runs beside them, and has
 * the same fault as far as that applies to it.
 */
import { randomBytes } from "node:crypto";
import { mkdirSync, mkdtempSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { installKvrocks } from "../../../e2e/failover/kvrocks.ts";
import { FaultProxy } from "../../../e2e/servers/fault-proxy.ts";
import { GuardedProcess } from "../../../e2e/servers/guarded-process.ts";
import { freePort } from "../../../e2e/tools/free-port.ts";
import { processTree, signalEach } from "../../../e2e/tools/processes.ts";
import type { BucketConfig } from "../../../sidecar/src/bucket/open.ts";
import { DISTANT_MS } from "../distant-store.ts";
import type { Row } from "../rows.ts";
import { StoreLink } from "../store-link.ts";
import { KvrocksCluster, kvrocksCommand, type Machine } from "./kvrocks-cluster.ts";
import { PatientWriter } from "./patient-writer.ts";
import { RedisConnection } from "./redis-connection.ts";
import { startMembers, untilAnswered } from "./replicated-kvrocks.ts";

const FREEZE_MS = 4000;
const SLOW_STORE_MS = 2500;
const LARGE_VALUES = 25;
/** So many writes after a fault show that the service is back. */
const WRITES_AFTER = 80;

/** Everything that a fault can strike. */
interface Setup {
  readonly cluster: KvrocksCluster;
  readonly store: FaultProxy;
  readonly link: StoreLink;
  readonly alone: { readonly pid: number; readonly port: number };
}

interface Day extends Setup {
  readonly primary: Machine;
  readonly successor: Machine;
  readonly writer: PatientWriter;
}

interface Fault {
  readonly what: string;
  readonly goalMs: number;
  /** The primary's machine is lost, which an unreplicated server doesn't survive. */
  readonly losesPrimary?: true;
  /** Resolves when the fault is over. */
  readonly strike: (day: Day) => Promise<void>;
}

const outageOf = (ms: number): Fault => ({
  what: `the store is down for ${ms / 1000} s`,
  goalMs: 1000,
  strike: async ({ store }) => {
    await store.set({ kind: "reset" });
    await sleep(ms);
    await store.set({ kind: "none" });
  },
});

const frozenSidecar: Fault = {
  what: "the primary's sidecar stands still for 4 s",
  goalMs: 4500,
  strike: ({ primary }) => primary.member.frozenDuring(() => sleep(FREEZE_MS)),
};

const allFaults: readonly Fault[] = [
  outageOf(60_000),
  outageOf(120_000),
  frozenSidecar,
  {
    what: "the primary's machine stands still for 4 s",
    goalMs: 4500,
    strike: async ({ primary, alone }) => {
      const pids = [...processTree(primary.member.pid ?? Number.NaN), alone.pid];
      signalEach(pids, "SIGSTOP");
      await sleep(FREEZE_MS);
      signalEach(pids.toReversed(), "SIGCONT");
    },
  },
  {
    what: "each request to the store takes 2.5 s, and the successor is lost",
    goalMs: 15_000,
    strike: (day) => loseBesideSlowStore(day, day.successor),
  },
  {
    what: "each request to the store takes 2.5 s, and the primary is lost",
    goalMs: 25_000,
    losesPrimary: true,
    strike: (day) => loseBesideSlowStore(day, day.primary),
  },
  {
    what: "another client writes values of 2 MiB, on a link of 100 Mbit/s to the store",
    goalMs: 0,
    strike: async ({ link, primary, alone }) => {
      link.bytesPerSecond = 12.5e6;
      await Promise.all([primary.port, alone.port].map(writeLargeValues));
      link.bytesPerSecond = Infinity;
    },
  },
];

/** The store stays slow until the first write after the loss, and for at least 8 s. */
async function loseBesideSlowStore(day: Day, lost: Machine): Promise<void> {
  const { cluster, link, writer } = day;
  link.delayMs = SLOW_STORE_MS;
  await sleep(5000);
  await cluster.lose(lost);
  await sleep(8000);

  const { count } = writer;
  await cluster.until("a write is acknowledged", () => writer.count > count);
  link.delayMs = DISTANT_MS;
}

async function writeLargeValues(port: number): Promise<void> {
  const connection = new RedisConnection(port);
  for (let index = 0; index < LARGE_VALUES; index++) {
    const value = randomBytes(2 << 20);
    await Promise.all([connection.call(["SET", `large${index}`, value]), sleep(1000)]);
  }
  connection.end();
}

/** Measures each fault once. With `isQuick`, it takes only a short outage and a short pause. */
export async function badDays(
  root: string,
  bucket: BucketConfig,
  isQuick: boolean,
): Promise<Row[]> {
  const program = await installKvrocks();
  const store = await FaultProxy.start(Number(new URL(bucket.endpoint ?? "").port));
  const link = await StoreLink.start({ ...bucket, endpoint: store.endpoint });
  const folder = mkdtempSync(join(root, "bad-days-"));
  const cluster = await KvrocksCluster.create({
    root: folder,
    bucket: link.bucket,
    program,
    timeoutMs: 180_000,
    durability: "OnReply",
    settings: [],
  });
  const directory = join(folder, "alone");
  mkdirSync(directory);
  const port = await freePort();
  const server = await GuardedProcess.start(
    kvrocksCommand(program, directory, port),
    {},
    directory,
  );

  try {
    await Promise.all([startMembers(cluster), untilAnswered(port, ["PING"])]);
    const setup = { cluster, store, link, alone: { pid: server.pid, port } };
    const rows: Row[] = [];
    for (const fault of isQuick ? [outageOf(2000), frozenSidecar] : allFaults) {
      rows.push(await measure(fault, setup));
    }
    return rows;
  } finally {
    await Promise.all([cluster.end(), server.stop("remove")]);
    await link.stop();
    await store.stop();
  }
}

/** Measures one fault, and throws if it has cost an acknowledged write. */
async function measure({ what, goalMs, losesPrimary, strike }: Fault, setup: Setup): Promise<Row> {
  const { cluster, alone } = setup;
  const { machines } = cluster;
  for (const machine of machines) if (!machine.member.isRunning) cluster.start(machine);
  const before = await cluster.settled();
  const successor = machines.find(({ member }) => member.name === before.status.successor?.member);
  if (successor === undefined) throw new Error("The primary has no successor.");

  const writer = new PatientWriter(machines.map(({ port }) => port));
  const aloneWriter = new PatientWriter([alone.port]);
  const untilWritten = async (): Promise<void> => {
    const count = writer.count + WRITES_AFTER;
    await cluster.until("writes are acknowledged", () => writer.count >= count);
  };
  await untilWritten();
  await strike({ ...setup, primary: before.primary, successor, writer });
  await untilWritten();
  const downtimeMs = writer.stop();
  const aloneMs = aloneWriter.stop();

  const { primary, status } = await cluster.settled();
  await writer.checkKeys(primary.port);
  const isSame =
    status.epoch === before.status.epoch && status.masterRestarts === before.status.masterRestarts;
  return {
    what: `time without writes if ${what}`,
    against: `one unreplicated Kvrocks (${losesPrimary ? "gone" : seconds(aloneMs)})`,
    measured: `${seconds(downtimeMs)}, ${isSame ? "the same" : "another"} master`,
    bound: `<= ${seconds(goalMs)}${losesPrimary ? "" : ", the same master"}`,
    holds: downtimeMs <= goalMs && (isSame || losesPrimary === true),
    figures: { downtimeMs, aloneMs },
  };
}

function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`;
}
