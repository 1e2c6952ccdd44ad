import { BEGINNINGS } from "../../replica/testing/beginnings.ts";
import { KnownDamage } from "../../replica/disk/known-damage.ts";
import { findPosition, readLastEntry } from "../../log/log-positions.ts";
import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/logger.ts";
import type { WriterId } from "../../log/format/entry.ts";
import { MachineClock, SimulatedClock } from "../../../sim/environment/sim-clock.ts";
import { SimulatedProcess } from "../../../sim/environment/sim-process.ts";
import { SeededRandom } from "../../../sim/environment/seeded-random.ts";
import { Scheduler } from "../../../sim/environment/scheduler.ts";
import { Disk } from "../../../sim/environment/disk.ts";
import { SimulatedFileSystem } from "../../../sim/environment/sim-file-system.ts";
import { noPeerFaults, PeerFabric, PeerHost } from "../../../sim/environment/sim-peer-network.ts";
import { LocalFolders } from "../../replica/disk/files/local-folders.ts";
import { NamingFile } from "../successor/naming-file.ts";
import { FileTail } from "../tail/file-tail.ts";
import type { MemberEnd } from "../member-end.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import type { FailoverRecord } from "../status/failover-record.ts";
import type { Halt } from "../rules/halt-reasons.ts";
import { LogElection } from "../election/log-election.ts";
import { Member } from "../member.ts";
import type { Tail } from "../tail/tail.ts";
import { isKind } from "../../base/errors.ts";
import { Problems } from "../../base/problems.ts";
import { problemText } from "../../base/testing/test-problems.ts";
import type { PrimaryTask } from "../primary-task.ts";
import type { MemberRecords } from "../records.ts";
import type { MemberConfig } from "../member-config.ts";
import { defaultMemberConfig } from "./default-config.ts";
import {
  memoryClaim,
  MemoryLog,
  memoryReader,
  memoryRecoveryWriter,
  memoryRollCall,
} from "./memory-log.ts";
import { FakeMaster } from "./fake-master.ts";
import { ModelDisk, ModelFollower, modelReconcile, ModelShipper, rowsOf } from "./model-replica.ts";

const FOLDERS = new LocalFolders("/data");
/** A tail of the real size would only make the tests slower. */
const TAIL_BYTES = 16_384;
const INSTANT_DISK = { slowShare: 0, slowMsMax: 0, watchDelayMsMax: 0, watchLostShare: 0 };

class MemoryRecords implements MemberRecords {
  halt: Halt | undefined;
  failovers: readonly FailoverRecord[] = [];
  readonly nonces: string[] = [];

  async readHalt(): Promise<Halt | undefined> {
    return this.halt;
  }

  async writeHalt(halt: Halt): Promise<void> {
    this.halt = halt;
  }

  async clearHalt(): Promise<void> {
    this.halt = undefined;
  }

  async beginRun(nonce: string): Promise<readonly string[]> {
    const earlier = [...this.nonces];
    this.nonces.unshift(nonce);
    return earlier;
  }

  async readFailovers(): Promise<readonly FailoverRecord[]> {
    return this.failovers;
  }

  async writeFailovers(records: readonly FailoverRecord[]): Promise<void> {
    this.failovers = records;
  }
}

/**
 * One machine. Its disk, tail and records survive the process: call `start` again after an end or a
 * crash.
 */
export class Machine {
  readonly name: string;
  readonly disk = new ModelDisk();
  readonly records = new MemoryRecords();
  readonly lines: string[] = [];
  readonly peer: PeerHost;
  readonly #tailDisk = new Disk(1n, () => 0);
  readonly #world: World;
  readonly machineClock: MachineClock;
  process!: SimulatedProcess;
  clock!: Clock;
  master!: FakeMaster;
  member!: Member;
  shipper: ModelShipper | undefined;
  follower: ModelFollower | undefined;
  stop!: AbortController;
  end: MemberEnd | undefined;
  failure: unknown;
  self!: WriterId;
  runs = 0;
  connectError: Error | undefined;
  tasks: readonly PrimaryTask[] = [];
  probeDisk: MemberDeps["probeDisk"] = async () => ({ freeBytes: 1e9, sizeBytes: 1e9 });

  constructor(world: World, name: string) {
    this.#world = world;
    this.name = name;
    this.peer = new PeerHost(name, world.fabric);
    this.#tailDisk.makeDirectory(FOLDERS.root);
    this.machineClock = new MachineClock(world.scheduler, {
      bootMs: 1000 * (name.charCodeAt(0) % 7),
      drift: 0,
      wallOffsetMs: 0,
    });
  }

  start(
    config: Partial<MemberConfig> = {},
    override: Partial<MemberDeps & Replication> = {},
  ): this {
    const { scheduler, log, random } = this.#world;
    this.runs += 1;
    this.self = { member: this.name, nonce: `${this.name}#${this.runs}` };
    this.process = new SimulatedProcess(scheduler, this.self.nonce);
    this.clock = new SimulatedClock(this.machineClock, this.process);
    this.end = undefined;
    this.stop = new AbortController();
    this.master = new FakeMaster(this.clock);
    this.shipper = undefined;
    const reader = memoryReader(log, this.name, this.clock);
    const usual = defaultMemberConfig({ ...this.self }, this.#world.leaseMs);
    const full: MemberConfig = {
      ...usual,
      successor: {
        ...usual.successor,
        pieces: { ...usual.successor.pieces, bodyBytesMax: TAIL_BYTES },
      },
      ...config,
      get restoreInPlace() {
        return config.restoreInPlace ?? usual.restoreInPlace;
      },
    };
    const logger = this.#logger();
    const peers = this.peer.open(this.process, random.stream(`${this.self.nonce}/peers`));
    const hasPeers = full.successor.detectionMs > 0 && !("peers" in override && !override.peers);
    // The election is through the log, whatever the test's settings say.
    const settings = {
      ...full.settings,
      election: "Log" as const,
      ...(hasPeers && { peer: peers.endpoint }),
    };
    const ofDisk = random.stream(`${this.self.nonce}/tail`);
    const fs = new SimulatedFileSystem(this.#tailDisk, this.process, ofDisk, INSTANT_DISK);
    const tail = new FileTail(FOLDERS, TAIL_BYTES, {
      fs,
      clock: this.clock,
      random: ofDisk,
      logger,
    });
    const makeElection = (): LogElection =>
      new LogElection(
        { member: this.name, leaseMs: this.#world.leaseMs },
        { clock: this.clock, random: random.stream(`${this.self.nonce}/election`), logger },
      );
    const deps: MemberDeps & Replication = {
      beginning: BEGINNINGS.New,
      connect: async () => {
        if (this.connectError !== undefined) throw this.connectError;
        return deps;
      },
      isRetryable: (error) => isKind(error, "transient"),
      clock: this.clock,
      random: random.stream(this.self.nonce),
      logger,
      problems: new Problems({ clock: this.clock, logger }),
      records: this.records,
      probeDisk: () => this.probeDisk(),
      reader,
      claim: memoryClaim(log, this.self, this.clock, settings),
      recoveryWriter: memoryRecoveryWriter(log, this.self, this.clock),
      tail,
      naming: new NamingFile(fs, FOLDERS.root, "boot"),
      quarantineTail: (claimAfter) => tail.quarantine(claimAfter),
      peers,
      onAnswer: () => undefined,
      conformance: { within: async () => true },
      standbyAnswers: memoryRollCall(log, this.name, this.clock),
      election: makeElection(),
      makeElection,
      master: this.master,
      reconcile: (signal) => modelReconcile(this.disk, reader, signal),
      findEnd: (end, signal) => findPosition(reader, end, signal),
      readLastEntry: (signal) => readLastEntry(reader, { list: async () => [] }, signal),
      checkStore: async () => undefined,
      checkNotDeleted: async () => undefined,
      makeFollower: () => (this.follower = new ModelFollower(this.disk, reader)),
      prepareAhead: async (fileSet, position, epoch) => {
        this.disk.ownEpoch = epoch;
        return { ...fileSet, position, epoch };
      },
      discardUndo: async () => undefined,
      prepareUndo: () => Promise.reject(new Error("This model has no undo.")),
      findExcludeError: async () => undefined,
      checkBeforeRestart: async () => undefined,
      suspectDamage: (reason) => void this.disk.suspicions.push(reason),
      damage: new KnownDamage(logger),
      makeShipper: (input) => {
        this.shipper = new ModelShipper(this.disk, input.fileSet.files.size, input, this.clock);
        return { shipper: this.shipper, tasks: this.tasks };
      },
      ...override,
    };
    this.member = new Member(full, deps);
    void this.#run(this.member);
    return this;
  }

  async #run(member: Member): Promise<void> {
    try {
      this.end = await member.run(this.stop.signal);
    } catch (error) {
      this.failure = error;
    }
  }

  get role(): string {
    return this.member.roles.state.role;
  }

  /** One line for each problem; undefined if there is none. */
  get problems(): string | undefined {
    return problemText(this.member);
  }

  get roles(): string[] {
    return this.member.roles.history.map(({ role }) => role);
  }

  /** Kills the process and its master, as the watchdog would. */
  crash(): void {
    if (this.runs === 0) return;
    this.process.crash();
    this.master.crash({ code: undefined, signal: "SIGKILL" });
  }

  write(row: string, bytes = row.length): void {
    if (!this.master.running) throw new Error(`${this.name}'s master does not run`);
    this.disk.rows.push(row);
    this.disk.wal = { wallMs: this.clock.wallMs(), bytes: this.disk.wal.bytes + bytes };
  }

  #logger(): Logger {
    const at = (level: string) => (fields: object, message: string) => {
      this.lines.push(`${level} ${message}`);
      if (process.env["MEMBER_LOG"] !== undefined) {
        process.stdout.write(
          `${this.#world.scheduler.nowMs.toFixed(0)} ${this.name} ${level} ${message} ${JSON.stringify(fields)}\n`,
        );
      }
    };
    return { debug: at("debug"), info: at("info"), warn: at("warn"), error: at("error") };
  }
}

/** Machines with one log, in virtual time. */
export class World {
  readonly scheduler = new Scheduler();
  readonly random = new SeededRandom(1, "member-test");
  readonly fabric = new PeerFabric(this.scheduler, noPeerFaults);
  readonly log: MemoryLog;
  readonly machines = new Map<string, Machine>();
  readonly leaseMs: number;

  constructor(leaseMs = 3000) {
    this.leaseMs = leaseMs;
    const clock = new SimulatedClock(
      new MachineClock(this.scheduler, { bootMs: 0, drift: 0, wallOffsetMs: 0 }),
      new SimulatedProcess(this.scheduler, "world"),
    );
    this.log = new MemoryLog(clock);
  }

  machine(name: string): Machine {
    const machine = this.machines.get(name) ?? new Machine(this, name);
    this.machines.set(name, machine);
    return machine;
  }

  /** Starts one member as primary, and then another one as its standby. */
  async startPair(
    primary: Machine,
    standby: Machine,
    config: Partial<MemberConfig> = {},
  ): Promise<void> {
    primary.start(config);
    await this.until(() => primary.role === "Primary");
    standby.start();
    await this.until(() => standby.role === "Standby");
    await this.pass(500);
  }

  /** The standby that the last entry names as the successor. */
  get successor(): Machine | undefined {
    return this.machines.get(this.log.last?.header.successor?.member ?? "");
  }

  get primaries(): Machine[] {
    return [...this.machines.values()].filter(
      ({ runs, member, process }) =>
        runs > 0 && process.alive && member.roles.state.role === "Primary",
    );
  }

  get rows(): string[] {
    return rowsOf(this.log.entries);
  }

  /** Throws if the condition is still false after `limitMs` of virtual time. */
  async until(condition: () => boolean, limitMs = 60_000): Promise<void> {
    const end = await this.scheduler.run(condition, {
      untilMs: this.scheduler.nowMs + limitMs,
      steps: 500_000,
    });
    if (end !== "done") {
      const roles = [...this.machines.values()].map(
        ({ name, member }) => `${name}: ${member.roles.state.role} (${member.roles.state.reason})`,
      );
      throw new Error(
        `it did not come to that (${end}) by ${this.scheduler.nowMs} ms: ${roles.join(", ")}`,
      );
    }
  }

  async pass(ms: number): Promise<void> {
    await this.scheduler.run(() => false, { untilMs: this.scheduler.nowMs + ms, steps: 500_000 });
  }

  /** Runs virtual time until `work` settles. */
  async settle<T>(work: Promise<T>, limitMs = 60_000): Promise<T> {
    let settled = false;
    const done = work.finally(() => {
      settled = true;
    });
    done.catch(() => undefined);
    await this.until(() => settled, limitMs);
    return await done;
  }

  /** Ends everything that still runs, so that no promise outlives the test. */
  close(): void {
    for (const machine of this.machines.values()) machine.crash();
  }
}

const refuse = (): Promise<never> => Promise.reject(new Error("This model has no tail."));
export const noTail: Tail = {
  id: refuse,
  prepare: refuse,
  capacityBytes: 0,
  append: refuse,
  trim: () => {},
  read: refuse,
};
