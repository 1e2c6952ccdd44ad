import { mkdtempSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Application, ioredis, redisPerRequest } from "../../../e2e/failover/handover/clients.ts";
import { startHaproxy, type Backend } from "../../../e2e/failover/handover/haproxy.ts";
import { installKvrocks } from "../../../e2e/failover/kvrocks.ts";
import { freePort } from "../../../e2e/tools/free-port.ts";
import type { BucketConfig } from "../../../sidecar/src/bucket/open.ts";
import { median, type Row } from "../rows.ts";
import { KvrocksCluster } from "./kvrocks-cluster.ts";

const WAIT_MS_MAX = 500;
/** By then HAProxy has found the new primary, and sends no client to the old one. */
const SETTLE_MS = 5000;

/**
 * Measures the errors and the longest wait of two Redis clients behind the tutorial's HAProxy, in
 * `rounds` switchovers and a restart of each member.
 */
export async function handover(root: string, bucket: BucketConfig, rounds: number): Promise<Row[]> {
  const folder = mkdtempSync(join(root, "handover-"));
  const cluster = await KvrocksCluster.create({
    root: folder,
    bucket,
    program: await installKvrocks(),
    timeoutMs: 120_000,
    durability: "OnReply",
    settings: [],
  });
  const backends: Backend[] = [];
  for (const { member, port } of cluster.machines) {
    backends.push({ name: member.name, proxyPort: port, httpPort: await freePort() });
  }
  const start = (index: number): void => {
    const address = `METAMASTER_HTTP_REMOTE_ADDRESS=127.0.0.1:${backends[index]!.httpPort}`;
    cluster.start(cluster.machines[index]!, address);
  };

  const balancer = await startHaproxy(folder, backends);
  const applications: Application[] = [];
  const waitsMs: number[][] = [[], []];
  const recordWaits = async (): Promise<void> => {
    await sleep(SETTLE_MS);
    for (const [index, each] of applications.entries()) waitsMs[index]?.push(each.takeLongestMs());
  };
  try {
    for (const index of backends.keys()) {
      start(index);
      await cluster.settled();
    }
    await sleep(SETTLE_MS);
    applications.push(
      new Application("a connection per request", () => redisPerRequest(balancer.port)),
      new Application("ioredis", (onError) => ioredis(balancer.port, onError)),
    );

    for (let round = 0; round < rounds; round++) {
      await (await cluster.settled()).primary.member.switchover();
      await recordWaits();
    }
    for (const [index, { member }] of cluster.machines.entries()) {
      await member.stop();
      start(index);
      await cluster.settled();
    }
    await recordWaits();
  } finally {
    await Promise.all(applications.map((each) => each.end()));
    await balancer.end();
    await cluster.end();
  }
  return applications.flatMap((each, index) => rowsOf(each, waitsMs[index] ?? [], rounds));
}

function rowsOf({ name, errors, keys }: Application, waitsMs: number[], rounds: number): Row[] {
  const longestMs = Math.max(...waitsMs);
  return [
    {
      what: `errors in ${rounds} switchovers and a restart of each member, with ${name}`,
      against: `${keys.length} writes`,
      measured: `${errors.length}`,
      bound: "0",
      holds: errors.length === 0,
      figures: { errors: errors.length, writes: keys.length },
    },
    {
      what: `longest wait in those handovers, with ${name}`,
      against: `the median handover (${(median(waitsMs) / 1000).toFixed(2)} s)`,
      measured: `${(longestMs / 1000).toFixed(2)} s`,
      bound: `<= ${WAIT_MS_MAX / 1000} s`,
      holds: longestMs <= WAIT_MS_MAX,
      figures: { waitsMs },
    },
  ];
}
