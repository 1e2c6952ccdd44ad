import { randomInt } from "node:crypto";
import { Agent } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { FaultProxy } from "../../e2e/servers/fault-proxy.ts";
import { until } from "../../e2e/tools/wait.ts";
import { DISTANT_MS } from "./distant-store.ts";
import { isAcknowledged, loadWhile, type LoadResult } from "./http-load.ts";
import { withEtcd, withMembers, type Subject } from "./replicated-subjects.ts";
import { median, type Row } from "./rows.ts";

/** Half the default. An idle machine allows it, and etcd's default is about as short. */
const DETECTION_MS = 1500;
const PROBE_MS = 20;
/** The least share of etcd's rows a second, by the number of clients. */
const RATE_GOALS = new Map([
  [1, 1],
  [64, 2.5],
]);

export interface SuccessorSizes {
  /** The rates of both are measured in turns. */
  readonly rounds: number;
  readonly roundMs: number;
  /** Etcd loses half as many machines, which saves half a minute. */
  readonly losses: number;
}

const settings = (name: string): string[] => [
  "barrier: { waitFor: Standby }",
  `failover: { detection: ${DETECTION_MS}ms }`,
  `peer: { address: "127.0.0.1:0", node: ${name} }`,
];

/** Three members with `barrier.waitFor: Standby` and a distant bucket, beside a three-node etcd. */
export async function successor(
  root: string,
  bucket: BucketConfig,
  sizes: SuccessorSizes,
): Promise<Row[]> {
  const proxy = await FaultProxy.start(Number(new URL(bucket.endpoint ?? "").port));
  let puts = 0;
  const delayMs = (): number => {
    puts++;
    return DISTANT_MS;
  };
  try {
    await proxy.set({ kind: "latePuts", delayMs });
    const distant = { ...bucket, endpoint: proxy.endpoint };
    const another = { ...distant, url: `${bucket.url}/on-reply` };
    return await withEtcd(root, async (etcd) => [
      ...(await withMembers(root, another, { protection: "OnReply", settings }, (ours) =>
        rateRows("the defaults", { ours, etcd }, sizes, () => puts),
      )),
      ...(await withMembers(root, distant, { protection: "Barrier", settings }, async (ours) => [
        ...(await rateRows("Standby", { ours, etcd }, sizes, () => puts)),
        ...lossRows(await losses(ours, sizes.losses), await losses(etcd, sizes.losses / 2)),
      ])),
    ]);
  } finally {
    await proxy.stop();
  }
}

async function load(
  { leader, next }: Subject,
  clients: number,
  event: () => Promise<unknown>,
): Promise<LoadResult> {
  return await loadWhile([(await leader()).url], clients, next, event);
}

async function rateRows(
  protection: string,
  { ours, etcd }: Readonly<Record<"ours" | "etcd", Subject>>,
  { rounds, roundMs }: SuccessorSizes,
  puts: () => number,
): Promise<Row[]> {
  // Until V8 has compiled the path of a write.
  await load(ours, 4, () => sleep(4 * roundMs));
  await load(etcd, 4, () => sleep(roundMs));
  const rows: Row[] = [];
  for (const [clients, goal] of RATE_GOALS) {
    const our: number[] = [];
    const their: number[] = [];
    let putsUnderLoad = 0;
    const counting = async (): Promise<void> => {
      const before = puts();
      await sleep(roundMs);
      putsUnderLoad += puts() - before;
    };
    for (let round = 0; round < rounds; round++) {
      our.push((await load(ours, clients, counting)).perSecond);
      their.push((await load(etcd, clients, () => sleep(roundMs))).perSecond);
    }
    const ratio = median(our) / median(their);
    const putsPerSecond = (1000 * putsUnderLoad) / (rounds * roundMs);
    rows.push(
      {
        what: `durable rows a second with ${protection}, ${clients} ${clients === 1 ? "client" : "clients"}`,
        against: `etcd with three nodes (${median(their).toFixed(0)})`,
        measured: `${ratio.toFixed(2)} (${median(our).toFixed(0)})`,
        bound: `>= ${goal}`,
        holds: ratio >= goal,
        figures: { our, their },
      },
      {
        what: "puts a second under that load",
        against: "-",
        measured: putsPerSecond.toFixed(1),
        bound: "<= 3",
        holds: putsPerSecond <= 3,
        figures: { putsPerSecond },
      },
    );
  }
  return rows;
}

/** Freezes the leader under load, so that no connection is reset. Returns the pauses in ms. */
async function losses(subject: Subject, count: number): Promise<number[]> {
  const pauses: number[] = [];
  while (pauses.length < count) {
    const { url, signal, kill } = await subject.leader();
    const others = subject.servers.filter((server) => server !== url);
    await loadWhile([url], 1, subject.next, async () => {
      // At any time between two pings.
      await sleep(200 + randomInt(100));
      signal("SIGSTOP");
      pauses.push(await msUntilAcknowledged(others, subject));
      signal("SIGCONT");
    });
    // A member that loses its leadership again and again waits up to a minute before it follows.
    const restart = await kill();
    await restart();
  }
  return pauses;
}

/** It doesn't wait for answers, because a follower of etcd passes a write to the frozen leader. */
async function msUntilAcknowledged(servers: readonly string[], { next }: Subject): Promise<number> {
  const agent = new Agent();
  const startMs = performance.now();
  let ms: number | undefined;
  const write = async (server: string): Promise<void> => {
    if (await isAcknowledged(agent, server, next())) ms ??= performance.now() - startMs;
  };
  const probe = (): number | undefined => {
    if (ms === undefined) for (const server of servers) void write(server);
    return ms;
  };
  const limits = { intervalMs: PROBE_MS, timeoutMs: 120_000 };
  return await until("another server acknowledges a write", probe, limits).finally(() =>
    agent.destroy(),
  );
}

const seconds = (ms: number): string => `${(ms / 1000).toFixed(2)} s`;
const worst = (values: readonly number[]): number => Math.max(...values);

function lossRows(ours: readonly number[], theirs: readonly number[]): Row[] {
  const goals = [
    { name: "median", pick: median, marginMs: 700 },
    { name: "worst", pick: worst, marginMs: 1500 },
  ];
  return goals.map(({ name, pick, marginMs }) => ({
    what: `a lost machine until the first acknowledged write, ${name} of ${ours.length}`,
    against: `etcd with three nodes (${seconds(pick(theirs))} in ${theirs.length})`,
    measured: seconds(pick(ours)),
    bound: `<= detection + ${marginMs / 1000} s`,
    holds: pick(ours) <= DETECTION_MS + marginMs,
    figures: { ours, theirs },
  }));
}
