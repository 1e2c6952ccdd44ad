import type { Bucket } from "../../src/bucket/bucket.ts";
import { retrying } from "../../src/bucket/retrying-bucket.ts";
import { bytesSource } from "../../src/bucket/byte-source.ts";
import { TABLE_PREFIX } from "../../src/log/format/entry.ts";
import { fetchDefaults } from "../../src/replica/disk/table-fetch.ts";
import type { Cluster } from "../cluster/cluster.ts";
import { runJob, type Stage } from "../compaction/compaction-events.ts";
import { TABLE_BYTES, TABLES } from "../compaction/compaction-profile.ts";
import { rewriteAll } from "../compaction/compaction-scenario.ts";
import { linkOf } from "../environment/link.ts";
import type { SlowStore } from "../environment/network.ts";
import { ObjectStore } from "../environment/object-store.ts";
import type { Scheduler } from "../environment/scheduler.ts";
import { SimulatedBucket } from "../environment/sim-bucket.ts";
import { SimulatedClock } from "../environment/sim-clock.ts";
import { SimulatedProcess } from "../environment/sim-process.ts";
import { writeWhole } from "../master/model-files.ts";
import { dataDirectory } from "../profile.ts";
import type { ScenarioContext } from "../scenario.ts";
import { SLOW_REQUEST_MS, type SlowStoreCell } from "./slow-store-table.ts";

/** The database takes 40 s to cross a narrow link. */
const NARROW_BYTES_PER_SECOND = (TABLES * TABLE_BYTES) / 40;
/** A throttling store accepts so many writes per second from all machines, and as many reads. */
const THROTTLED_PER_SECOND = 20;

/** Makes the store slow, in the way that the cell says. */
export function slowDown(
  { environment: { scheduler } }: ScenarioContext,
  { cluster, primary }: Stage,
  store: SlowStoreCell["store"],
): void {
  const delays: Partial<Record<typeof store, SlowStore>> = {
    SlowPuts: (request) => (request === "write" ? SLOW_REQUEST_MS : 0),
    SlowReads: (request) => (request === "read" ? SLOW_REQUEST_MS : 0),
    SlowRequests: () => SLOW_REQUEST_MS,
    Throttled: throttle(scheduler),
  };
  const sharedLink = linkOf(scheduler, NARROW_BYTES_PER_SECOND);
  const successor = primary.member?.status.successor?.member;
  for (const { name, route } of cluster.machines) {
    route.slowStore = delays[store];
    if (store === "SuccessorsLink" && name === successor) route.link = sharedLink;
    if (store === "SharedLink") route.link = sharedLink;
    if (store === "NarrowLinks") route.link = linkOf(scheduler, NARROW_BYTES_PER_SECOND);
  }
}

/** Ends what `slowDown` has begun. */
export function speedUp({ machines }: Cluster): void {
  for (const { route } of machines) {
    route.slowStore = undefined;
    route.link = undefined;
  }
}

/** Returns a store that refuses requests above its rate. It allows a burst of one second. */
function throttle(scheduler: Scheduler): SlowStore {
  const usedUntilMs = { write: 0, read: 0 };
  return (request) => {
    const untilMs = Math.max(usedUntilMs[request], scheduler.nowMs) + 1000 / THROTTLED_PER_SECOND;
    if (untilMs > scheduler.nowMs + 1000) return "SlowDown";
    usedUntilMs[request] = untilMs;
    return 0;
  };
}

type Load = (context: ScenarioContext, stage: Stage) => Promise<void>;

/** Each function starts transfers that compete with the log, and doesn't wait for their end. */
export const loads: Readonly<Record<SlowStoreCell["load"], Load>> = {
  Idle: async () => undefined,
  Compaction: (_, stage) => runJob(stage, rewriteAll),
  Backup: async (context, stage) => startBackup(context, stage),
  Restore: async (_, { cluster, primary }) => {
    const successor = primary.member?.status.successor?.member;
    const third = cluster.machines.find((each) => each !== primary && each.name !== successor);
    third?.wipe();
    third?.start();
  },
  Download: shipLargeFile,
};

/** Copies the tables over the primary's link, with as many transfers at once as a real backup. */
function startBackup({ environment }: ScenarioContext, { cluster, primary }: Stage): void {
  const { scheduler } = environment;
  const end = {
    scheduler,
    machine: primary.clock,
    process: new SimulatedProcess(scheduler, "backup"),
    random: environment.random.stream("backup"),
    route: primary.route,
  };
  const clock = new SimulatedClock(end.machine, end.process);
  const retries = { clock, random: end.random, onRetry: () => undefined };
  const open = (store: ObjectStore): Bucket =>
    retrying(new SimulatedBucket({ ...end, store }), retries);
  const source = open(cluster.store);
  const target = open(new ObjectStore(() => undefined));
  const keys = cluster.store
    .entries()
    .flatMap(([key]) => (key.startsWith(TABLE_PREFIX) ? [key] : []));
  const { signal } = new AbortController();

  async function copyTables(): Promise<void> {
    for (let key = keys.pop(); key !== undefined; key = keys.pop()) {
      const bytes = await source.get(key, { maxBytes: 2 * TABLE_BYTES, signal });
      if (bytes !== undefined) await target.put(key, bytesSource(bytes), { signal });
    }
  }
  for (let count = 0; count < fetchDefaults.parallelFiles; count++) {
    copyTables().catch(environment.report);
  }
}

/** Adds a large extra file to the log. Writes wait for its upload, so only its downloads are slow. */
async function shipLargeFile({ environment }: ScenarioContext, stage: Stage): Promise<void> {
  const { cluster, primary } = stage;
  const { link, slowStore } = primary.route;
  Object.assign(primary.route, { link: undefined, slowStore: undefined });

  const bytes = environment.random.stream("large file").bytes((TABLES * TABLE_BYTES) / 2);
  writeWhole(primary.disk, `${dataDirectory}/archive.tar`, bytes);
  const written = primary.master?.written ?? 0;
  await stage.until(
    "the file is in the log",
    () => cluster.rowChecker.acknowledgedRows > written + 1,
  );
  Object.assign(primary.route, { link, slowStore });
}
