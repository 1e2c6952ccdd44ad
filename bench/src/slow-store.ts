import { setTimeout as sleep } from "node:timers/promises";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { FaultProxy } from "../../e2e/servers/fault-proxy.ts";
import { DISTANT_MS } from "./distant-store.ts";
import { loadWhile, type LoadResult } from "./http-load.ts";
import { withMembers } from "./replicated-subjects.ts";
import type { Row } from "./rows.ts";

const SLOW_MS = 1000;
const RATIO_MIN = 0.9;

const settings = (name: string): string[] => [
  "barrier: { waitFor: Standby }",
  `peer: { address: "127.0.0.1:0", node: ${name} }`,
];

/** Compares the rate of durable writes on a slow store with the usual rate. */
export async function slowStore(root: string, bucket: BucketConfig, ms: number): Promise<Row[]> {
  const proxy = await FaultProxy.start(Number(new URL(bucket.endpoint ?? "").port));
  let delayMs = DISTANT_MS;
  try {
    await proxy.set({ kind: "late", delayMs: () => delayMs });
    const slowed = { ...bucket, endpoint: proxy.endpoint };
    return await withMembers(
      root,
      slowed,
      { protection: "Barrier", settings },
      async ({ leader, next }) => {
        const { url } = await leader();
        const load = (forMs: number): Promise<LoadResult> =>
          loadWhile([url], 1, next, () => sleep(forMs));
        // Until V8 has compiled the path of a write.
        await load(ms / 3);
        const usual = await load(ms / 3);
        delayMs = SLOW_MS;
        const slow = await load(ms);

        const ratio = slow.perSecond / usual.perSecond;
        return [
          {
            what: `durable rows a second with Standby, while each request takes ${SLOW_MS} ms for ${ms / 1000} s`,
            against: `requests of ${DISTANT_MS} ms (${usual.perSecond.toFixed(0)})`,
            measured: `${ratio.toFixed(2)} (${slow.perSecond.toFixed(0)}, longest pause ${slow.pauseMs.toFixed(0)} ms)`,
            bound: `>= ${RATIO_MIN}`,
            holds: ratio >= RATIO_MIN,
            figures: { usual: usual.perSecond, slow: slow.perSecond, pauseMs: slow.pauseMs },
          },
        ];
      },
    );
  } finally {
    await proxy.stop();
  }
}
