import { LocalFolders } from "../../src/replica/disk/files/local-folders.ts";
import { Violation } from "../checks/violation.ts";
import type { Cluster } from "../cluster/cluster.ts";
import { wakeMs, type Machine } from "../cluster/machine.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import { dataDirectory, type SuccessorPlan, type SuccessorScript } from "../profile.ts";
import type { ScenarioContext } from "../scenario.ts";
import { checkStreaming } from "./streaming-script.ts";
import type { SuccessorFaults } from "./successor-faults.ts";

/** From the detection to the claim: a dozen requests of up to 8 ms, and the rest of the log. */
const TAKEOVER_MS = 250;

const QUARANTINE = new LocalFolders(dataDirectory).quarantine;
const HALT_FILE = `${new LocalFolders(dataDirectory).root}/halted.json`;
const NAMING_FILE = `${new LocalFolders(dataDirectory).root}/naming.json`;

interface Stage {
  readonly context: ScenarioContext;
  readonly cluster: Cluster;
  readonly plan: SuccessorPlan;
  readonly faults: SuccessorFaults;
  readonly random: SeededRandom;
}

interface Pair {
  readonly primary: Machine;
  readonly successor: Machine;
}

const scripts: Readonly<Record<SuccessorScript, (stage: Stage) => Promise<void>>> = {
  None: chaos,
  LostPrimary: lostPrimary,
  LostSuccessor: lostSuccessor,
  LostBoth: lostBoth,
  DamagedTail: damagedTail,
  LostTails: lostTails,
  FailingOwner: failingOwner,
  SlowNaming: slowNaming,
  SlowDrop: slowDrop,
  StoppedClock: stoppedClock,
  Leaving: leaving,
  Rollout: rollout,
  Streaming: streaming,
};

/** Random faults around a successor, or one script whose outcome is known. */
export async function runSuccessorScenario(context: ScenarioContext): Promise<void> {
  const cluster = context.addCluster("", "m");
  const plan = context.profile.successor;
  const faults = cluster.faults.ofSuccessor;
  if (plan === undefined || faults === undefined) throw new Error("the profile has no successor");
  const random = context.environment.random.stream("successor script");
  const stage = { context, cluster, plan, faults, random };
  cluster.start();
  await scripts[plan.script](stage);
  cluster.retired.clear();
  await context.recover(cluster);
  await context.until("a successor is named again", context.recoveryMs, () => isNamed(cluster));
}

async function chaos({ context, cluster }: Stage): Promise<void> {
  await context.until("a successor", 3 * context.profile.leaseMs, () => isNamed(cluster), true);
  cluster.faults.start();
  await context.until("chaos", context.profile.chaosMs, () => false, true);
}

/** The successor claims soon after the detection time. */
async function lostPrimary(stage: Stage): Promise<void> {
  const { context, cluster, plan, random } = stage;
  for (let round = 0; round < 2; round++) {
    const { primary } = await settled(stage);
    const { epoch } = cluster.logChecker;
    const how = random.pick(["Power", "Crash", "Freeze", "Stall", "Isolation", "OneWay"] as const);
    lose(primary, how);
    if (how === "Isolation" || how === "OneWay") primary.route.state = "cut";
    const hasClaim = (): boolean => cluster.logChecker.epoch > epoch;
    await context.until("the successor claims", plan.detectionMs + TAKEOVER_MS, hasClaim);
    await pass(stage, random.float() * plan.detectionMs);
    bringBack(primary);
  }
}

/** On a good network that costs no leadership, and rows are acknowledged without it. */
async function lostSuccessor(stage: Stage): Promise<void> {
  const { cluster, plan, random } = stage;
  for (let round = 0; round < 2; round++) {
    const { primary, successor } = await settled(stage);
    const { epoch } = cluster.logChecker;
    lose(successor, random.pick(["Power", "Crash", "Freeze", "Isolation", "OneWay"] as const));
    await acknowledges(stage);
    await pass(stage, 1.5 * random.float() * plan.detectionMs);
    bringBack(successor);
    await settled(stage);
    if (cluster.logChecker.epoch !== epoch || primary.member?.status.fencedTotal !== 0) {
      throw new Violation("HealthyPrimaryStays", `its term has ended: ${cluster.describe()}`);
    }
  }
}

/** Either tail is enough. Without one, the others wait and say for which members. */
async function lostBoth(stage: Stage): Promise<void> {
  const { context, cluster, plan, faults, random } = stage;
  const { primary, successor } = await settled(stage);
  const others = cluster.machines.filter((each) => each !== primary && each !== successor);
  if (random.chance(0.3)) await withoutBucket(stage, random.float() * plan.detectionMs);
  successor.powerFailure();
  await pass(stage, random.pick([0, 0.3]) * random.float() * plan.detectionMs);
  primary.powerFailure();
  if (random.chance(0.4)) for (const each of others) each.powerFailure();
  await pass(stage, 50);
  for (const each of cluster.machines) each.route.state = "open";
  for (const each of others) each.start();
  // The primary may have named a third member in time.
  const hasTails = faults.last?.successor?.tails !== undefined && faults.pair.includes(successor);
  if (hasTails && random.chance(0.5)) {
    const saysSo = ({ member }: Machine): boolean =>
      member?.status.successor?.waitsFor?.join() === `${primary.name},${successor.name}`;
    const limitMs = 5 * context.profile.leaseMs;
    await context.until("the others say that they wait", limitMs, () => others.every(saysSo));
  }
  if (hasTails || others.length === 0) random.pick([primary, successor]).start();
  await acknowledges(stage);
}

/** The member with the damaged tail is back first. No row may be lost, and no person is needed. */
async function damagedTail(stage: Stage): Promise<void> {
  const { context, cluster, faults, random } = stage;
  const { primary, successor } = await settled(stage);
  if (stage.plan.tailFault === "RollBack" && random.chance(0.5)) {
    return await tailOfEarlierNaming(stage, { primary, successor });
  }
  const [first, second] = random.chance(0.5) ? [primary, successor] : [successor, primary];
  await failWithRest(stage, [first], random.float() * 500);
  faults.damageTail(first, stage.plan.tailFault);
  for (const each of cluster.machines) if (each !== second) each.start();
  await pass(stage, 4 * random.float() * context.profile.leaseMs);
  second.start();
  await acknowledges(stage);
}

/** The bucket is away from the start of a naming, and the primary returns with a tail from before. */
async function tailOfEarlierNaming(stage: Stage, { primary, successor }: Pair): Promise<void> {
  const { context, cluster, faults, random } = stage;
  const connection = (): string | undefined => faults.last?.successor?.connection;
  const before = connection();
  faults.copyTail(primary);
  successor.peer.partition("both");
  await context.until("the drop", context.recoveryMs, () => connection() !== before);
  successor.peer.partition("none");
  const isNamedAgain = (): boolean => isNamed(cluster) && (connection() ?? before) !== before;
  await context.until("another naming", context.recoveryMs, isNamedAgain);
  await withoutBucket(stage, random.float() * 500);
  for (const each of cluster.machines) each.powerFailure();
  for (const { route } of cluster.machines) route.state = "open";
  faults.damageTail(primary, "RollBack");
  primary.start();
  await pass(stage, 2 * context.profile.leaseMs);
  for (const each of cluster.machines) each.start();
  await acknowledges(stage);
}

/** `recover` accepts the loss. A Lease lets the primary outlast the age limit of its pieces. */
async function lostTails(stage: Stage): Promise<void> {
  const { context, faults, random } = stage;
  const { primary, successor } = await settled(stage);
  const isLong = context.profile.election === "Lease" && random.chance(0.4);
  await failWithRest(stage, [primary, successor], isLong ? 13_000 : random.float() * 500);
  if (context.profile.members > 2 && random.chance(0.4)) {
    return await tailsReturn(stage, [primary, successor]);
  }
  for (const each of [primary, successor]) {
    faults.damageTail(each, random.chance(0.5) ? "Wipe" : stage.plan.tailFault);
  }
}

/** A person gives up tails that are only switched off. Their pieces must go to quarantine. */
async function tailsReturn(stage: Stage, owners: readonly Machine[]): Promise<void> {
  const { context, cluster, faults } = stage;
  const { tailChecker, rowChecker } = cluster;
  for (const { name } of owners) tailChecker.harm(name);
  await pass(stage, 50);
  const { connection, tails } = faults.last?.successor ?? {};
  // The newest two may not have been synced.
  const keepers = owners.filter(({ name }) => {
    const { newest } = tailChecker.knownOf(name);
    return tails && newest?.connection === connection && (newest?.number ?? 0) > tails.logged + 2;
  });
  const before = rowChecker.acknowledgements;
  await context.until("a standby continues", context.recoveryMs, () => cluster.progressed(before));
  for (const each of owners) each.start();
  await context.until("the tails are in quarantine", context.recoveryMs, () =>
    keepers.every(hasKept),
  );
}

function hasKept({ disk }: Machine): boolean {
  return (
    disk.exists(QUARANTINE) && disk.list(QUARANTINE).some(({ name }) => name.endsWith("-tail"))
  );
}

/**
 * One owner of a tail is lost, and the other can't follow the log. A third member must continue
 * with all rows before anyone repairs that owner, unless that owner can't seal.
 */
async function failingOwner(stage: Stage): Promise<void> {
  const { context, cluster, plan, random } = stage;
  const { owner = "Successor", fault = "Full" } = plan.failingOwner ?? {};
  const { primary, successor } = await settled(stage);
  const [failing, lost] = owner === "Primary" ? [primary, successor] : [successor, primary];

  // The successor misses some entries, and then gets rows that reach only the tails.
  successor.route.state = "refused";
  await pass(stage, 600);
  await withoutBucket(stage, random.float() * 300);
  lost.powerFailure();
  const isRestarted = owner === "Primary" || fault === "FullWhileSyncing" || fault === "Halted";
  if (isRestarted) failing.powerFailure();
  for (const { route } of cluster.machines) route.state = "open";

  if (fault === "Halted") {
    const halt = JSON.stringify({ reason: "LocalUnusable", message: "A disk is damaged." });
    failing.disk.append(failing.disk.create(HALT_FILE), Buffer.from(halt));
  }
  if (isRestarted) {
    failing.start();
    const role = fault === "Halted" ? "Halted" : "Syncing";
    const hasStarted = (): boolean =>
      failing.member?.roles.state.role === role && (fault === "Halted" || failing.isConnected);
    await context.until("the owner has started", context.recoveryMs, hasStarted);
  }
  if (fault !== "Halted") failing.disk.fault = fault === "ReadOnly" ? fault : "Full";

  if (fault === "ReadOnly" && failing.disk.exists(NAMING_FILE)) {
    await waitsForRepair(stage, failing);
  }
  await acknowledges(stage);
  failing.disk.fault = undefined;
  if (fault === "Halted") failing.member?.resume("LocalUnusable");
}

/** A successor that can't delete its stored naming must not release: its next process could grant. */
async function waitsForRepair(stage: Stage, { disk }: Machine): Promise<void> {
  const { cluster, context } = stage;
  const { epoch } = cluster.logChecker;
  await pass(stage, 20 * context.profile.leaseMs);
  if (cluster.logChecker.epoch !== epoch) {
    throw new Violation("ReleaseNeedsSeal", `its naming is still stored: ${cluster.describe()}`);
  }
  disk.fault = undefined;
}

/** The entry that names the successor is late, or its answer is. Then the two are cut apart. */
async function slowNaming(stage: Stage): Promise<void> {
  const { context, cluster, plan, faults, random } = stage;
  const choosing = (): Machine | undefined =>
    cluster.primaries.find(
      ({ member }) => member?.status.successor?.problem?.reason === "Changing",
    );
  const isDue = (): boolean => choosing() !== undefined || isNamed(cluster);
  await context.until("a standby is connected", context.recoveryMs, isDue);
  const primary = choosing();
  if (primary === undefined) return;
  primary.route.state = random.pick(["mute", "cut"]);
  await context.until("it is named", plan.detectionMs, () => faults.pair.length === 2, true);
  primary.peer.partition("both");
  await pass(stage, 2 * plan.detectionMs);
}

/** The drop and the release compete for one slot, and answers to old pings arrive late. */
async function slowDrop(stage: Stage): Promise<void> {
  const { plan, random } = stage;
  const { primary } = await settled(stage);
  const steps = [
    ["incoming", random.pick([0, 0.1])],
    ["both", 0.6 * random.float()],
    ["outgoing", 1.3 * random.float()],
    ["none", random.float()],
  ] as const;
  primary.route.state = random.pick(["cut", "cut", "mute", "refused"]);
  for (const [partition, share] of steps) {
    primary.peer.partition(partition);
    await pass(stage, share * plan.detectionMs);
  }
}

/**
 * The primary's clock stands still during a takeover, so it wakes up with a valid grant. No
 * acknowledged row may be lost, because that rule needs no clock. The rule of one master does, so
 * the machine runs only for the time in which its master may overlap with the next one.
 */
async function stoppedClock(stage: Stage): Promise<void> {
  const { context, cluster, plan } = stage;
  const { primary } = await settled(stage);
  const { epoch } = cluster.logChecker;
  primary.route.state = "cut";
  primary.suspend();
  const hasClaim = (): boolean => cluster.logChecker.epoch > epoch;
  await context.until("the successor claims", plan.detectionMs + TAKEOVER_MS, hasClaim);
  primary.clock.hideSuspension();
  primary.thaw();
  await pass(stage, wakeMs - 1);
  primary.powerFailure();
}

/** The successor is the first to reach the bucket again, and must leave the primary in place. */
async function leaving(stage: Stage): Promise<void> {
  const { primary, successor } = await settled(stage);
  stage.cluster.quiet = true;
  await withoutBucket(stage, 11_000);
  stage.cluster.quiet = false;
  successor.route.state = "open";
  await pass(stage, 2 * stage.context.profile.leaseMs);
  if (primary.member?.status.fencedTotal !== 0) {
    throw new Violation("HealthyPrimaryStays", `its term has ended: ${stage.cluster.describe()}`);
  }
}

/** No member is fenced when all stop in turn. */
async function rollout(stage: Stage): Promise<void> {
  const { context, cluster } = stage;
  for (const machine of cluster.machines.toReversed()) {
    await settled(stage);
    const { starts } = machine;
    machine.stopGracefully();
    await context.until("it starts again", context.recoveryMs, () => machine.starts > starts);
    if (cluster.machines.some(({ member }) => (member?.status.fencedTotal ?? 0) > 0)) {
      throw new Violation("HealthyPrimaryStays", `a stop fenced it: ${cluster.describe()}`);
    }
  }
}

/** Writes without a barrier reach the successor and the bucket in time. */
async function streaming(stage: Stage): Promise<void> {
  const cell = stage.plan.streaming;
  if (cell === undefined) throw new Error("the profile has no cell of the script Streaming");
  const { primary } = await settled(stage);
  await checkStreaming({ ...stage, primary, cell });
}

/** Primary and successor lose power after `outageMs` in which only their tails got the rows. */
async function failWithRest(
  stage: Stage,
  copied: readonly Machine[],
  outageMs: number,
): Promise<void> {
  const { cluster, faults, random } = stage;
  for (const each of copied) faults.copyTail(each);
  await pass(stage, random.float() * 1000);
  await withoutBucket(stage, outageMs);
  for (const each of faults.pair) each.powerFailure();
  for (const { route } of cluster.machines) route.state = "open";
}

function withoutBucket(stage: Stage, ms: number): Promise<void> {
  for (const { route } of stage.cluster.machines) route.state = "refused";
  stage.context.environment.trace.line("world", "the bucket is away");
  return pass(stage, ms);
}

function lose(
  machine: Machine,
  how: "Power" | "Crash" | "Freeze" | "Stall" | "Isolation" | "OneWay",
): void {
  if (how === "Power") machine.powerFailure();
  else if (how === "Crash") machine.crash();
  else if (how === "Freeze") machine.freeze();
  else if (how === "Stall") machine.freezeSidecar();
  else machine.peer.partition(how === "OneWay" ? "outgoing" : "both");
}

function bringBack(machine: Machine): void {
  machine.peer.partition("none");
  machine.route.state = "open";
  machine.thaw();
  machine.start();
}

export function isNamed({ primaries }: Cluster): boolean {
  return primaries[0]?.member?.status.successor?.member !== undefined;
}

/** Waits until all members are ready, and the primary has kept its successor for a while. */
async function settled(stage: Stage): Promise<Pair> {
  const { context, cluster, plan, faults, random } = stage;
  const isReady = (): boolean =>
    isNamed(cluster) &&
    cluster.machines.every((each) => each.member?.status.canTakeOver || each.master?.healthy);
  for (;;) {
    await context.until("a successor is named", context.recoveryMs, isReady);
    const before = faults.last?.successor?.connection;
    await pass(stage, (0.5 + random.float()) * plan.detectionMs);
    const [primary, successor] = faults.pair;
    const isSame = faults.last?.successor?.connection === before;
    if (primary && successor && isSame && isReady()) return { primary, successor };
  }
}

function acknowledges({ context, cluster }: Stage): Promise<void> {
  const { rowChecker } = cluster;
  const before = rowChecker.acknowledgements;
  const isDone = (): boolean => rowChecker.acknowledgements > before + 1;
  return context.until("rows are acknowledged without a person", context.recoveryMs, isDone);
}

function pass({ context }: Stage, ms: number): Promise<void> {
  // Without this event the simulation would be idle if no member is left.
  context.environment.scheduler.after(ms + 1, () => undefined);
  return context.until("time passes", ms, () => false, true);
}
