import { firstError } from "../../../api/src/problems.ts";
import { switchOver } from "../api-outage-scenario.ts";
import { Violation } from "../checks/violation.ts";
import type { Cluster } from "../cluster/cluster.ts";
import type { Machine } from "../cluster/machine.ts";
import type { Disk } from "../environment/disk.ts";
import { noFaults } from "../environment/network.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import { noPeerFaults } from "../environment/sim-peer-network.ts";
import type { Profile, SuccessorPlan } from "../profile.ts";
import type { ScenarioContext } from "../scenario.ts";
import { isNamed } from "../successor/successor-scenario.ts";
import { outcomeOf, type OutageCell } from "./outage-table.ts";

/** From the fault until writes return, without the master's start. */
const RECOVERY_MS = 20_000;
/** The status may say fine for so long while a client gets no answer. */
const STATUS_MS = 15_000;
const FAULT_MS = 60_000;
/** `stop.grace` for a master that ignores SIGTERM, and the switchover itself. */
const SWITCHOVER_MS = 40_000;
/** The successor begins its minute within this time, and then tests the bucket once more. */
const NOTICE_MS = 30_000;
const TICK_MS = 250;

export function withOutage(plain: Profile, outage: OutageCell, random: SeededRandom): Profile {
  const { waitFor, durability } = outage;
  const election = outage.platform === "Kubernetes" ? "Lease" : "Log";
  const { master, ...profile } = withProductionTimes(plain, { waitFor, election }, random);
  const loadMs = Number(random.weighted({ 1000: 6, 45_000: 2, 130_000: 1.5, 600_000: 0.5 }));
  return {
    ...profile,
    scenario: "Outage",
    outage,
    durability,
    members: random.pick([2, 3]),
    master: { ...master, process: { ...master.process, loadMs } },
  };
}

/** A cluster without faults, whose master calls a barrier after every write. */
export function withProductionTimes(
  profile: Profile,
  { waitFor, election }: Pick<SuccessorPlan, "waitFor"> & Pick<Profile, "election">,
  random: SeededRandom,
): Profile {
  const { master, ship, retention } = profile;
  const successor: SuccessorPlan = {
    detectionMs: 5000,
    waitFor,
    placement: "Nodes",
    tailBytes: 16_384,
    network: noPeerFaults,
    script: "None",
    tailFault: "Flip",
    checkedShare: 0.05,
  };
  const hasPeers = election === "Lease" || waitFor === "Standby" || random.chance(0.5);
  return {
    ...profile,
    ...(hasPeers ? { successor } : {}),
    leaseMs: 15_000,
    election,
    foreignMember: false,
    strayObjects: false,
    adoption: undefined,
    damage: false,
    brokenMember: false,
    listingDelayMsMax: 0,
    network: { ...noFaults, delayMsMax: 30, deadlineMs: 30_000 },
    ship: { ...ship, maxDelayMs: 500, checkpointIntervalMs: 20_000 },
    retention: { ...retention, intervalMs: 20_000 },
    master: {
      ...master,
      // Such a master ends its term when it is restarted.
      workload: { ...master.workload, losesTailOnReopen: false },
      process: { ...master.process, writeEveryMs: 400, jobEveryMs: 10_000, barrierShare: 1 },
    },
  };
}

/** Sets the fault to what it is `ms` after its beginning. `Infinity`: it has ended. */
type Fault = (machine: Machine, ms: number) => void;

const ofDisk =
  (fault: Disk["fault"], forMs = Infinity): Fault =>
  (machine, ms) => {
    machine.disk.fault = ms < forMs ? fault : undefined;
    // A process that waits for the disk can't be killed.
    if (machine.master && fault === "Hanging") machine.master.dyingMs = ms < forMs ? FAULT_MS : 0;
  };

/** The first master only, so a restart in place helps. */
const deaf: Fault = ({ master }, ms) => {
  if (master && (ms === 0 || ms === Infinity)) master.hung = ms === 0 ? "deaf" : "no";
};

const faults: Readonly<Record<OutageCell["fault"], Fault>> = {
  MasterFrozen: deaf,
  MasterSpins: deaf,
  MasterExits: ({ master }, ms) => void (ms < Infinity && ms % 1000 === 0 && master?.crash()),
  DiskFull: ofDisk("Full"),
  DiskReadOnly: ofDisk("ReadOnly"),
  DiskFails: ofDisk("Failing"),
  DiskHangs: ofDisk("Hanging"),
  NoBucket: ({ route }, ms) => void (route.state = ms < Infinity ? "cut" : "open"),
  NoPeers: ({ peer }, ms) => peer.partition(ms < Infinity ? "both" : "none"),
  FlappingBucket: ({ route }, ms) => void (route.state = ms % 4000 < 1500 ? "refused" : "open"),
  ShortPause: ({ master }, ms) => void (master && (master.hung = ms < 5000 ? "deaf" : "no")),
  WriteStall: ({ master }, ms) => void (master && (master.isStalled = ms < Infinity)),
  SlowDisk: (machine, ms) => ofDisk("Hanging", 5000)(machine, ms < Infinity ? ms % 12_000 : ms),
};

/** Applies the fault again and again, and compares the status with what a client gets. */
class Outage {
  readonly #context: ScenarioContext;
  readonly #cluster: Cluster;
  readonly #cell: OutageCell;
  #machines: readonly Machine[];
  #ms = 0;
  #silentMs = 0;
  #wrongMs = 0;

  constructor(context: ScenarioContext, cluster: Cluster, cell: OutageCell, primary: Machine) {
    this.#context = context;
    this.#cluster = cluster;
    this.#cell = cell;
    const { machines } = cluster;
    const standbys = machines.filter((each) => each !== primary);
    this.#machines = { Primary: [primary], Standby: standbys, All: machines }[cell.place];
  }

  /** False: `forMs` have passed first. */
  async until(forMs: number, isReached: () => boolean): Promise<boolean> {
    const { rowChecker } = this.#cluster;
    for (const endMs = this.#ms + forMs; this.#ms < endMs; this.#ms += TICK_MS) {
      for (const machine of this.#machines) faults[this.#cell.fault](machine, this.#ms);
      const before = rowChecker.acknowledgements;
      await this.#context.until("the next look", TICK_MS, () => false, true);
      this.#silentMs = rowChecker.acknowledgements > before ? 0 : this.#silentMs + TICK_MS;
      this.#checkStatus();
      if (isReached()) return true;
    }
    return false;
  }

  /** The primary of the log's epoch. A replaced one that is cut off keeps its role, but is paused. */
  get #primary(): Machine | undefined {
    const { primaries, logChecker } = this.#cluster;
    return primaries.find(({ member }) => member?.roles.state.epoch === logChecker.epoch);
  }

  async writesReturn(withinMs: number): Promise<void> {
    const { rowChecker } = this.#cluster;
    const { opens } = rowChecker;
    const isBack = (): boolean =>
      rowChecker.opens > opens && this.#silentMs === 0 && this.#primary !== undefined;
    if (await this.until(withinMs, isBack)) return;
    throw new Violation(
      "AStandbyServes",
      `no write in ${withinMs} ms; ${this.#cluster.describe()}`,
    );
  }

  /** Neither the primary nor the run of its master changes. */
  async stays(forMs: number): Promise<void> {
    const primary = this.#primary;
    const master = primary?.master;
    // One that was writing when the disk became full ends by itself.
    const isReplaced = (): boolean =>
      this.#cell.fault === "DiskFull" && master?.exit?.code === 1
        ? false
        : primary?.master !== master || this.#primary !== primary;
    if (await this.until(forMs, isReplaced)) {
      throw new Violation("NoNeedlessFailover", this.#cluster.describe());
    }
  }

  end(): void {
    for (const machine of this.#machines) faults[this.#cell.fault](machine, Infinity);
    this.#machines = [];
  }

  #checkStatus(): void {
    const { fault, health } = this.#cell;
    // No member has evidence of these. Without a check, a master counts as healthy while it loads.
    if (fault === "WriteStall" || (health === "None" && !this.#isOnFirstMaster())) return;
    const fine = this.#cluster.primaries.find(({ member }) => !firstError(member?.problems));
    this.#wrongMs = fine !== undefined && this.#silentMs > 0 ? this.#wrongMs + TICK_MS : 0;
    if (fine !== undefined && this.#wrongMs >= STATUS_MS) {
      throw new Violation("GreenServes", `${fine.name} reports nothing, but takes no writes`);
    }
  }

  #isOnFirstMaster(): boolean {
    const { fault } = this.#cell;
    return !fault.startsWith("Master") && this.#cluster.logChecker.epoch === 1;
  }
}

export async function runOutageScenario(context: ScenarioContext): Promise<void> {
  const { profile, environment, recoveryMs } = context;
  const cell = profile.outage as OutageCell;
  const startMs = profile.master.process.loadMs ?? 0;
  const cluster = context.addCluster("", "m");
  cluster.start();
  const isReady = (): boolean =>
    cluster.progressed(0) && cluster.isGreen() && (!profile.successor || isNamed(cluster));
  await context.until("the cluster is ready", recoveryMs, isReady);
  if (cluster.logChecker.epoch > 1) throw new Violation("AStartIsLeftAlone", cluster.describe());
  await context.until(
    "a moment",
    5000 * environment.random.stream("outage").float(),
    () => false,
    true,
  );
  const primary = cluster.primaries[0] as Machine;
  const outage = new Outage(context, cluster, cell, primary);
  const outcome = outcomeOf(cell);
  environment.trace.line("world", `${JSON.stringify(cell)} begins, expecting: ${outcome}`);
  if (outcome === "Stops") await outage.until(FAULT_MS, () => false);
  else if (outcome !== "Recovers") await outage.stays(FAULT_MS);
  if (outcome === "IsReplaced") await outage.until(NOTICE_MS, () => cluster.logChecker.epoch > 1);
  if (outcome === "NeedsSwitchover") switchOver(primary);
  if (outcome === "NeedsOperator") primary.crash();
  if (outcome !== "Stays" && outcome !== "Stops") {
    await outage.writesReturn(
      startMs + (outcome === "NeedsSwitchover" ? SWITCHOVER_MS : RECOVERY_MS),
    );
    await outage.stays(FAULT_MS / 2);
  }
  outage.end();
  primary.start();
  await context.recover(cluster);
}
