import { MetaMasterError } from "../../src/base/errors.ts";
import { Violation } from "../checks/violation.ts";
import { volumeCopies } from "../cluster/machine-parts.ts";
import type { Machine } from "../cluster/machine.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import type { Profile } from "../profile.ts";
import type { ScenarioContext } from "../scenario.ts";
import { Stage, withSettings } from "../takeover/stage.ts";
import {
  hiccups,
  intruders,
  lengthsMs,
  limits,
  losses,
  REPLACEMENT_MS,
  unfitSuccessors,
  type LongOutageCell,
} from "./long-outage-table.ts";
import { makeOld } from "./old-standby.ts";

/** The master's longest pause between two rows, and the time to notice that a hiccup has ended. */
const SLACK_MS = 3000;
/** For how long the scenario watches the cluster after the further fault. */
const WATCH_MS = 60_000;
const LOOK_MS = 100;
/** For how long the backlog has room beside a successor that can't take over. */
const UNFIT_MS = 120_000;

/** Returns the profile of a cell. Its master flushes and compacts, but needs no upload to write. */
export function withLongOutage(
  plain: Profile,
  cell: LongOutageCell,
  random: SeededRandom,
): Profile {
  const profile = withSettings(plain, { ...cell, successor: "Standby" }, random);
  const { workload, process } = profile.master;
  const databases = workload.databases
    .slice(0, 1)
    .map((each) => ({ ...each, manifestBytesMax: 1e9, twoPhase: false }));
  const isLong = cell.length === "Hours";
  const backlog = limitsOf(cell);

  return {
    ...profile,
    scenario: "LongOutage",
    longOutage: cell,
    durability: "OnReply",
    // Other scenarios keep so few WALs that a long wait loses one, which only an upload can mend.
    ship: { ...profile.ship, maxRetainedBytes: 1e9 },
    ...(profile.successor && { successor: { ...profile.successor, backlog, checkedShare: 0.002 } }),
    master: {
      workload: {
        ...workload,
        databases,
        ingests: false,
        addsFamilies: false,
        checkpoints: false,
        noteBytes: 0,
        ringBytes: 0,
      },
      process: { ...process, writeEveryMs: isLong ? 1000 : 200, jobEveryMs: isLong ? 6e5 : 10_000 },
    },
  };
}

function limitsOf({ fault, length }: LongOutageCell): { maxBytes?: number; maxAgeMs?: number } {
  if (isIn(unfitSuccessors, fault)) return { maxAgeMs: lengthsMs[length] + UNFIT_MS };
  return fault === "SizeLimit" || fault === "AgeLimit" ? limits[fault] : {};
}

/** Takes the bucket away, adds the cell's further fault, and checks what a client gets. */
export async function runLongOutageScenario(context: ScenarioContext): Promise<void> {
  const outage = new LongOutage(context, await Stage.set(context));
  await outage.run();
}

class LongOutage {
  readonly #context: ScenarioContext;
  readonly #stage: Stage;
  readonly #cell: LongOutageCell;
  readonly #primary: Machine;
  readonly #successor: Machine;
  readonly #third: Machine;

  constructor(context: ScenarioContext, stage: Stage) {
    this.#context = context;
    this.#stage = stage;
    this.#cell = context.profile.longOutage as LongOutageCell;
    this.#primary = stage.primary;
    [this.#successor, this.#third] = stage.standbys as [Machine, Machine];
  }

  async run(): Promise<void> {
    const { fault, length } = this.#cell;
    const { cluster } = this.#stage;
    this.#context.environment.trace.line("world", `the outage: ${JSON.stringify(this.#cell)}`);
    if (fault === "ThirdIsOld") return await this.#pauseBesideOldStandby();
    this.#setBucket(cluster.machines, "Away");
    if (fault !== "SizeLimit" && fault !== "AgeLimit") {
      await this.#expectService(lengthsMs[length]);
      this.#expectReport();
    } else if (length === "Hours") {
      await this.#stage.pass(lengthsMs[length]);
    }

    if (isIn(losses, fault)) await this.#loseOne(fault);
    else if (isIn(intruders, fault)) await this.#intrude(fault);
    else if (isIn(unfitSuccessors, fault)) await this.#cutOffBesideUnfit(fault);
    else if (fault === "OnlyPrimaryIsCutOff") await this.#cutOffPrimary();
    else if (fault === "RebootedSuccessorSeesBucket") await this.#strandPrimary();
    else if (fault === "DropIsUnanswered") await this.#loseAnswerToDrop();
    else await this.#hiccup(fault);

    this.#setBucket(cluster.machines, "Back");
    await this.#stage.finish();
  }

  /** Without a renewal, the master is paused for the whole outage, and continues afterwards. */
  async #pauseBesideOldStandby(): Promise<void> {
    const { machines, rowChecker } = this.#stage.cluster;
    this.#third.crash();
    makeOld(this.#third);
    this.#third.start();
    await this.#stage.pass(WATCH_MS);

    this.#setBucket(machines, "Away");
    for (const { apiRoute } of machines) apiRoute.state = "cut";
    await this.#stage.pass(this.#context.profile.leaseMs);
    const before = rowChecker.acknowledgements;
    await this.#stage.pass(lengthsMs[this.#cell.length]);
    if (rowChecker.acknowledgements > before) {
      throw new Violation("OldStandbyIsRespected", `rows are acknowledged: ${this.#describe()}`);
    }

    this.#setBucket(machines, "Back");
    for (const { apiRoute } of machines) apiRoute.state = "open";
    await this.#stage.finish();
  }

  /** The hiccup costs only its own length, and the upload of the backlog costs nothing. */
  async #hiccup(fault: keyof typeof hiccups): Promise<void> {
    const { machines } = this.#stage.cluster;
    const { master } = this.#primary;
    const undo = this.#beginHiccup(fault);
    if (undo !== undefined) this.#stage.after(hiccups[fault], undo);
    await this.#expectService(WATCH_MS, hiccups[fault]);

    this.#setBucket(machines, "Back");
    await this.#expectService(WATCH_MS / 2);
    if (!fault.startsWith("Master") && this.#primary.master !== master) {
      throw new Violation("NoNeedlessFailover", `the master was replaced: ${this.#describe()}`);
    }
  }

  /** Begins a hiccup, and returns what ends it, unless it needs no end. */
  #beginHiccup(fault: keyof typeof hiccups): (() => void) | undefined {
    const primary = this.#primary;
    const successor = this.#successor;
    const { cluster } = this.#stage;
    if (fault === "SuccessorFreezes" || fault === "SuccessorFreezesLong") successor.freeze();
    if (fault === "SuccessorCrashes") successor.crash();
    if (fault === "SuccessorRestarts") successor.stopGracefully();
    if (fault === "ConnectionIsReset") for (const each of successor.peer.sockets) each.reset();
    if (fault === "PairIsPartitioned") successor.peer.partition("both");
    if (fault === "SidecarFreezes") primary.freezeSidecar();
    if (fault === "PrimaryFreezes") primary.freeze();
    if (fault === "MasterCrashes") primary.killMaster();
    if (fault === "MasterHangs" && primary.master) primary.master.hung = "deaf";
    if (fault === "ThirdIsLost") this.#stage.lose(this.#third);
    if (fault === "ApiServerFails") {
      for (const each of cluster.machines) each.apiRoute.state = "cut";
    }
    if (fault === "BucketFlaps") this.#flap();
    if (hiccups[fault] === 0) return undefined;

    return () => {
      successor.peer.partition("none");
      for (const each of [primary, successor]) each.thaw();
      successor.start();
    };
  }

  /** Brings the bucket back for a moment in each 10 s. */
  #flap(): void {
    const { machines } = this.#stage.cluster;
    for (let ms = 0; ms < WATCH_MS - 10_000; ms += 10_000) {
      this.#stage.after(ms, () => this.#setBucket(machines, "Back"));
      this.#stage.after(ms + 1500, () => this.#setBucket(machines, "Away"));
    }
  }

  /** Writes may stop, but continue with every row once the bucket is back, and without a person. */
  async #loseOne(fault: (typeof losses)[number]): Promise<void> {
    const { cluster } = this.#stage;
    const pair = [this.#primary, this.#successor];
    if (fault === "PrimaryIsLost") this.#stage.lose(this.#primary);
    if (fault === "SuccessorIsLost") this.#stage.lose(this.#successor);
    if (fault === "SidecarCrashes") this.#primary.crash();
    if (fault === "SuccessorReboots") this.#successor.powerFailure();
    if (fault === "BothReboot") for (const each of pair) each.powerFailure();
    if (fault === "PrimaryIsOlderCopy" || fault === "OlderCopyIsFull") {
      await this.#replaceByCopy(this.#primary);
    }
    if (fault === "SuccessorIsOlderCopy" || fault === "OlderCopySeesBucketBriefly") {
      await this.#replaceByCopy(this.#successor);
    }
    for (const each of pair) each.start();
    await this.#stage.pass(WATCH_MS);
    if (fault === "SizeLimit" || fault === "AgeLimit") await this.#expectLimit();
    if (fault === "OlderCopySeesBucketBriefly") await this.#letCopyGoFirst();
    // The copy then can't become a standby, and would end the epoch in the background.
    if (fault === "OlderCopyIsFull") this.#primary.disk.fault = "Full";

    this.#setBucket(cluster.machines, "Back");
    const before = cluster.rowChecker.acknowledgements;
    const isBack = (): boolean => cluster.rowChecker.acknowledgements > before + 1;
    await this.#context.until("rows are acknowledged again", 2 * REPLACEMENT_MS, isBack);
    this.#primary.disk.fault = undefined;
  }

  /** Lets both owners lose power, and gives one of them its tail of ten seconds earlier. */
  async #replaceByCopy(machine: Machine): Promise<void> {
    const faults = this.#stage.cluster.faults.ofSuccessor;
    faults?.copyTail(machine);
    await this.#expectService(10_000);
    for (const each of [this.#primary, this.#successor]) each.powerFailure();
    faults?.rollBack(machine);
  }

  /** Only the copy gets the bucket, twice for less than its wait. It must not add those times up. */
  async #letCopyGoFirst(): Promise<void> {
    this.#setBucket([this.#successor], "Back");
    await this.#stage.pass(WATCH_MS / 2);
    this.#setBucket([this.#successor], "Away");
    await this.#stage.pass(WATCH_MS);
    this.#setBucket([this.#successor], "Back");
    await this.#stage.pass(WATCH_MS / 3);
  }

  /** At its limit, the backlog stops growing, and writes wait. */
  async #expectLimit(): Promise<void> {
    const { rowChecker } = this.#stage.cluster;
    const before = rowChecker.acknowledgements;
    await this.#stage.pass(10_000);
    const { bytes = 0, maxBytes = 0 } = this.#primary.member?.status.successor?.backlog ?? {};
    if (rowChecker.acknowledgements > before || bytes === 0 || bytes > maxBytes) {
      throw new Violation("BacklogIsLimited", `${bytes} of ${maxBytes} bytes: ${this.#describe()}`);
    }
  }

  /** A member that sees a quiet log neither takes over, nor advises or accepts a loss. */
  async #intrude(fault: (typeof intruders)[number]): Promise<void> {
    const { cluster } = this.#stage;
    const isClone = fault === "CloneOfPrimary" || fault === "CloneOfSuccessor";
    const original = fault === "CloneOfPrimary" ? this.#primary : this.#successor;
    const intruder = isClone ? cluster.makeMachine(false, { member: original.name }) : this.#third;
    const how = this.#context.environment.random.stream("clone").pick(volumeCopies);
    if (isClone) intruder.copyVolume(original, how);
    if (fault === "NewThirdSeesBucket") intruder.crash();
    this.#setBucket([intruder], "Back");
    intruder.start();
    // On Kubernetes, the Lease would keep the intruder out by itself.
    this.#primary.apiRoute.state = "cut";
    this.#successor.apiRoute.state = "cut";

    for (let ms = 0; ms < 2 * WATCH_MS; ms += 5000) {
      await this.#expectService(5000);
      if (intruder.member?.status.successor?.waitsFor !== undefined) {
        throw new Violation("NoLossIsAdvised", `beside a pair that serves: ${this.#describe()}`);
      }
    }

    if (!isClone) return;
    cluster.retired.add(intruder);
    intruder.crash();
    cluster.machines.pop();
  }

  /** The successor takes over, but not before the primary has had its minute. */
  async #cutOffPrimary(): Promise<void> {
    const { logChecker } = this.#stage.cluster;
    const { epoch } = logChecker;
    this.#setBucket(this.#stage.standbys, "Back");
    await this.#expectService(55_000);
    const limitMs = REPLACEMENT_MS - 55_000;
    await this.#context.until("the successor takes over", limitMs, () => logChecker.epoch > epoch);
  }

  /** The successor leaves the primary in place while that serves, and no longer. */
  async #cutOffBesideUnfit(fault: (typeof unfitSuccessors)[number]): Promise<void> {
    const { rowChecker } = this.#stage.cluster;
    const { opens } = rowChecker;
    if (fault === "SuccessorDiskIsFull") this.#successor.disk.fault = "Full";
    else this.#successor.masterError = new MetaMasterError("MasterNotHeld", "It doesn't wait.");
    this.#setBucket(this.#stage.standbys, "Back");
    // On a full disk, the tail can't grow, so writes may wait at once.
    if (fault === "SuccessorHasNoMaster") await this.#expectService(UNFIT_MS - 10_000);
    else await this.#stage.pass(UNFIT_MS - 10_000);

    const isReplaced = (): boolean => rowChecker.opens > opens;
    await this.#context.until("the third takes over", REPLACEMENT_MS, isReplaced);
    this.#successor.disk.fault = undefined;
    this.#successor.masterError = undefined;
  }

  /** The successor and the bucket are two of three, although the primary lives. */
  async #strandPrimary(): Promise<void> {
    const { rowChecker } = this.#stage.cluster;
    const { opens } = rowChecker;
    this.#successor.powerFailure();
    this.#setBucket(this.#stage.standbys, "Back");
    this.#successor.start();
    const isReplaced = (): boolean => rowChecker.opens > opens;
    await this.#context.until("the successor takes over", REPLACEMENT_MS, isReplaced);
  }

  /**
   * The successor alone lacks the bucket, and keeps granting. That must not keep the master
   * running.
   */
  async #loseAnswerToDrop(): Promise<void> {
    const { rowChecker, logChecker } = this.#stage.cluster;
    const { opens } = rowChecker;
    const { onEntry } = logChecker;
    logChecker.onEntry = (entry, before) => {
      onEntry(entry, before);
      if (entry.header.successor !== undefined) return;
      logChecker.onEntry = onEntry;
      this.#primary.route.state = "mute";
      this.#primary.apiRoute.state = "cut";
    };
    this.#setBucket([this.#primary, this.#third], "Back");
    this.#successor.route.state = "refused";
    const isReplaced = (): boolean => rowChecker.opens > opens;
    await this.#context.until("the third takes over", REPLACEMENT_MS + WATCH_MS, isReplaced);
    await this.#stage.pass(5000);
  }

  /** Lets `forMs` pass, and throws if rows are not acknowledged for longer than the hiccup. */
  async #expectService(forMs: number, hiccupMs = 0): Promise<void> {
    const { rowChecker } = this.#stage.cluster;
    const limitMs = hiccupMs + SLACK_MS + this.#context.profile.master.process.writeEveryMs;
    let silentMs = 0;
    for (let ms = 0; ms < forMs; ms += LOOK_MS) {
      const before = rowChecker.acknowledgements;
      await this.#stage.pass(LOOK_MS);
      silentMs = rowChecker.acknowledgements > before ? 0 : silentMs + LOOK_MS;
      if (silentMs > limitMs) {
        throw new Violation("AnyTwoServe", `no row for ${silentMs} ms: ${this.#describe()}`);
      }
    }
  }

  /** The primary's status says since when writes are on two disks only. */
  #expectReport(): void {
    const { ageSeconds = 0, isUploading } = this.#primary.member?.status.successor?.backlog ?? {};
    // A machine's clock may be slow by a thousandth.
    const leastMs = 0.999 * lengthsMs[this.#cell.length] - 5000;
    if (isUploading === false && 1000 * ageSeconds > leastMs) return;
    throw new Violation("BacklogIsReported", `its age is ${ageSeconds} s: ${this.#describe()}`);
  }

  #setBucket(machines: readonly Machine[], how: "Away" | "Back"): void {
    const outage = how === "Back" ? undefined : this.#cell.outage;
    for (const { route } of machines) {
      route.state = outage === "Refused" ? "refused" : outage === "Silent" ? "cut" : "open";
      route.puts = outage === "ReadOnly" ? "denied" : undefined;
    }
  }

  #describe(): string {
    return this.#stage.cluster.describe();
  }
}

function isIn<Name extends string>(names: readonly Name[], name: string): name is Name {
  return (names as readonly string[]).includes(name);
}
