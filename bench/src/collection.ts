import { eachParallel } from "../../sidecar/src/base/concurrency/each-parallel.ts";
import { Problems } from "../../sidecar/src/base/problems.ts";
import type { Bucket } from "../../sidecar/src/bucket/bucket.ts";
import { openBucket, type BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { Collector, collectorDefaults } from "../../sidecar/src/log/collector.ts";
import { LOG_PREFIX, logKey, type ReadEntry } from "../../sidecar/src/log/format/entry.ts";
import { EMPTY_FILE_SET } from "../../sidecar/src/log/format/file-set.ts";
import { openSystem } from "../../sidecar/src/runtime/app/system.ts";
import { until } from "../../e2e/tools/wait.ts";
import { DISTANT_MS } from "./distant-store.ts";
import { timed, type Row } from "./rows.ts";
import { StoreLink } from "./store-link.ts";

const GOAL = 2;
const BODY = new Uint8Array(500);
const PARALLEL_PUTS = 16;

const quiet = (): void => undefined;
const loud = (_fields: object, message: string): void => console.log(message);

/**
 * Garbage collection with its default settings, against the fastest possible primary: one that does
 * nothing but one put after the other. Only more than `deletesPerRound` entries show its pauses.
 */
export async function collection(
  createBucket: () => Promise<BucketConfig>,
  entries: number,
): Promise<Row[]> {
  const deps = { ...openSystem(), onRetry: quiet, onRejected: quiet };
  const rows: Row[] = [];
  for (const delayMs of [0, DISTANT_MS]) {
    const config = await createBucket();
    const link = await StoreLink.start(config);
    link.delayMs = delayMs;
    const direct = await openBucket(config, deps);
    const linked = await openBucket(link.bucket, deps);
    try {
      const keys = Array.from({ length: entries }, (_, slot) => logKey(slot));
      const sequential = keys.splice(-Math.ceil(entries / 50));
      await putAll(direct, keys, PARALLEL_PUTS);
      const written =
        (1000 * sequential.length) / (await timed(() => putAll(linked, sequential, 1)));
      const deleted = (1000 * entries) / (await timed(() => collect(linked, direct, entries)));
      rows.push({
        what: `objects deleted a second / entries written a second, the store is ${delayMs} ms away`,
        against: `one put after the other (${written.toFixed(0)})`,
        measured: `${(deleted / written).toFixed(1)} (${deleted.toFixed(0)})`,
        bound: delayMs === 0 ? "-" : `>= ${GOAL}`,
        holds: delayMs === 0 ? undefined : deleted >= GOAL * written,
        figures: { written, deleted },
      });
    } finally {
      await Promise.all([direct.close(), linked.close()]);
      await link.stop();
    }
  }
  return rows;
}

function putAll(bucket: Bucket, keys: readonly string[], parallel: number): Promise<void> {
  return eachParallel(keys, parallel, new AbortController().signal, async (key, signal) => {
    await bucket.putIfAbsent(key, BODY, { signal });
  });
}

/** Executes one trim of all entries. */
async function collect(bucket: Bucket, direct: Bucket, entries: number): Promise<void> {
  const { clock } = openSystem();
  const logger = { debug: quiet, info: quiet, warn: loud, error: loud };
  const slot = entries;
  const throughSlot = entries - 1;
  const fileSet = {
    ...EMPTY_FILE_SET,
    position: { slot, chain: "" },
    trimmedThrough: throughSlot,
    trims: [{ slot, throughSlot, keys: [] }],
  };
  const wallTimeMs = clock.wallMs();
  const trim = { type: "trim", fromSlot: 0, throughSlot, keys: [], executedThrough: -1 } as const;
  const entry = { operations: [trim] } as Partial<ReadEntry> as ReadEntry;
  let pauses = 0;
  const collector = new Collector(
    {
      ...collectorDefaults,
      retention: { snapshots: 1, windowMs: 0, gracePeriodMs: 0 },
      // The pause before the first round says nothing about the rate.
      get intervalMs() {
        return pauses++ === 0 ? 0 : collectorDefaults.intervalMs;
      },
    },
    {
      bucket,
      clock,
      logger,
      problems: new Problems({ clock, logger }),
      snapshots: {
        listTimes: async () => new Map([[slot, wallTimeMs]]),
        read: async () => ({ ...fileSet, cluster: "bench", wallTimeMs }),
      },
      reader: { read: async () => entry },
      writer: { append: () => Promise.reject(new Error("There is nothing more to trim.")) },
      fileSet: () => fileSet,
      pinnedKeys: () => [],
    },
  );
  const stop = new AbortController();
  const running = collector.run(stop.signal);
  const isDone = async (): Promise<boolean> =>
    (await direct.head(logKey(throughSlot), {})) === undefined &&
    (await direct.list(LOG_PREFIX, { limit: 1 })).objects.length === 0;
  try {
    await until("all entries are deleted", isDone, { timeoutMs: 600_000 });
  } finally {
    stop.abort();
    await running;
  }
}
