import type { DatabaseConfig } from "../master/database-config.ts";
import { MAY_BE_FLUSHED } from "../../src/replica/disk/damage.ts";
import { RowChecker } from "../checks/row-checker.ts";
import { messageOf, MetaMasterError } from "../../src/base/errors.ts";
import type { Logger } from "../../src/base/logger.ts";
import type { Bucket } from "../../src/bucket/bucket.ts";
import type { Member } from "../../src/member/member.ts";
import type { Layout } from "../../src/replica/disk/files/layout.ts";
import { SimulatedMember } from "./member-assembly.ts";
import type { Holder } from "../../src/member/election/lease-record.ts";
import { SimulatedLeases } from "../environment/lease-server.ts";
import { callOver, type NetworkEnd, type Route } from "../environment/network.ts";
import { MachineClock, processClock, wallOffsetMs } from "../environment/sim-clock.ts";
import { linkOf } from "../environment/link.ts";
import { Disk } from "../environment/disk.ts";
import { checkDisk, type DiskCheck } from "../checks/disk-checker.ts";
import { SimulatedFileSystem } from "../environment/sim-file-system.ts";

import { PeerHost } from "../environment/sim-peer-network.ts";
import { SimulatedProcess } from "../environment/sim-process.ts";

import { ModelMaster, type ModelMasterDeps } from "../master/model-master.ts";
import { RoleAwareMaster } from "../master/role-aware-master.ts";
import { MasterProcess } from "../master/master-process.ts";
import { Workload } from "../master/workload.ts";

import type { ObjectStore } from "../environment/object-store.ts";
import { layoutOf } from "./machine-layout.ts";
import { runMasterAlone, type ExistingData } from "./existing-data.ts";
import type { MachineDeps } from "./machine-deps.ts";
import type { Sidecar, VolumeCopy } from "./machine-parts.ts";
import { failingToOpen } from "./broken-member.ts";
import { DiskDamage, differsFromLog, losesRowsAtOpen } from "./disk-damage.ts";
import { hasSuspensions, dataDirectory } from "../profile.ts";
import { withForeignIdentity } from "./foreign-bucket.ts";
import { SimulatedBucket } from "../environment/sim-bucket.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";

import { Violation } from "../checks/violation.ts";

/**
 * After a thaw the watchdog and the master wake in any order. For this long a master may still run.
 */
export const wakeMs = 50;
/** The sidecar notices a suspension within 250 ms (src/base/system/boot-time-clock.ts). */
const wakeFromSuspensionMs = 300;
const BARRIER_CALLERS = { OnReply: "Reply", OnSync: "Sync", Async: "Call" } as const;

/**
 * One machine: a disk, a clock, a network route, and the processes sidecar, watchdog and master.
 */
export class Machine {
  readonly name: string;
  /** A copy has that of its original. */
  readonly memberName: string;
  readonly foreign: boolean;
  readonly disk: Disk;
  readonly clock: MachineClock;
  readonly route: Route;
  /** To the Kubernetes API server. */
  readonly apiRoute: Route;
  readonly peer: PeerHost;
  readonly layout: Layout;
  readonly databases: readonly DatabaseConfig[];
  readonly damage: DiskDamage;
  readonly #deps: MachineDeps<Machine>;
  readonly #random: SeededRandom;
  #sidecar: Sidecar | undefined;
  #master: { readonly process: SimulatedProcess; readonly run: MasterProcess } | undefined;
  #watchdog: SimulatedProcess;
  #boots = 1;
  #wipes = 0;
  #runs = 0;
  #thawedMs = -Infinity;
  #frozen = false;
  /** The last writer of the databases was a master on this machine: the last record may be torn. */
  #ownTail = false;
  /** Databases from before the cluster existed. */
  existingData: ExistingData | undefined;
  /** Its disk may differ from the log. Otherwise a report of damage is a false alarm. */
  wasDamaged = false;
  /** Its master has created a database that the member may have moved to quarantine. */
  hadRefusedDatabase = false;
  /** Damages the disk when a master is about to open it. True if it did. */
  beforeOpen: (() => boolean) | undefined;
  /** Time until the next SIGKILL to a master takes effect. */
  dyingMs = 0;
  /** Why the master can't be started here. */
  masterError: Error | undefined;

  /** `foreign`: a member of another cluster that uses this cluster's bucket by mistake. */
  constructor(name: string, deps: MachineDeps<Machine>, foreign = false) {
    this.name = name;
    this.memberName = deps.member ?? name;
    this.foreign = foreign;
    this.#deps = deps;
    this.#random = deps.random.stream(name);
    const { scheduler, profile } = deps;
    this.clock = new MachineClock(scheduler, {
      bootMs: this.#random.between(1000, 1_000_000),
      drift: (this.#random.float() - 0.5) * 0.002,
      wallOffsetMs: wallOffsetMs(this.#random),
    });
    this.disk = new Disk(BigInt(this.#random.between(1, 1000)), () => this.clock.wallMs());
    this.disk.makeDirectory(dataDirectory);
    this.disk.syncDirectory("/");
    const link = linkOf(scheduler, profile.linkBytesPerSecond);
    this.route = { faults: profile.network, state: "open", link };
    this.apiRoute = { faults: { ...profile.network, deadlineMs: profile.leaseMs }, state: "open" };
    this.peer = new PeerHost(name, deps.fabric);
    this.#watchdog = new SimulatedProcess(scheduler, `${name}.watch`);
    this.layout = layoutOf(profile.master.workload);
    this.databases = profile.master.workload.databases;
    this.damage = new DiskDamage(this.disk, this.layout);
  }

  /** A byte of a table flips at rest. */
  flipByte(): void {
    const { logChecker, trace, scheduler } = this.#deps;
    const random = this.#random.stream(`flip ${scheduler.steps}`);
    const path = this.damage.flip(logChecker.filesAt(logChecker.lastSlot), random);
    if (path === undefined) return;
    this.wasDamaged = true;
    trace.line(this.name, `a byte of ${path} FLIPS`);
  }

  /** Also while a damaged table is being replaced. */
  get isDamaged(): boolean {
    if (
      this.damage.paths.length > 0 ||
      (this.#sidecar?.simulated?.damagedTables ?? []).length > 0
    ) {
      return true;
    }
    const { profile, logChecker } = this.#deps;
    return profile.cell !== undefined && this.wasDamaged && differsFromLog(this, logChecker);
  }

  /** Whether its member reports that the bucket has lost objects. */
  get reportsLoss(): boolean {
    const lostObjects = this.#sidecar?.simulated?.lostObjects ?? 0;
    return this.member?.status.halt?.code === "LogGap" || lostObjects > 0;
  }

  /** Pod UID. It survives restarts of the containers. */
  get uid(): string {
    return this.#deps.podUid ?? `${this.name}-${this.#wipes}`;
  }

  /** True also while only the master of this run is left. */
  runs({ uid, nonce }: Holder): boolean {
    if (uid !== this.uid) return false;
    return this.#sidecar?.nonce === nonce || this.master !== undefined;
  }

  createExistingData(steps: number): void {
    const { profile, rowChecker } = this.#deps;
    this.existingData = runMasterAlone(
      this.disk,
      profile.master.workload,
      this.#random.stream("past"),
      this.name,
      steps,
    );
    this.#ownTail = true;
    rowChecker.addExistingRows(this.name, this.existingData.rows);
  }

  /** Copies the databases of another machine. */
  copyExistingData(from: Machine): void {
    this.disk.copyFrom(from.disk, dataDirectory);
    this.disk.syncAll();
    this.existingData = from.existingData;
    this.#ownTail = true;
    this.#deps.rowChecker.addExistingRows(this.name, from.existingData?.rows ?? []);
  }

  /** Gets the data directory of a running member. */
  copyVolume(from: Machine, how: VolumeCopy): void {
    if (how === "Files") this.disk.copyFrom(from.disk, dataDirectory);
    else this.disk.cloneFrom(from.disk);
    this.disk.syncAll();
    this.#boots = from.#boots + (how === "BlocksOnSameMachine" ? 0 : 1000);
    this.#ownTail = from.#ownTail;
    // The copy of a primary's disk falls behind the log of its own epoch.
    this.wasDamaged = true;
    // So does its tail.
    this.#deps.tailChecker.copiedTo(this.name);
  }

  /** Number of sidecar starts. */
  get starts(): number {
    return this.#runs;
  }

  get running(): boolean {
    return this.#sidecar !== undefined;
  }

  get member(): Member | undefined {
    return this.#sidecar?.simulated?.made.member;
  }

  /** Its member has read the identity of the cluster. */
  get isConnected(): boolean {
    return this.#sidecar?.simulated?.made.replica() !== undefined;
  }

  get master(): MasterProcess | undefined {
    return this.#master?.run.exit === undefined ? this.#master?.run : undefined;
  }

  /** The master as the current sidecar sees it, if it is role-aware. */
  get roleAwareMaster(): RoleAwareMaster | undefined {
    const master = this.#sidecar?.master;
    return master instanceof RoleAwareMaster ? master : undefined;
  }

  /** The watchdog may not have paused the master yet. */
  get justThawed(): boolean {
    const { scheduler, profile } = this.#deps;
    const ms = profile.scenario === "Suspension" ? wakeFromSuspensionMs : wakeMs;
    return scheduler.nowMs - this.#thawedMs < ms;
  }

  start(): void {
    if (this.#sidecar !== undefined || !this.#deps.mayStart(this)) return;
    const { scheduler, trace, report } = this.#deps;
    const process = new SimulatedProcess(scheduler, `${this.name}.${++this.#runs}`);
    if (this.#frozen) process.freeze();
    const random = this.#random.stream(`run ${this.#runs}`);
    const deps: ModelMasterDeps = {
      sidecar: process,
      machine: this.clock,
      random: random.stream("master"),
      watchdog: this.#watchdog,
      cell: this.#deps.profile.outage,
      whyIneligible: () => this.masterError,
      spawn: (epoch, onExit) => this.#spawn(process, epoch, onExit),
    };
    const loadMs = this.#deps.profile.roleAwareLoadMs;
    const master =
      loadMs === undefined || this.#deps.profile.coldMembers?.has(this.name) === true
        ? new ModelMaster(deps)
        : new RoleAwareMaster({ ...deps, loadMs, member: () => this.member });
    const sidecar: Sidecar = {
      process,
      master,
      stop: new AbortController(),
      nonce: random.hex(16),
      simulated: undefined,
    };
    this.#sidecar = sidecar;
    trace.line(this.name, `starts, run ${this.#runs}`);
    process.after(0, () => {
      this.#run(sidecar, random).catch((error: unknown) => {
        if (!process.alive) return;
        // `main` would print this error and exit; an init system restarts it.
        const expected = error instanceof MetaMasterError && error.kind !== "corrupt";
        if (expected || sidecar.stop.signal.aborted) this.#exited(sidecar, messageOf(error));
        else report(error);
      });
    });
  }

  /** Kills the sidecar. The watchdog then kills the master. */
  crashSidecar(): void {
    const sidecar = this.#sidecar;
    if (sidecar === undefined) return;
    this.#deps.trace.line(this.name, "CRASH of the sidecar");
    this.#sidecar = undefined;
    sidecar.process.crash();
    sidecar.master.sidecarDied();
  }

  /** Kills the sidecar right before its `operations`-th disk or bucket operation. */
  crashSidecarAt(operations: number, then: () => void): void {
    this.#sidecar?.process.crashAtOperation(operations, () => {
      this.crashSidecar();
      then();
    });
  }

  /** Kills the sidecar and the master. */
  crash(): void {
    this.crashSidecar();
    this.#master?.run.kill();
  }

  powerFailure(): void {
    this.#deps.trace.line(this.name, "POWER FAILURE");
    this.#endAll();
    this.disk.powerFailure(this.#random.stream(`power ${this.#boots}`));
    this.#boots++;
    this.wasDamaged = true;
  }

  wipe(): void {
    this.#deps.trace.line(this.name, "WIPE");
    this.#endAll();
    this.#wipes += 1;
    this.#deps.tailChecker.harm(this.name);
    this.existingData = undefined;
    this.disk.wipe();
    this.disk.makeDirectory(dataDirectory);
    this.disk.syncDirectory("/");
  }

  killMaster(): void {
    this.#deps.trace.line(this.name, "the master is KILLED");
    this.#master?.run.kill();
  }

  freeze(): void {
    this.#deps.trace.line(this.name, "FREEZE");
    this.#frozen = true;
    for (const each of [this.#sidecar?.process, this.#watchdog, this.#master?.process]) {
      each?.freeze();
    }
  }

  /** Until `thaw`. In contrast to a freeze, time stands still for the processes. */
  suspend(): void {
    this.clock.suspend();
    this.freeze();
  }

  freezeSidecar(): void {
    this.#deps.trace.line(this.name, "FREEZE of the sidecar alone");
    this.#sidecar?.process.freeze();
  }

  thaw(): void {
    if (this.#frozen) this.#thawedMs = this.#deps.scheduler.nowMs;
    this.#frozen = false;
    this.clock.wake();
    this.#deps.trace.line(this.name, "thaws");
    // The kernel wakes the processes in any order.
    const all = [this.#watchdog, this.#master?.process, this.#sidecar?.process];
    if (this.#random.chance(0.5)) all.reverse();
    for (const each of all) each?.thaw();
  }

  stopGracefully(): void {
    this.#deps.trace.line(this.name, "STOP");
    this.#sidecar?.stop.abort(new Error("SIGTERM"));
  }

  #endAll(): void {
    this.peer.powerOff();
    this.#frozen = false;
    this.clock.wake();
    const sidecar = this.#sidecar;
    this.#sidecar = undefined;
    sidecar?.process.crash();
    this.#watchdog.crash();
    this.#watchdog = new SimulatedProcess(this.#deps.scheduler, `${this.name}.watch`);
    const master = this.#master;
    this.#master = undefined;
    master?.process.crash();
  }

  async #run(sidecar: Sidecar, random: SeededRandom): Promise<void> {
    const { process, master, nonce, stop } = sidecar;
    const { scheduler, store, profile, trace, bug, leases, hasEnded, logChecker, report } =
      this.#deps;
    const logger: Logger = trace.logger(this.name);
    const api: NetworkEnd = {
      scheduler,
      machine: this.clock,
      process,
      random: random.stream("api"),
      route: this.apiRoute,
    };
    const bucketOf = (of: ObjectStore, stream: string, route: Route): (() => Bucket) => {
      const end = { scheduler, machine: this.clock, process, random: random.stream(stream), route };
      return () => new SimulatedBucket({ ...end, store: of });
    };
    const open = bucketOf(store, "bucket", this.route);
    const { bootstrapFrom } = this.#deps;
    const fs = new SimulatedFileSystem(this.disk, process, random.stream("files"), profile.files);
    fs.beforeSynchronousCall = () => this.#master?.run.maybeHurry();
    const simulated = new SimulatedMember({
      name: this.name,
      member: this.memberName,
      nonce,
      bootId: `boot-${this.#boots}`,
      isLocked: (path) =>
        this.#master !== undefined &&
        (!path.includes("shards") || this.#master.run.holdsLock(this.disk.stat(path)?.inode)),
      profile,
      layout: this.layout,
      clock: processClock(this.clock, process, hasSuspensions(profile), bug.uptimeMs),
      random: random.stream("member"),
      fs,
      uid: this.uid,
      leases: new SimulatedLeases(leases, api),
      holderCheck: {
        ownMasterEnded: async () => this.master === undefined,
        hasEnded: (holder, signal) =>
          callOver(api, {
            what: "asking for a pod",
            codes: "Kube",
            signal,
            effect: async () => hasEnded(holder),
          }),
      },
      openBucket: () => (this.foreign ? withForeignIdentity(open()) : open()),
      master,
      peers: profile.successor && this.peer.open(process, random.stream("peers")),
      tailChecker: this.#deps.tailChecker,
      logger,
      bug: profile.brokenMember && this.name === "m1" ? failingToOpen(bug) : bug,
      bootstrapFrom: bootstrapFrom && {
        source: bootstrapFrom.source,
        openBucket: bucketOf(bootstrapFrom.store, "source", bootstrapFrom.route),
      },
      onCloned: () => {
        if (process.alive) bootstrapFrom?.onCloned(this);
      },
      onIdle: ({ slot, chain }) => {
        if (!process.alive || !random.chance(0.3) || (this.wasDamaged && profile.cell)) return;
        // Otherwise the store has lost the entry, and the log continued without it.
        if (slot < 0 || logChecker.slot(slot)?.chain === chain) this.#check(slot, "Followed");
      },
      onDamage: ({ path, fault }) => {
        // The end of a master in the middle of a removal can't be told from damage.
        const isOver = this.#master === undefined || this.member?.status.role.role === "Syncing";
        if ((path.startsWith("shards:") && isOver) || this.wasDamaged) return;
        if (
          !profile.master.workload.losesTailOnReopen &&
          fault !== MAY_BE_FLUSHED &&
          process.alive
        ) {
          report(new Violation("NoFalseAlarm", `${this.name} reports that ${path} ${fault}`));
        }
      },
      onViolation: (name, what) => report(new Violation(name, `${this.name} ${what}`)),
      onPrepared: (slot, ahead) => {
        if (logChecker.slot(slot) === undefined) {
          report(
            new Violation(
              "PrimaryStartsFromLog",
              `${this.name} becomes primary at slot ${slot}, which is not in the log`,
            ),
          );
        }
        this.#ownTail = ahead;
        this.#check(slot, ahead ? "Ahead" : "Exact");
      },
    });
    sidecar.simulated = simulated;
    const end = await simulated.made.run(stop.signal);
    this.#exited(sidecar, JSON.stringify(end));
  }

  #exited(sidecar: Sidecar, how: string): void {
    this.#deps.trace.line(this.name, `the sidecar exits: ${how}`);
    if (this.#sidecar !== sidecar) return;
    this.#sidecar = undefined;
    sidecar.process.crash();
    sidecar.master.sidecarDied();
    this.#deps.onExit(this);
  }

  /** Number of rows that a master would find on this disk. */
  recoverableRows(): number {
    const { profile, rowChecker } = this.#deps;
    const parts = {
      disk: this.disk,
      random: this.#random.stream("look"),
      rowChecker,
      who: this.name,
      epoch: 0,
      reopens: true,
    };
    return this.damage.hidden(() => new Workload(profile.master.workload, parts).readRows().length);
  }

  /** Compares the disk with the reference file set of the log. */
  #check(slot: number, how: DiskCheck["how"]): void {
    const { logChecker, report } = this.#deps;
    try {
      const { disk, layout, name } = this;
      const files = logChecker.filesAt(slot);
      this.damage.hidden(() => checkDisk({ disk, layout, who: name, files, slot, how }));
    } catch (error) {
      report(error);
    }
  }

  #spawn(
    sidecar: SimulatedProcess,
    epoch: number,
    onExit: ConstructorParameters<typeof MasterProcess>[1]["onExit"],
  ): MasterProcess {
    const { scheduler, logChecker, trace, profile, quiet, barriersAlways } = this.#deps;
    // Such a master may do anything, as long as none of it is acknowledged or reaches the log.
    const hasLess = losesRowsAtOpen(this);
    const rowChecker = hasLess ? new RowChecker() : this.#deps.rowChecker;
    const report = hasLess ? () => undefined : this.#deps.report;
    if (hasLess) rowChecker.opened = rowChecker.writes = () => undefined;
    const process = new SimulatedProcess(scheduler, `${this.name}.master`);
    const reopens = this.#ownTail;
    const random = this.#random.stream(`master ${epoch} ${scheduler.steps}`);
    // A former primary repairs what it knows only after its next start.
    const known = reopens ? [] : (this.#sidecar?.simulated?.damagedSinceClaim ?? []);
    this.damage.opened(this.name, known, report);
    this.#ownTail = true;
    trace.line(this.name, `the master opens epoch ${epoch}${reopens ? " again" : ""}`);
    const workload = new Workload(profile.master.workload, {
      disk: this.disk,
      random: random.stream("workload"),
      rowChecker,
      who: this.name,
      epoch,
      reopens,
    });
    const run: MasterProcess = new MasterProcess(profile.master.process, {
      process,
      random: random.stream("process"),
      workload,
      quiet,
      isDiskBroken: () => this.disk.fault !== undefined,
      barriersAlways,
      barrier: async (row) => {
        const member = this.#sidecar?.process === sidecar ? this.member : undefined;
        if (member === undefined || sidecar.frozen) throw new Error("the sidecar does not answer");
        const { position } = await member.barrier(
          new AbortController().signal,
          BARRIER_CALLERS[profile.durability],
        );
        if (hasLess) {
          this.#deps.report(
            new Violation(
              "LessIsNotAcknowledged",
              `${this.name} has opened with less than the log has, and its barrier succeeds`,
            ),
          );
        }
        this.#deps.onBarrier(epoch, row);
        try {
          logChecker.acknowledged(this.name, position);
        } catch (error) {
          report(error);
        }
      },
      acknowledged: (row) => rowChecker.acknowledges(this.name, epoch, row),
      report,
      onExit: (exit) => {
        trace.line(this.name, `the master of epoch ${epoch} ended: ${exit.signal ?? exit.code}`);
        if (this.#master?.run === run) this.#master = undefined;
        onExit(exit);
      },
    });
    run.dyingMs = this.dyingMs;
    this.#master = { process, run };
    if (this.#frozen) process.freeze();
    return run;
  }
}
