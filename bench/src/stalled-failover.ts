/** Measures a failover during which the store stalls, as one in the primary's rack may. */
import { mkdtempSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { installKvrocks } from "../../e2e/failover/kvrocks.ts";
import { FaultProxy } from "../../e2e/servers/fault-proxy.ts";
import { signalEach } from "../../e2e/tools/processes.ts";
import { until } from "../../e2e/tools/wait.ts";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { DISTANT_MS } from "./distant-store.ts";
import { KvrocksCluster, type Machine } from "./kvrocks/kvrocks-cluster.ts";
import { SteadyWriter } from "./kvrocks/kvrocks-load.ts";
import { RedisConnection } from "./kvrocks/redis-connection.ts";
import { startMembers } from "./kvrocks/replicated-kvrocks.ts";
import { median, timed, type Row } from "./rows.ts";

const STALL_MS = 3000;
const DOWNTIME_MS_MAX = 6000;
const WAIT = { timeoutMs: 120_000, intervalMs: 20 };

/** Loses the primary of Kvrocks `losses` times, with the default settings. */
export async function stalledFailover(
  root: string,
  bucket: BucketConfig,
  losses: number,
): Promise<Row[]> {
  const program = await installKvrocks();
  const proxy = await FaultProxy.start(Number(new URL(bucket.endpoint ?? "").port));
  let stallEndMs = 0;
  const delayMs = (): number => Math.max(DISTANT_MS, stallEndMs - performance.now());
  await proxy.set({ kind: "late", delayMs });
  const cluster = await KvrocksCluster.create({
    root: mkdtempSync(join(root, "stalled-")),
    bucket: { ...bucket, endpoint: proxy.endpoint },
    program,
    timeoutMs: WAIT.timeoutMs,
    durability: "OnReply",
    settings: [],
  });

  const samples: number[] = [];
  try {
    const kvrocks = await startMembers(cluster);
    while (samples.length < losses) {
      const others = cluster.machines.filter(({ member }) => member !== kvrocks.member);
      const processes = kvrocks.processes();
      const writer = new SteadyWriter(kvrocks.port);
      await sleep(2000 + 1000 * Math.random());
      await writer.stop();

      // Stopped processes reset no connection, as on a machine without power.
      signalEach(processes, "SIGSTOP");
      stallEndMs = performance.now() + STALL_MS;
      samples.push(await timed(() => untilWritten(others)));
      await kvrocks.replacePrimary();
    }
  } finally {
    await cluster.end();
    await proxy.stop();
  }

  return [
    {
      what: `a lost machine until the first write, while the store stalls for ${STALL_MS / 1000} s`,
      against: "the detection (5 s)",
      measured: `${samples.map((ms) => (ms / 1000).toFixed(2)).join(", ")} s`,
      bound: `median <= ${DOWNTIME_MS_MAX / 1000} s`,
      holds: median(samples) <= DOWNTIME_MS_MAX,
      figures: { samples },
    },
  ];
}

/** Waits until one of the machines acknowledges a write. */
async function untilWritten(machines: readonly Machine[]): Promise<void> {
  const write = async (): Promise<boolean> => {
    for (const { member, port } of machines) {
      if ((await member.status())?.role !== "Primary") continue;
      const connection = new RedisConnection(port);
      const reply = await connection.call(["SET", "back", "yes"]).catch(() => undefined);
      connection.end();
      return reply === "+OK";
    }
    return false;
  };
  await until("another member acknowledges a write", write, WAIT);
}
