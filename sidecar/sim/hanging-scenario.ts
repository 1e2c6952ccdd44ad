import type { Cluster } from "./cluster/cluster.ts";
import type { Machine } from "./cluster/machine.ts";
import { Violation } from "./checks/violation.ts";
import type { ScenarioContext } from "./scenario.ts";

const FAILOVERS = 2;
/** Between two failovers, in leases. */
const QUIET_LEASES = 25;
/** The deadline of the upload is 11 s. */
const HUNG_UPLOAD_MS = 7000;
/**
 * From a crash of the primary until another member leads. Without hung requests it takes a lease
 * and about a second. In rare runs a second request hangs right after the first.
 */
const failoverMs = (leaseMs: number): number => 1.1 * leaseMs + 5000;

/**
 * Some requests never get an answer. Such a request costs a healthy primary nothing, and delays a
 * failover only a little.
 */
export async function runHangingScenario(context: ScenarioContext): Promise<void> {
  const { profile } = context;
  const cluster = context.addCluster("", "m");
  cluster.start();
  for (let failover = 0; failover < FAILOVERS; failover++) {
    const before = await healthyPrimary(context, cluster);
    const { epoch } = cluster.logChecker;
    const isReplaced = (): boolean => cluster.logChecker.epoch !== epoch;
    await context.until("a quiet time", QUIET_LEASES * profile.leaseMs, isReplaced, true);
    if (isReplaced()) {
      throw new Violation("HealthyPrimaryLeads", `${before.name} lost epoch ${epoch}`);
    }
    before.crash();
    // A primary may lead by its successor's last grant, even if that lasts longer than the lease.
    const waitMs = Math.max(profile.leaseMs, profile.successor?.detectionMs ?? 0);
    await context.until("another member leads", failoverMs(waitMs), () =>
      cluster.primaries.some((machine) => machine !== before),
    );
    before.start();
  }
  const { note, noteBytes } = profile.master.workload;
  if (note && noteBytes > 0) await hangUpload(context, await healthyPrimary(context, cluster));
  await context.recover(cluster);
}

/** An upload that hangs delays a barrier by seconds, and not until its deadline. */
async function hangUpload(context: ScenarioContext, primary: Machine): Promise<void> {
  const { route } = primary;
  route.faults = { ...route.faults, lostResponseShare: 0, swallowedShare: 0 };
  let hangs = false;
  route.onHungUpload = () => (hangs = true);
  await context.until("an upload hangs", QUIET_LEASES * context.profile.leaseMs, () => hangs, true);
  route.onHungUpload = undefined;
  if (!hangs) return;
  let hasReturned = false;
  const onReturn = (): boolean => (hasReturned = true);
  primary.member?.barrier(new AbortController().signal).then(onReturn, onReturn);
  await context.until("a barrier returns despite a hung upload", HUNG_UPLOAD_MS, () => hasReturned);
}

/** Waits until one member leads, and all others could take over. */
async function healthyPrimary(context: ScenarioContext, cluster: Cluster): Promise<Machine> {
  const ready = (): boolean =>
    cluster.primaries.length === 1 &&
    cluster.machines.every(
      ({ member }) => member?.status.canTakeOver === true || member?.status.role.role === "Primary",
    );
  await context.until("all members are ready", 5 * context.profile.leaseMs, ready);
  const [primary] = cluster.primaries;
  if (primary === undefined) throw new Error("there is no primary");
  return primary;
}
