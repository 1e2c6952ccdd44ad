import {
  CLUSTER_KEY,
  LOG_PREFIX,
  SEGMENT_PREFIX,
  SNAPSHOT_PREFIX,
  TABLE_PREFIX,
  logKey,
} from "../src/log/format/entry.ts";
import { decodeEntry, encodeEntry, splitEntries } from "../src/log/format/entry-codec.ts";
import { HINT_SLOTS } from "../src/log/end-hint.ts";
import { findMissingObject } from "./checks/restore-checker.ts";
import { Violation } from "./checks/violation.ts";
import type { Cluster } from "./cluster/cluster.ts";
import type { Machine } from "./cluster/machine.ts";
import { SIMULATED_SEGMENT_SLOTS } from "./cluster/simulated-config.ts";
import { inlineCompression } from "./environment/sim-compression.ts";
import type { SeededRandom } from "./environment/seeded-random.ts";
import { type ScenarioContext, every } from "./scenario.ts";

const PREFIXES = [LOG_PREFIX, SNAPSHOT_PREFIX, TABLE_PREFIX];
/** How often the bucket is compared with the log. */
const CHECK_MS = 50;
/** The repair, and a failover before it, take less than this many leases. */
const REPAIR_LEASES = 5;

/**
 * The store loses objects again and again. Each time the primary must make the bucket complete, so
 * that a restore from the bucket alone has all acknowledged rows. Then a member fails.
 */
export async function runLossScenario(context: ScenarioContext): Promise<void> {
  const { environment, profile, recoveryMs } = context;
  const { leaseMs } = profile;
  const random = environment.random.stream("losses");
  const cluster = context.addCluster("", "m");
  cluster.start();
  if (environment.random.stream("long hole").chance(0.3)) await loseLongRun(context, cluster);
  for (let losses = random.between(1, 4); losses > 0; losses--) {
    const before = cluster.rowChecker.acknowledgements;
    await context.until("the cluster writes", recoveryMs, () => cluster.progressed(before));
    const earlier = cluster.store.entries();
    await context.until("a while passes", random.float() * 4 * leaseMs, () => false, true);
    const { lastSlot } = cluster.logChecker;
    lose(context, cluster, earlier, random);
    // Without the primary's disk the lost entries may be gone for good.
    if (random.chance(0.4)) disturb(cluster, random.pick(standbys(cluster)), random);
    await untilComplete(context, cluster);
    resumeAfterLostFirstClaim(cluster);
    // Until the primary has shipped again what only its disk has, a power failure may destroy it.
    const repaired = cluster.rowChecker.acknowledgements;
    await context.until(
      "the log is longer than before",
      recoveryMs,
      () => cluster.progressed(repaired) && cluster.logChecker.lastSlot > lastSlot,
    );
    // A lost upload is missed only once an entry refers to it.
    await untilComplete(context, cluster);
    if (random.chance(0.6)) disturb(cluster, random.pick(cluster.machines), random);
  }
  if (environment.random.stream("segments").chance(0.5)) await forkSegments(cluster);
  if (random.chance(0.5)) cluster.addMachine();
  await context.recover(cluster);
}

/** Each segment ends with an entry that the log doesn't have, as those of a lost history do. */
async function forkSegments({ store }: Cluster): Promise<void> {
  const objects = new Map(store.entries());
  for (const [key, bytes] of objects) {
    if (!key.startsWith(SEGMENT_PREFIX)) continue;
    const entries = splitEntries(bytes, key, SIMULATED_SEGMENT_SLOTS);
    const { header, operations } = await decodeEntry(entries.pop()!, key, inlineCompression);
    const other = { header: { ...header, wallTimeMs: header.wallTimeMs + 1 }, operations };
    entries.push((await encodeEntry(other, inlineCompression)).bytes);
    objects.set(key, Buffer.concat(entries));
  }
  store.revertTo([...objects]);
}

/**
 * A standby is down while the primary writes more entries than a claim reads ahead. The store loses
 * them all, and the standby returns. It must not take the hole for the end of the log.
 */
async function loseLongRun(context: ScenarioContext, cluster: Cluster): Promise<void> {
  const { environment, profile, recoveryMs } = context;
  const { store, logChecker, rowChecker } = cluster;
  await context.until("the cluster writes", recoveryMs, () => cluster.progressed(0));
  await context.until("all follow", recoveryMs, () =>
    standbys(cluster).every(({ member }) => member?.roles.state.role === "Standby"),
  );
  const [standby] = standbys(cluster);
  if (standby === undefined) return;
  cluster.retired.add(standby);
  standby.crash();
  const earlier = store.entries();
  for (const slot = logChecker.lastSlot + 2 * HINT_SLOTS; logChecker.lastSlot < slot;) {
    const { lastSlot } = logChecker;
    await context.until("the log grows", recoveryMs, () => logChecker.lastSlot > lastSlot);
  }
  environment.trace.line("world", `the store loses a long run up to slot ${logChecker.lastSlot}`);
  store.revertTo(earlier);
  cluster.retired.delete(standby);
  standby.start();
  const { epoch } = logChecker;
  await context.until("a while passes", 3 * profile.leaseMs, () => false, true);
  const before = rowChecker.acknowledgements;
  await context.until("the cluster writes", recoveryMs, () => cluster.progressed(before));
  await untilComplete(context, cluster);
  if (logChecker.epoch !== epoch) {
    throw new Violation("HealthyPrimaryStays", `a hole ended its term: ${cluster.describe()}`);
  }
}

function untilComplete(context: ScenarioContext, { store, logChecker }: Cluster): Promise<void> {
  const { environment, profile } = context;
  return context.until(
    "the bucket is complete again",
    profile.ship.checkpointIntervalMs + REPAIR_LEASES * profile.leaseMs,
    every(
      environment.scheduler,
      CHECK_MS,
      () => findMissingObject(store, logChecker) === undefined,
    ),
  );
}

function lose(
  { environment }: ScenarioContext,
  { store, logChecker }: Cluster,
  earlier: readonly [string, Uint8Array][],
  random: SeededRandom,
): void {
  const now = store.entries();
  const keys = now
    .map(([key]) => key)
    .filter((key) => PREFIXES.some((prefix) => key.startsWith(prefix)));
  const log = keys.filter((key) => key.startsWith(LOG_PREFIX));
  // Without its claim a primary can't tell whether the cluster was deleted.
  const hasClaim = keys.includes(logKey(logChecker.lastClaim));
  const kind = random.weighted({ newest: 3, random: 3, earlier: 2, identity: hasClaim ? 2 : 0 });
  const lost = new Set(
    kind === "identity"
      ? [CLUSTER_KEY]
      : kind === "newest"
        ? log.slice(-random.between(1, 6))
        : Array.from({ length: random.between(1, 6) }, () => random.pick(keys)),
  );
  // Without the first claim and the oldest snapshot, a short history may look like a deleted one.
  if (lost.has(logKey(0)) || !keys.includes(logKey(0))) {
    lost.delete(keys.find((key) => key.startsWith(SNAPSHOT_PREFIX)) ?? "");
  }
  environment.trace.line("world", `the store loses ${kind} objects: ${[...lost].join(", ")}`);
  store.revertTo(kind === "earlier" ? earlier : now.filter(([key]) => !lost.has(key)));
}

/** Without `cluster.json` and the first claim a standby takes the prefix for an emptied one. */
function resumeAfterLostFirstClaim({ store, machines }: Cluster): void {
  if (store.entries().some(([key]) => key === logKey(0))) return;
  for (const { member } of machines) {
    if (member?.status.halt?.reason === "ClusterDeleted") member.resume("ClusterDeleted");
  }
}

function standbys({ machines, primaries }: Cluster): readonly Machine[] {
  return machines.filter((machine) => !primaries.includes(machine));
}

function disturb({ faults }: Cluster, machine: Machine, random: SeededRandom): void {
  const how = random.weighted({ crash: 2, powerFailure: 1, wipe: 1 });
  machine[how]();
  faults.restart(machine);
}
