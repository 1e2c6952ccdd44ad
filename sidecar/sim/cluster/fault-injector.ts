import type { Machine } from "./machine.ts";
import { noFaultWeights, type Fault, type FaultWeights } from "./fault-kinds.ts";
import type { LogChecker } from "../checks/log-checker.ts";
import type { TailChecker } from "../checks/tail-checker.ts";
import type { Profile, SuccessorFault } from "../profile.ts";
import { SuccessorFaults } from "../successor/successor-faults.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import type { Scheduler } from "../environment/scheduler.ts";

export interface FaultInjectorDeps {
  readonly scheduler: Scheduler;
  readonly random: SeededRandom;
  readonly profile: Profile;
  readonly machines: Machine[];
  readonly logChecker: LogChecker;
  readonly tailChecker: TailChecker;
  readonly addMachine: () => void;
  /** Whether the cluster survives the loss of this machine's disk. */
  readonly canLoseDisk: (machine: Machine) => boolean;
  readonly log: (what: string) => void;
}

const membersMax = 6;

/** Injects random faults until it is stopped, then undoes those that still last. */
export class FaultInjector {
  readonly #deps: FaultInjectorDeps;
  readonly #weights: FaultWeights;
  readonly counts = new Map<Fault | SuccessorFault, number>();
  readonly ofSuccessor: SuccessorFaults | undefined;
  #over = false;

  constructor(deps: FaultInjectorDeps) {
    this.#deps = deps;
    const { random } = deps;
    const { faults } = deps.profile;
    const some = (weight: number): number => (random.chance(0.6) ? weight : 0);
    this.#weights = {
      crash: some(3) + 0.1,
      crashSidecar: some(2),
      crashBetween: some(3),
      killMaster: some(3),
      power: some(3),
      freeze: some(2),
      freezeSidecar: some(2),
      wipe: some(1),
      hang: some(1),
      unkillable: some(0.5),
      stop: some(2),
      switchover: some(2),
      checkpoint: some(2),
      partition: some(2),
      outage: some(1),
      clock: some(1),
      diskFull: some(1),
      scaleOut: some(0.5),
      flipByte: deps.profile.damage ? 4 : 0,
    };
    if (faults !== undefined) this.#weights = { ...noFaultWeights, ...faults };
    const { successor } = deps.profile;
    this.ofSuccessor =
      successor &&
      new SuccessorFaults({
        ...deps,
        random: random.stream("successor"),
        detectionMs: successor.detectionMs,
        later: (msMax, action) => this.#later(msMax, action),
        restart: (machine) => this.restart(machine),
      });
  }

  start(): void {
    const { profile, random } = this.#deps;
    this.#repeat(profile.faultEveryMs, () => this.#inject(random.weighted(this.#weights)));
    const { ofSuccessor } = this;
    if (ofSuccessor === undefined || profile.scenario === "Suspension") return;
    const weights = ofSuccessor.drawWeights();
    this.#repeat(
      profile.scenario === "Successor" ? profile.leaseMs : 2 * profile.faultEveryMs,
      () => {
        const fault = random.weighted(weights);
        this.counts.set(fault, (this.counts.get(fault) ?? 0) + 1);
        ofSuccessor.inject(fault);
      },
    );
  }

  #repeat(everyMs: number, inject: () => void): void {
    const { scheduler, random } = this.#deps;
    scheduler.after(-Math.log(1 - random.float()) * everyMs, () => {
      if (this.#over) return;
      inject();
      this.#repeat(everyMs, inject);
    });
  }

  /** Stops injecting. The faults that are in effect last until `end`. */
  stop(): void {
    this.#over = true;
  }

  /** Stops injecting, undoes every fault and starts machines that are down. */
  end(): void {
    this.#over = true;
    for (const machine of this.#deps.machines) {
      machine.route.state = "open";
      machine.apiRoute.state = "open";
      machine.peer.partition("none");
      machine.disk.capacityBytes = Infinity;
      machine.dyingMs = 0;
      machine.thaw();
      const { master } = machine;
      if (master !== undefined) master.hung = "no";
      machine.start();
    }
  }

  /** Crashes the sidecar at its `operations`-th operation. */
  crashAt(machine: Machine, operations: number): void {
    machine.crashSidecarAt(operations, () => this.restart(machine));
  }

  /**
   * Resumes members that halted because their master did not die, once it is dead, as an operator
   * would.
   */
  resumeHalted(): void {
    for (const { member, master } of this.#deps.machines) {
      if (member?.status.halt?.reason === "MasterWillNotDie" && master === undefined) {
        member.resume("MasterWillNotDie");
      }
    }
  }

  /** Restarts a machine after a while, as an init system would. */
  restart(machine: Machine): void {
    const { scheduler, random, profile } = this.#deps;
    const delayMs = random.chance(0.5)
      ? 60 + random.float() * 100
      : random.float() * profile.pauseMsMax + 60;
    scheduler.after(this.#over ? 100 : delayMs, () => machine.start());
  }

  #inject(fault: Fault): void {
    const { random, machines, log } = this.#deps;
    const primary = machines.find(({ member }) => member?.roles.state.role === "Primary");
    // Half of the faults hit the primary.
    const machine = primary !== undefined && random.chance(0.5) ? primary : random.pick(machines);
    this.counts.set(fault, (this.counts.get(fault) ?? 0) + 1);
    log(`fault ${fault} at ${machine.name}`);
    this.#injectAt(fault, machine);
  }

  #injectAt(fault: Fault, machine: Machine): void {
    const { random, machines, profile, addMachine } = this.#deps;
    switch (fault) {
      case "crash":
        machine.crash();
        return this.restart(machine);
      case "crashSidecar":
        machine.crashSidecar();
        return this.restart(machine);
      case "crashBetween":
        return machine.crashSidecarAt(random.between(0, 400), () => this.restart(machine));
      case "killMaster":
        return machine.killMaster();
      case "power":
        machine.powerFailure();
        return this.restart(machine);
      case "wipe":
        if (!this.#deps.canLoseDisk(machine)) return undefined;
        machine.wipe();
        return this.restart(machine);
      case "freeze":
        machine.freeze();
        return this.#later(profile.pauseMsMax, () => machine.thaw());
      case "freezeSidecar":
        machine.freezeSidecar();
        return this.#later(profile.pauseMsMax, () => machine.thaw());
      case "hang": {
        const { master } = machine;
        if (master === undefined) return undefined;
        master.hung = random.pick(["silent", "writes"]);
        return this.#later(profile.leaseMs * 4, () => (master.hung = "no"));
      }
      case "unkillable":
        machine.dyingMs = random.float() * 4 * profile.leaseMs;
        if (machine.master !== undefined) machine.master.dyingMs = machine.dyingMs;
        return this.#later(profile.leaseMs * 6, () => (machine.dyingMs = 0));
      case "stop":
        return machine.stopGracefully();
      case "switchover":
        return this.#switchover(machine);
      case "checkpoint":
        machine.member?.checkpoint("OnDemand", new AbortController().signal).catch(() => undefined);
        return undefined;
      case "partition":
        return this.#partition(
          [machine],
          random.pick(["cut", "mute", "refused"]),
          profile.pauseMsMax,
        );
      case "outage":
        return this.#partition(machines, "refused", profile.leaseMs * 2);
      case "clock":
        return machine.clock.stepWall(random.pick([-3_600_000, 3_600_000, -5, 90_000]));
      case "diskFull":
        machine.disk.capacityBytes = machine.disk.usedBytes + random.between(0, 3000);
        return this.#later(profile.leaseMs * 3, () => (machine.disk.capacityBytes = Infinity));
      case "flipByte":
        return machine.flipByte();
      case "scaleOut":
        if (machines.length < membersMax) addMachine();
        return undefined;
    }
  }

  /** Partitions machines from the bucket, the Kubernetes API, or both. */
  #partition(machines: readonly Machine[], state: Machine["route"]["state"], msMax: number): void {
    const { profile, random } = this.#deps;
    const from = profile.election === "Log" ? "bucket" : random.pick(["bucket", "api", "both"]);
    const routes = machines.flatMap(({ route, apiRoute }) =>
      from === "bucket" ? [route] : from === "api" ? [apiRoute] : [route, apiRoute],
    );
    for (const route of routes) route.state = state;
    this.#later(msMax, () => {
      for (const route of routes) route.state = "open";
    });
  }

  #switchover(machine: Machine): void {
    const { random, machines } = this.#deps;
    const to = random.chance(0.5) ? random.pick(machines).name : undefined;
    machine.member?.switchover({ to }, new AbortController().signal).catch(() => undefined);
  }

  #later(msMax: number, action: () => void): void {
    const { scheduler, random } = this.#deps;
    scheduler.after(random.float() * msMax, () => {
      if (!this.#over) action();
    });
  }
}
