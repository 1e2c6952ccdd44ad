import { MachineClock, SimulatedClock } from "../../../../sim/environment/sim-clock.ts";
import { SimulatedProcess } from "../../../../sim/environment/sim-process.ts";
import { SeededRandom } from "../../../../sim/environment/seeded-random.ts";
import { Scheduler } from "../../../../sim/environment/scheduler.ts";
import type { Clock } from "../../../base/clock.ts";
import type { Position, WriterId } from "../../../log/format/entry.ts";
import type { LogWriter } from "../../../log/log-types.ts";
import type { Grant } from "../deadlines.ts";
import type { Election, LeadershipEnd } from "../election.ts";
import { EpochWriter } from "../../term/epoch-writer.ts";
import type { Contender, ElectionWorld } from "./election-contract.ts";
import { sleepOrNotified } from "../../../base/concurrency/notify.ts";
import { MemoryLog, MemoryWriter, memoryClaim, memoryReader } from "../../testing/memory-log.ts";

/** What one run of a contender uses. */
interface ContenderLife {
  readonly name: string;
  readonly clock: Clock;
  readonly log: MemoryLog;
  /** This clock's time when the world's was 0. */
  readonly bootMs: number;
  readonly until: (condition: () => boolean) => Promise<void>;
  /** How long a release reserves the next claim. */
  readonly reservedMs: number;
}

/** Uses its election like a member, but has no files and no master. */
export class LogContender {
  readonly name: string;
  readonly election: Election;
  readonly #life: ContenderLife;
  readonly #stop = new AbortController();
  #epochWriter: EpochWriter | undefined;
  #writer: LogWriter | undefined;
  #isInTerm = false;
  provenUntilMs: number | undefined;
  deadMs: number | undefined;
  ended: LeadershipEnd | undefined;
  wins = 0;
  mayRenew = true;
  hasTails = false;
  #grant: Grant | undefined;
  /** Resolves when the contender no longer stands. */
  gone: Promise<void> | undefined;

  constructor(life: ContenderLife, election: Election) {
    this.name = life.name;
    this.#life = life;
    this.election = election;
  }

  get leads(): boolean {
    const nowMs = this.#life.clock.monotonicMs() - this.#life.bootMs;
    return this.#isInTerm && nowMs < (this.provenUntilMs ?? Infinity);
  }

  stand(): void {
    this.gone = this.#run().catch((error: unknown) => {
      if (!this.#stop.signal.aborted) throw error;
    });
  }

  async release(to: string): Promise<void> {
    void this.#epochWriter
      ?.release(to, this.#life.reservedMs, this.#stop.signal)
      .then(() => this.election.giveUpLease());
    await this.#life.until(
      () => this.#life.log.last?.header.kind === "release" && this.#epochWriter?.released === true,
    );
    await this.#life.until(() => this.#released);
    this.#stop.abort(new Error("released"));
  }

  stop(): void {
    this.#stop.abort(new Error("stop"));
  }

  /** Simulates an entry that was sent `agoMs` ago and is durable now. */
  appended(agoMs: number): void {
    if (!(this.#writer instanceof MemoryWriter)) throw new Error("it doesn't lead");
    const sentMs = this.#life.clock.monotonicMs() - agoMs;
    this.#writer.lastSentMs = sentMs;
    this.election.updateDeadlines();
  }

  /** Simulates a successor's answer to a ping of this moment. Undefined: it was dropped. */
  granted(detectionMs: number | undefined): void {
    const sentMs = this.#life.clock.monotonicMs();
    this.#grant = detectionMs === undefined ? undefined : { sentMs, detectionMs };
    this.election.updateDeadlines();
  }

  /** Our own release entry is the last one and was acknowledged. */
  get #released(): boolean {
    const last = this.#life.log.last?.position.slot;
    return last !== undefined && this.#writer?.position.slot === last;
  }

  /** Like a member as a standby. */
  async #run(): Promise<void> {
    const { log, clock } = this.#life;
    const self: WriterId = { member: this.name, nonce: this.name };
    const reader = memoryReader(log, this.name, clock);
    const { signal } = this.#stop;
    let end: Position = { slot: -1, chain: "" };
    let epoch = 0;
    const { election } = this;
    for (let begun = false; ;) {
      const since = election.changed.count;
      const sentMs = clock.monotonicMs();
      const entry = await reader.next(end, signal);
      if (entry !== undefined) {
        end = entry.position;
        epoch = entry.header.epoch;
        if (begun) election.recordEntry(entry, clock.monotonicMs());
        continue;
      }
      const last = log.entries[end.slot];
      if (begun) {
        election.recordEmptyPoll(sentMs);
      } else {
        election.startStandby({ slot: end.slot, last, ownEpoch: false, atMs: clock.monotonicMs() });
      }
      begun = true;
      election.wantToLead(clock.monotonicMs());
      if (election.candidacy(clock.monotonicMs()) !== undefined) {
        const claimed = await memoryClaim(log, self, clock)(end, epoch + 1, signal);
        if (claimed.outcome === "won") {
          await this.#lead(claimed.writer);
          return;
        }
        continue;
      }
      await sleepOrNotified(
        clock,
        election.pollDelayMs(clock.monotonicMs()),
        { notify: election.changed, since },
        signal,
      );
    }
  }

  async #lead(writer: LogWriter): Promise<void> {
    this.wins += 1;
    this.#isInTerm = true;
    this.#writer = writer;
    this.#epochWriter = new EpochWriter(writer, () => this.election.updateDeadlines());
    this.ended = await this.election.lead(
      {
        writer: this.#epochWriter,
        mayRenew: () => this.mayRenew,
        grant: () => this.#grant,
        hasTails: () => this.hasTails,
        onDeadlines: ({ stopMs, deadMs }) => {
          this.provenUntilMs = stopMs - this.#life.bootMs;
          this.deadMs = deadMs - this.#life.bootMs;
        },
      },
      this.#stop.signal,
    );
    this.#isInTerm = false;
  }
}

export class SimulatedContender extends LogContender implements Contender {
  readonly #world: SimulatedElections;
  readonly machine: MachineClock;
  readonly process: SimulatedProcess;

  constructor(world: SimulatedElections, name: string, place: Place, election: Election) {
    super(
      {
        name,
        clock: place.clock,
        log: world.log,
        bootMs: place.bootMs,
        until: (c) => world.until(c),
        reservedMs: 2000,
      },
      election,
    );
    this.#world = world;
    this.machine = place.machine;
    this.process = place.process;
  }

  freeze(): void {
    this.process.freeze();
  }

  thaw(): void {
    this.process.thaw();
  }

  cutOff(cut: boolean): void {
    this.#world.cutOff(this.name, cut);
  }

  stepWall(ms: number): void {
    this.machine.stepWall(ms);
  }

  crash(): void {
    this.process.crash();
  }
}

export interface Place {
  readonly machine: MachineClock;
  readonly process: SimulatedProcess;
  readonly clock: Clock;
  readonly bootMs: number;
}

/** Contenders on simulated machines with one log in memory. */
export abstract class SimulatedElections implements ElectionWorld {
  readonly leaseMs = 3000;
  readonly manyLeases = 20;
  readonly scheduler = new Scheduler();
  readonly random = new SeededRandom(7, "election");
  readonly log: MemoryLog;
  readonly #contenders: SimulatedContender[] = [];

  constructor() {
    const machine = new MachineClock(this.scheduler, { bootMs: 0, drift: 0, wallOffsetMs: 0 });
    this.log = new MemoryLog(
      new SimulatedClock(machine, new SimulatedProcess(this.scheduler, "log")),
    );
  }

  get nowMs(): number {
    return this.scheduler.nowMs;
  }

  abstract contender(name: string): SimulatedContender;

  cutOff(name: string, cut: boolean): void {
    if (cut) this.log.cutOff.add(name);
    else this.log.cutOff.delete(name);
  }

  async until(condition: () => boolean, limitMs = 60_000): Promise<void> {
    const end = await this.scheduler.run(condition, {
      untilMs: this.nowMs + limitMs,
      steps: 200_000,
    });
    if (end !== "done") throw new Error(`it did not come to that by ${this.nowMs} ms (${end})`);
  }

  async pass(ms: number): Promise<void> {
    await this.scheduler.run(() => false, { untilMs: this.nowMs + ms, steps: 200_000 });
  }

  close(): void {
    for (const contender of this.#contenders) contender.crash();
  }

  protected place(name: string): Place {
    const bootMs = name.charCodeAt(0) * 1000;
    const machine = new MachineClock(this.scheduler, { bootMs, drift: 0, wallOffsetMs: 0 });
    const process = new SimulatedProcess(this.scheduler, name);
    return { machine, process, clock: new SimulatedClock(machine, process), bootMs };
  }

  protected keep(contender: SimulatedContender): SimulatedContender {
    this.#contenders.push(contender);
    return contender;
  }
}
