import { problemText } from "../../src/base/testing/test-problems.ts";
import type { Member } from "../../src/member/member.ts";
import { checkDisk } from "../checks/disk-checker.ts";
import { checkDurable } from "../checks/durability-checker.ts";
import { rowsOf } from "../checks/undo-checker.ts";
import { TailChecker } from "../checks/tail-checker.ts";
import { noPeerFaults, PeerFabric } from "../environment/sim-peer-network.ts";
import { FaultInjector } from "./fault-injector.ts";
import { RowChecker } from "../checks/row-checker.ts";
import { LeaseServer } from "../environment/lease-server.ts";
import { LogChecker } from "../checks/log-checker.ts";
import { Machine } from "./machine.ts";
import type { BootstrapSource, MachineDeps } from "./machine-deps.ts";
import type { PlantedBug } from "../bugs/planted-bug.ts";
import { foreignObjects } from "../environment/foreign-objects.ts";
import { LateListings } from "../environment/late-listings.ts";
import { noFaults } from "../environment/network.ts";
import { ObjectStore, type BackingStore, type StoreChange } from "../environment/object-store.ts";
import { addStray } from "./stray-objects.ts";
import { checkUnchanged } from "./existing-data.ts";
import { LocalFolders } from "../../src/replica/disk/files/local-folders.ts";
import { dataDirectory, type Profile } from "../profile.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import type { Scheduler } from "../environment/scheduler.ts";
import type { Trace } from "../trace.ts";
import { Violation } from "../checks/violation.ts";

/** Shared by all clusters of a simulation. */
export interface Environment {
  readonly scheduler: Scheduler;
  readonly random: SeededRandom;
  readonly backingStore: BackingStore;
  readonly trace: Trace;
  readonly bug: PlantedBug;
  readonly report: (error: unknown) => void;
}

export interface ClusterConfig {
  /** "" is the root of the store. */
  readonly prefix: string;
  /** The machines are named after it: m1, m2, ... */
  readonly letter: string;
  readonly profile: Profile;
  readonly bootstrapFrom?: BootstrapSource | undefined;
}

/** The errors by which a member reports that its cluster was deleted. */
const deletionCodes: ReadonlySet<string> = new Set([
  "ClusterDeleted",
  "ClusterMissing",
  "ForeignCluster",
]);

/** Rows that a cluster must acknowledge after the last fault. */
const progressRows = 3;

/**
 * One simulated cluster: its machines, its prefix of the store, and the checkers that watch both.
 */
export class Cluster {
  readonly profile: Profile;
  readonly store: ObjectStore;
  readonly logChecker: LogChecker;
  readonly rowChecker: RowChecker;
  readonly tailChecker: TailChecker;
  readonly machines: Machine[] = [];
  readonly faults: FaultInjector;
  readonly leases = new LeaseServer();
  /** Machines that are not restarted. */
  readonly retired = new Set<Machine>();
  /** No machine is added any more. */
  #isRetired = false;
  readonly #letter: string;
  readonly #environment: Environment;
  readonly #machineDeps: MachineDeps<Machine>;
  readonly #barriers = new Map<Member, "pending" | "done">();
  /** Masters stop writing. */
  quiet = false;
  /** Masters ask for a barrier after each write. Otherwise a slow one may ask for too few. */
  barriersAlways = false;
  /** From now on only members that have data may start. */
  isBeingDeleted = false;

  constructor(environment: Environment, { prefix, letter, profile, bootstrapFrom }: ClusterConfig) {
    const { scheduler, random, trace, report } = environment;
    this.#environment = environment;
    this.#letter = letter;
    this.profile = profile;
    const changed = (change: StoreChange): void => {
      if (!change.who.startsWith(letter)) {
        report(
          new Violation(
            "SourceIsReadOnly",
            `${change.who} ${change.what} ${change.key} of ${prefix}`,
          ),
        );
      }
      this.logChecker.changed(change);
    };
    const { listingDelayMsMax } = profile;
    const lateListings =
      listingDelayMsMax === 0
        ? undefined
        : new LateListings({
            nowMs: () => scheduler.nowMs,
            random: random.stream(`late listings of ${letter}`),
            delayMsMax: listingDelayMsMax,
          });
    this.store = new ObjectStore(changed, environment.backingStore, prefix, lateListings);
    this.logChecker = new LogChecker({
      store: this.store,
      trace,
      report,
      nowMs: () => scheduler.nowMs,
      graceMs: profile.retention.graceMs,
      windowMs: profile.retention.windowMs,
    });
    this.rowChecker = new RowChecker(
      () => scheduler.nowMs,
      (who) => this.#machine(who)?.justThawed === true,
    );
    this.tailChecker = new TailChecker({
      logChecker: this.logChecker,
      rowChecker: this.rowChecker,
      mayLoseRows: profile.scenario !== "Damage",
      countRows: (slot) => {
        const { logChecker, rowChecker } = this;
        const deps = { logChecker, rowChecker, workload: profile.master.workload };
        return rowsOf(logChecker.filesAt(slot), { ...deps, random: random.stream("loss") }).length;
      },
      report,
    });
    this.logChecker.onEntry = (entry, before) => this.tailChecker.appended(entry, before);
    this.#machineDeps = this.#makeMachineDeps(bootstrapFrom);
    this.faults = this.#makeFaults();
  }

  #makeMachineDeps(bootstrapFrom: BootstrapSource | undefined): MachineDeps<Machine> {
    const { scheduler, random, trace, bug, report } = this.#environment;
    const { profile, logChecker, rowChecker, tailChecker } = this;
    const { successor, master } = profile;
    const durability = successor && {
      logChecker,
      rowChecker,
      tailChecker,
      workload: master.workload,
      tailBytes: successor.tailBytes,
      checkedShare: successor.checkedShare,
      random: random.stream("durability"),
      disksOf: (member: string) =>
        this.machines.filter(({ memberName }) => memberName === member).map(({ disk }) => disk),
    };
    return {
      scheduler,
      random,
      profile,
      store: this.store,
      leases: this.leases,
      hasEnded: (run) => this.machines.every((machine) => !machine.runs(run)),
      logChecker,
      rowChecker,
      tailChecker,
      onBarrier: (epoch, row) => {
        if (durability !== undefined) checkDurable(durability, epoch, row).catch(report);
      },
      fabric: new PeerFabric(scheduler, successor?.network ?? noPeerFaults),
      trace,
      bug,
      report,
      onExit: (machine) => this.faults.restart(machine),
      quiet: () => this.quiet,
      barriersAlways: () => this.barriersAlways,
      bootstrapFrom,
      mayStart: (machine) => this.#mayStart(machine),
    };
  }

  #makeFaults(): FaultInjector {
    const { scheduler, random, trace } = this.#environment;
    const { profile, logChecker, tailChecker } = this;
    const letter = this.#letter;
    return new FaultInjector({
      logChecker,
      tailChecker,
      scheduler,
      random: random.stream(letter === "m" ? "faults" : `faults of ${letter}`),
      profile,
      machines: this.machines,
      addMachine: () => void (this.#isRetired || this.addMachine()),
      canLoseDisk: ({ existingData }) =>
        !this.isBeingDeleted &&
        (existingData === undefined || this.logChecker.filesAt(this.logChecker.lastSlot).size > 0),
      log: (what) => trace.line("world", what),
    });
  }

  start(): void {
    const { members, adoption } = this.profile;
    if (this.profile.foreignObjects) this.store.addForeign(foreignObjects);
    if (this.profile.strayObjects) this.#addStrays();
    for (let index = 0; index < members; index++) this.makeMachine();
    const [first, second] = this.machines;
    if (adoption !== undefined) {
      first?.createExistingData(adoption.steps);
      if (adoption.second === "Others") second?.createExistingData(adoption.steps);
      if (adoption.second === "Copy" && first !== undefined) second?.copyExistingData(first);
    }
    for (const machine of this.machines) machine.start();
    if (adoption?.crashesAt !== undefined && first !== undefined) {
      this.faults.crashAt(first, adoption.crashesAt);
    }
  }

  addMachine(foreign = false): void {
    this.makeMachine(foreign).start();
  }

  /** `own`: what differs from the other machines, such as the API server of its Lease. */
  makeMachine(foreign = false, own: Partial<MachineDeps<Machine>> = {}): Machine {
    const name = `${this.#letter}${this.machines.length + 1}`;
    const machine = new Machine(name, { ...this.#machineDeps, ...own }, foreign);
    this.machines.push(machine);
    return machine;
  }

  /** Only into a cluster that has a log: in an empty bucket it would start its own. */
  addForeignMember(): void {
    this.#environment.scheduler.after(this.profile.chaosMs / 3, () => {
      if (this.logChecker.lastSlot >= 0) this.addMachine(true);
    });
  }

  endFaults(): void {
    this.faults.end();
    this.barriersAlways = true;
    this.#machineDeps.fabric.faults = noPeerFaults;
    for (const { route, apiRoute } of this.machines) route.faults = apiRoute.faults = noFaults;
  }

  get primaries(): Machine[] {
    return this.machines.filter(({ member }) => member?.roles.state.role === "Primary");
  }

  /** Whether enough rows were acknowledged since `before`. */
  progressed(before: number): boolean {
    // The halted member may be the only one with all the data.
    this.faults.resumeHalted();
    this.faults.ofSuccessor?.acceptLoss();
    this.#checkNoLossReported();
    return this.rowChecker.acknowledgements >= before + progressRows && this.primaries.length === 1;
  }

  /**
   * A power failure may damage existing databases before the bucket has a copy of them. The member
   * then waits for an operator and must keep every file.
   */
  needsOperator(): boolean {
    if (this.logChecker.filesAt(this.logChecker.lastSlot).size > 0) return false;
    const machine = this.machines.find(
      ({ member }) => member?.status.halt?.code === "AdoptionDamaged",
    );
    if (machine === undefined) return false;
    if (!machine.disk.exists(`${dataDirectory}/.metamaster/quarantine`)) return true;
    throw new Violation(
      "ForeignDataIsUntouched",
      `${machine.name} moved the only copy of its databases to quarantine`,
    );
  }

  /**
   * One primary that has shipped everything, and every other member follows to the end of the log.
   */
  agreed(): boolean {
    this.faults.resumeHalted();
    this.#checkNoLossReported();
    const [primary, ...others] = this.primaries;
    if (primary?.master?.settled !== true || others.length > 0) return false;
    if (!this.#lastBarrier(primary)) return false;
    if (!this.tailChecker.isLogged(this.faults.ofSuccessor?.last)) return false;
    const last = this.logChecker.filesAt(this.logChecker.lastSlot);
    return this.machines.every((machine) => {
      if (machine === primary || machine.foreign) return true;
      const status = machine.member?.status;
      if (this.#holdsForeignData(machine)) return status?.halt?.code === "ForeignDatabase";
      return (
        status?.role.role === "Standby" &&
        this.logChecker.filesAt(status.position?.slot ?? -1) === last
      );
    });
  }

  /** Every member has found and repaired the damage on its disk. */
  repaired(): boolean {
    this.faults.resumeHalted();
    return this.machines.every(({ isDamaged, foreign }) => foreign || !isDamaged);
  }

  /** After the faults, no problem stays behind, and every standby could take over. */
  isGreen(): boolean {
    return this.machines.every((machine) => {
      const { member, foreign } = machine;
      if (foreign || this.#holdsForeignData(machine)) return true;
      // These causes last: a move has left the member behind, or a test has taken its watchdog.
      const why = member?.status.ineligibleReason;
      const isLeft = this.profile.scenario === "ControlPlanes" && why === "LedElsewhere";
      if (isLeft || why === "WatchdogUnavailable") return (member?.problems.length ?? 0) <= 1;
      if (member === undefined || member.problems.length > 0) return false;
      return member.status.canTakeOver || member.roles.state.role === "Primary";
    });
  }

  checkFinalState(): void {
    const deleted = this.store.deletedForeign;
    if (deleted.length > 0) {
      throw new Violation("ForeignObjectsStay", `${deleted.join(", ")} were deleted`);
    }
    const slot = this.logChecker.lastSlot;
    const files = this.logChecker.filesAt(slot);
    const [primary] = this.primaries;
    for (const machine of this.machines) {
      const { disk, layout, name, foreign } = machine;
      if (foreign) continue;
      // No scenario puts a person's file on a member, so each one is a false alarm. The exception
      // is a database that the member has refused.
      const folder = `${dataDirectory}/.metamaster/quarantine`;
      for (const kept of disk.exists(folder) ? disk.list(folder) : []) {
        if (kept.name.endsWith("-found") && !machine.hadRefusedDatabase) {
          throw new Violation("OwnFilesAreKnown", `${name} has ${folder}/${kept.name}`);
        }
      }
      if (machine.existingData !== undefined && this.#holdsForeignData(machine)) {
        checkUnchanged(name, disk, dataDirectory, machine.existingData);
        continue;
      }
      checkDisk({
        disk,
        layout,
        who: name,
        files,
        slot,
        how: machine === primary ? "Ahead" : "Followed",
      });
      const rows = machine.recoverableRows();
      const written = primary?.master?.written;
      if (rows !== written) {
        throw new Violation(
          "MembersHoldAllRows",
          `${name} would open with ${rows} rows, the primary wrote ${String(written)}`,
        );
      }
    }
  }

  describe(): string {
    const members = this.machines.map((machine) => {
      const status = machine.member?.status;
      return `${machine.name}: ${status?.role.role ?? "down"} at ${String(status?.position?.slot)} (${status?.role.reason ?? "-"}; ${(machine.member && problemText(machine.member)) ?? "-"})`;
    });
    return `the log ends at ${this.logChecker.lastSlot}\n  ${members.join("\n  ")}`;
  }

  /** Ends all members for good. */
  retire(how: "Stopped" | "Killed"): void {
    this.#isRetired = true;
    for (const machine of this.machines) {
      this.retired.add(machine);
      if (how === "Stopped") machine.stopGracefully();
      else machine.crash();
    }
  }

  /** Deletes every object in the order of the keys, as the store's own tool does. */
  emptyPrefix(pauseMs: number, onEmpty: () => void = () => undefined): void {
    const { scheduler, trace } = this.#environment;
    trace.line("world", `the prefix ${this.store.url} is emptied`);
    this.logChecker.isDeleted = true;
    const deleteFirst = (): void => {
      const [first, ...rest] = this.store.entries();
      if (first === undefined) return onEmpty();
      this.store.revertTo(rest);
      scheduler.after(pauseMs, deleteFirst);
    };
    deleteFirst();
  }

  /** A starting member that has not read the cluster's identity yet would join the next cluster. */
  crashUnidentified(): void {
    for (const machine of this.machines) {
      if (machine.running && !machine.isConnected && !this.#mayStart(machine)) {
        machine.crashSidecar();
      }
    }
  }

  /** Every member has stopped or reports that the cluster was deleted. */
  get allSawDeletion(): boolean {
    return this.machines.every(({ running, member, master }) => {
      if (master !== undefined) return false;
      if (!running && member === undefined) return true;
      const code = member?.status.halt?.code;
      return code !== undefined && deletionCodes.has(code);
    });
  }

  #addStrays(): void {
    const { scheduler, trace, report } = this.#environment;
    const random = this.#environment.random.stream(`strays of ${this.#letter}`);
    const add = async (): Promise<void> => {
      const added = await addStray(this.store, this.logChecker, random);
      if (added !== undefined) trace.line("world", added);
    };
    for (let count = random.between(1, 8); count > 0; count--) {
      scheduler.after(random.float() * this.profile.chaosMs, () => void add().catch(report));
    }
  }

  /** An object that is only listed late must not count as lost. */
  #checkNoLossReported(): void {
    const { scenario, listingDelayMsMax } = this.profile;
    if (scenario === "Loss" || listingDelayMsMax === 0) return;
    const machine = this.machines.find(({ reportsLoss }) => reportsLoss);
    if (machine !== undefined) {
      throw new Violation("OnlyLossesAreReported", `${machine.name} misses objects that exist`);
    }
  }

  /** A member with an empty disk would join the next cluster under this prefix. */
  #mayStart(machine: Machine): boolean {
    if (this.retired.has(machine)) return false;
    return !this.isBeingDeleted || machine.disk.exists(new LocalFolders(dataDirectory).state);
  }

  /**
   * It has other databases than those the cluster started with. They must stay until someone
   * deletes them.
   */
  #holdsForeignData({ name, existingData }: Machine): boolean {
    return (
      existingData !== undefined &&
      this.profile.adoption?.second === "Others" &&
      this.rowChecker.adoptedFrom !== name
    );
  }

  #machine(name: string): Machine | undefined {
    return this.machines.find((machine) => machine.name === name);
  }

  /** Asks for one barrier after the last write of the primary. */
  #lastBarrier(primary: Machine): boolean {
    const { member } = primary;
    if (member === undefined) return false;
    const known = this.#barriers.get(member);
    if (known !== undefined) return known === "done";
    this.#barriers.set(member, "pending");
    member.barrier(new AbortController().signal).then(
      () => this.#barriers.set(member, "done"),
      () => this.#barriers.delete(member),
    );
    return false;
  }
}
