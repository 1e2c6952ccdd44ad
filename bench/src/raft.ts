import { setTimeout as sleep } from "node:timers/promises";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { loadWhile } from "./http-load.ts";
import { withEtcd, withMembers, type Subject } from "./replicated-subjects.ts";
import { median, type Row } from "./rows.ts";

const CLIENTS = [1, 64] as const;
const LEASE_MS = 3000;

/**
 * Writes to a three-node etcd and to three members with `examples/kv-master` and a bucket, by the
 * same client: rows a second, and the time without an acknowledged row after SIGKILL.
 */
export async function raft(
  root: string,
  bucket: BucketConfig,
  seconds: number,
  rounds: number,
): Promise<Row[]> {
  const use = (subject: Subject): Promise<Measured> => measure(subject, seconds, rounds);
  const ours = await withMembers(
    root,
    bucket,
    { protection: "Barrier", settings: () => [`failover: { leaseDuration: ${LEASE_MS}ms }`] },
    use,
  );
  const etcd = await withEtcd(root, use);
  const rates = CLIENTS.map((clients, index): Row => {
    const our = ours.rates[index] ?? Number.NaN;
    const their = etcd.rates[index] ?? Number.NaN;
    return {
      what: `durable rows a second, ${clients} ${clients === 1 ? "client" : "clients"}`,
      against: `etcd with three nodes (${their.toFixed(0)})`,
      measured: `${(our / their).toFixed(2)} (${our.toFixed(0)})`,
      bound: "-",
      holds: undefined,
      figures: { our, their },
    };
  });
  const ourPause = median(ours.pauses);
  const theirPause = median(etcd.pauses);
  const interrupted: Row = {
    what: `writes interrupted by SIGKILL, lease ${LEASE_MS / 1000} s`,
    against: `etcd with three nodes (${(theirPause / 1000).toFixed(2)} s)`,
    measured: `${(ourPause / 1000).toFixed(2)} s`,
    bound: "-",
    holds: undefined,
    figures: { ours: ours.pauses, theirs: etcd.pauses },
  };
  return [...rates, interrupted];
}

interface Measured {
  /** For each of `CLIENTS`. */
  readonly rates: readonly number[];
  readonly pauses: readonly number[];
}

async function measure(
  { servers, next, leader }: Subject,
  seconds: number,
  rounds: number,
): Promise<Measured> {
  const rates: number[] = [];
  await loadWhile(servers, 8, next, () => sleep(2000));
  for (const clients of CLIENTS) {
    rates.push((await loadWhile(servers, clients, next, () => sleep(seconds * 1000))).perSecond);
  }
  const pauses: number[] = [];
  for (let round = 0; round < rounds; round++) {
    const { pauseMs } = await loadWhile(servers, 1, next, async () => {
      await sleep(1000);
      const restart = await (await leader()).kill();
      await sleep(LEASE_MS);
      await restart();
      await sleep(2 * LEASE_MS);
    });
    pauses.push(pauseMs);
  }
  return { rates, pauses };
}
