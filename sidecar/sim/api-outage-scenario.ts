import { REPLACEMENT_MS } from "./outage/long-outage-table.ts";
import { Violation } from "./checks/violation.ts";
import type { Cluster } from "./cluster/cluster.ts";
import type { Machine } from "./cluster/machine.ts";
import { noFaults } from "./environment/network.ts";
import type { SeededRandom } from "./environment/seeded-random.ts";
import type { ApiFault, Profile } from "./profile.ts";
import type { ScenarioContext } from "./scenario.ts";

/** No other fault may explain the loss of a primary. */
export function withApiOutage(profile: Profile, apiFault: ApiFault): Profile {
  const { master } = profile;
  return {
    ...profile,
    scenario: "ApiOutage",
    apiFault,
    election: "Lease",
    members: apiFault === "OldRelease" ? 2 : 3,
    foreignMember: false,
    adoption: undefined,
    listingDelayMsMax: 0,
    network: noFaults,
    files: { ...profile.files, slowShare: 0 },
    // Such a master ends its term when it is restarted.
    master: { ...master, workload: { ...master.workload, losesTailOnReopen: false } },
  };
}

interface Outage {
  readonly context: ScenarioContext;
  readonly cluster: Cluster;
  readonly random: SeededRandom;
  readonly primary: Machine;
  readonly standbys: readonly Machine[];
}

const scripts: Readonly<Record<ApiFault, (outage: Outage) => Promise<void>>> = {
  All: primaryStays,
  Standbys: primaryStays,
  Edit: primaryStays,
  Primary: primaryIsCutOff,
  ApiThenBucket: bothAreAway,
  BucketThenApi: bothAreAway,
  OldRelease: oldRelease,
};

/** The API server fails for some members or for all. */
export async function runApiOutageScenario(context: ScenarioContext): Promise<void> {
  const { environment, profile, recoveryMs } = context;
  const random = environment.random.stream("API outage");
  const cluster = context.addCluster("", "m");
  cluster.start();
  const others = (): Machine[] => cluster.machines.filter((each) => each !== cluster.primaries[0]);
  await context.until(
    "a primary has standbys",
    recoveryMs,
    () => cluster.progressed(0) && others().every(({ member }) => member?.status.canTakeOver),
  );
  cluster.quiet = random.chance(0.5);
  const primary = cluster.primaries[0] as Machine;
  const outage = { context, cluster, random, primary, standbys: others() };
  await staysPrimary(outage, 2 * random.float());
  await scripts[profile.apiFault ?? "All"](outage);
  cluster.quiet = false;
  await context.recover(cluster);
}

async function primaryStays(outage: Outage): Promise<void> {
  const { context, cluster, random, primary, standbys } = outage;
  const { apiFault } = context.profile;
  const affected = apiFault === "Standbys" ? standbys : cluster.machines;
  const drops = (): number | undefined => primary.member?.status.successor?.drops;
  const dropsBefore = drops();
  if (apiFault !== "Edit" || random.chance(0.5)) setApi(outage, affected, "away");
  await staysPrimary(outage, 1 + 3 * random.float());
  const lastDrop = primary.member?.status.successor?.problem?.message ?? "";
  if (drops() !== dropsBefore && primary.member?.status.successor?.member === undefined) {
    throw new Violation("SuccessorStays", `the API server has cost the successor: ${lastDrop}`);
  }
  if (apiFault === "Edit") await editLease(outage);
  else if (random.chance(0.3)) primary.killMaster();
  // No standby could take over, so the primary must refuse.
  else if (random.chance(0.5)) switchOver(primary);
  await staysPrimary(outage, 3);
  // The primary is the last to notice that the API server is back.
  setApi(outage, standbys, "back");
  await staysPrimary(outage, 0.4 * random.float());
  setApi(outage, [primary], "back");
  await staysPrimary(outage, 4);
  // Now the Lease alone must be enough again.
  for (const { route } of cluster.machines) route.state = "refused";
  await staysPrimary(outage, 1.5);
}

/** It hands over in order. If it loses the bucket first, no two masters may write. */
async function primaryIsCutOff(outage: Outage): Promise<void> {
  const { context, cluster, random, primary, standbys } = outage;
  const { leaseMs } = context.profile;
  const late = context.environment.random.stream("late standbys");
  // Such standbys never see a renewal, and neither do those on a snapshot of etcd.
  const starting = late.chance(0.5) ? standbys : [];
  for (const machine of starting) {
    cluster.retired.add(machine);
    machine.stopGracefully();
  }
  setApi(outage, [primary], "away");
  await staysPrimary(outage, starting.length > 0 ? 2 + 4 * late.float() : 0.6);
  cluster.retired.clear();
  for (const machine of starting) machine.start();
  const losesBucket = random.chance(0.5);
  if (losesBucket) {
    await context.until("the bucket is lost", 0.6 * leaseMs * random.float(), () => false, true);
    cluster.quiet = false;
    primary.route.state = "cut";
  }
  const successor = (): Machine | undefined => cluster.primaries.find((each) => each !== primary);
  // With tails, a primary that is cut off serves until its successor has waited (rule 34).
  const hasTails = primary.member?.status.successor?.hasTails === true;
  const limitMs = 6 * leaseMs + (losesBucket && hasTails ? REPLACEMENT_MS : 0);
  await context.until("a standby takes over", limitMs, () => successor() !== undefined);
  if (!losesBucket && primary.member?.status.fencedTotal !== 0) {
    throw new Violation("HealthyPrimaryStays", `no handover in order: ${cluster.describe()}`);
  }
}

/**
 * Both proofs fail in turn. Without tails, the master is paused in time, although the last answer
 * is late.
 */
async function bothAreAway(outage: Outage): Promise<void> {
  const { context, cluster, primary } = outage;
  const { scheduler } = context.environment;
  const { leaseMs, apiFault } = context.profile;
  const isLogLast = apiFault === "ApiThenBucket";
  cluster.quiet = true;
  for (const { route, apiRoute } of cluster.machines) (isLogLast ? apiRoute : route).state = "cut";
  await staysPrimary(outage, 2);
  const lastWrite = (): unknown =>
    isLogLast ? cluster.logChecker.lastSlot : cluster.leases.stored;
  let write = lastWrite();
  let landedMs = Infinity;
  const sinceWriteMs = (): number => {
    if (write !== lastWrite()) {
      write = lastWrite();
      landedMs = scheduler.nowMs;
    }
    return scheduler.nowMs - landedMs;
  };
  const route = isLogLast ? primary.route : primary.apiRoute;
  const isLanded = (): boolean => sinceWriteMs() >= 0;
  route.state = "mute";
  await context.until("a write has no answer", leaseMs, isLanded);
  scheduler.after(0.1 * leaseMs, () => (route.state = "open"));
  scheduler.after(0.2 * leaseMs, () => (route.state = "cut"));
  // A successor with a tail would be a third proof.
  if (primary.member?.status.successor?.hasTails === true) return await staysPrimary(outage, 2);
  // The rest of the 0.7 leases is for the pause.
  const runs = (): boolean => primary.master?.isPaused === false;
  const isOver = (): boolean => sinceWriteMs() > 0.7 * leaseMs || !runs();
  await context.until("the master is paused", 2 * leaseMs, isOver);
  if (runs()) {
    throw new Violation("MasterEndsInTime", `${primary.name} has no proof, and its master runs`);
  }
}

/** The primary releases and claims again, while the standby has only read the release. */
async function oldRelease(outage: Outage): Promise<void> {
  const { context, cluster, primary, standbys } = outage;
  const { epoch } = cluster.logChecker;
  switchOver(primary);
  setApi(outage, standbys, "away");
  const hasClaimed = (): boolean => cluster.logChecker.epoch > epoch;
  await context.until("the primary claims again", 6 * context.profile.leaseMs, hasClaimed, true);
  // The switchover was refused.
  if (!hasClaimed()) return;
  for (const { route } of standbys) route.state = "cut";
  setApi(outage, standbys, "back");
  const { transfers } = cluster.leases;
  const isTaken = (): boolean => cluster.leases.transfers > transfers;
  await context.until("the standby is behind", context.profile.leaseMs, isTaken, true);
  if (isTaken()) {
    throw new Violation("RenewedLeaseStays", `a standby took the Lease: ${cluster.describe()}`);
  }
}

async function staysPrimary({ context, cluster, primary }: Outage, leases: number): Promise<void> {
  const isDeposed = (): boolean => cluster.primaries[0] !== primary;
  await context.until("time passes", leases * context.profile.leaseMs, isDeposed, true);
  if (isDeposed()) {
    throw new Violation("HealthyPrimaryStays", `its term has ended: ${cluster.describe()}`);
  }
}

function setApi(outage: Outage, machines: readonly Machine[], to: "away" | "back"): void {
  const state = to === "back" ? "open" : outage.random.pick(["cut", "mute", "refused"] as const);
  for (const { name, apiRoute } of machines) {
    apiRoute.state = state;
    outage.context.environment.trace.line(name, `the way to the API server is ${state}`);
  }
}

/** As a person would, or a restore of etcd. */
async function editLease(outage: Outage): Promise<void> {
  const { context, cluster, random, standbys } = outage;
  const { leases } = cluster;
  const holder = random.pick(["deleted", "", "another_holder", `${standbys[0]?.uid}_earlier`]);
  context.environment.trace.line("world", `the Lease is edited: "${holder}"`);
  if (holder === "deleted" || leases.stored === undefined) return leases.remove();
  const edited = leases.overwrite({ ...leases.stored.record, holder });
  await staysPrimary(outage, 0.9);
  // For all that a member knows, the holder has just won it.
  if (leases.stored !== edited) {
    throw new Violation("RenewedLeaseStays", `it was taken too soon: ${cluster.describe()}`);
  }
}

export function switchOver({ member }: Machine): void {
  member?.switchover({}, new AbortController().signal).catch(() => undefined);
}
