import { MetaMasterError } from "../../src/base/errors.ts";
import type {
  Master,
  MasterDeadlines,
  MasterExit,
  MasterUsage,
  StopOptions,
} from "../../src/member/master.ts";
import { roundingMs, type MachineClock } from "../environment/sim-clock.ts";
import { never, type SimulatedProcess } from "../environment/sim-process.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import type { Timer } from "../environment/scheduler.ts";
import type { OutageCell } from "../outage/outage-table.ts";
import type { MasterProcess } from "./master-process.ts";

export interface ModelMasterDeps {
  readonly sidecar: SimulatedProcess;
  readonly machine: MachineClock;
  readonly random: SeededRandom;
  /** Belongs to the machine, not to the sidecar. */
  readonly watchdog: SimulatedProcess;
  /** Undefined: a health check that always answers at once. */
  readonly cell: Pick<OutageCell, "health" | "durability"> | undefined;
  readonly whyIneligible: () => Error | undefined;
  readonly spawn: (epoch: number, onExit: (exit: MasterExit) => void) => MasterProcess;
}

/**
 * The master as seen by its sidecar: a child process with a watchdog that pauses it in time without
 * the sidecar's help, and kills it if the sidecar dies.
 */
export class ModelMaster implements Master {
  readonly #deps: ModelMasterDeps;
  #master: MasterProcess | undefined;
  #exit: MasterExit = { code: undefined, signal: undefined };
  #waiting: ((exit: MasterExit) => void)[] = [];
  #timer: Timer | undefined;
  #deadlineMs = -Infinity;
  #startMs = 0;

  constructor(deps: ModelMasterDeps) {
    this.#deps = deps;
  }

  get ineligibleReason(): Error | undefined {
    return this.#deps.whyIneligible();
  }

  get running(): boolean {
    return this.#master !== undefined;
  }

  async start(epoch: number, leaseMs: number): Promise<void> {
    const { sidecar, machine, spawn } = this.#deps;
    if (!sidecar.alive) return never();
    if (this.#master !== undefined) throw new Error("the master runs already");
    this.#startMs = machine.monotonicMs();
    this.#deadlineMs = this.#startMs + leaseMs;
    this.#master = spawn(epoch, (exit) => {
      this.#master = undefined;
      this.#exit = exit;
      this.#timer?.cancel();
      const waiting = this.#waiting;
      this.#waiting = [];
      sidecar.deliver(() => {
        for (const resolve of waiting) resolve(exit);
      });
    });
    this.#arm();
    await this.#after(1);
  }

  extend({ stopMs }: MasterDeadlines): void {
    if (!this.#deps.sidecar.alive || this.#master === undefined) return;
    this.#deadlineMs = stopMs;
    this.#arm();
  }

  async healthy(signal: AbortSignal): Promise<{ readonly ok: boolean; readonly reason: string }> {
    await this.#after(this.#deps.random.float() * 2);
    const master = this.#master;
    if (master === undefined) return { ok: false, reason: "not running" };
    const { health, durability } = this.#deps.cell ?? {};
    if (health === "None") return { ok: true, reason: "runs" };
    // With `OnSync`, the thread that would answer may be the one that waits in a sync.
    const isHeld = (): boolean => durability === "OnSync" && master.barriers > 0;
    const isSilent = (): boolean => master.hung === "deaf" || master.isPaused || isHeld();
    while (isSilent() && !signal.aborted) await this.#after(100);
    return master.healthy
      ? { ok: true, reason: "answers" }
      : { ok: false, reason: "does not answer" };
  }

  usage(): MasterUsage {
    const { machine, cell } = this.#deps;
    const cpuMs = cell === undefined ? 0 : machine.monotonicMs() - this.#startMs;
    return { cpuMs, diskBytes: 0, readBytes: 0 };
  }

  exited(): Promise<MasterExit> {
    if (!this.#deps.sidecar.alive) return never();
    if (this.#master === undefined) return Promise.resolve(this.#exit);
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  async stop(how: StopOptions): Promise<MasterExit> {
    if (!this.#deps.sidecar.alive) return never();
    const master = this.#master;
    if (master === undefined) return this.#exit;
    master.terminate();
    const forced = new Promise<void>((resolve) => {
      if (how.forceStop?.aborted === true) resolve();
      else how.forceStop?.addEventListener("abort", () => resolve(), { once: true });
    });
    const exited = this.exited();
    await Promise.race([exited, this.#after(how.graceMs), forced]);
    if (this.#master === master) await this.kill(how.killWithinMs);
    return this.#exit;
  }

  async kill(withinMs: number): Promise<void> {
    if (!this.#deps.sidecar.alive) return never();
    const master = this.#master;
    if (master === undefined) return;
    master.kill();
    const exited = this.exited();
    await Promise.race([exited, this.#after(withinMs)]);
    if (this.#master === master) {
      throw new MetaMasterError(
        "MasterWillNotDie",
        `the master did not end within ${withinMs} ms of SIGKILL`,
      );
    }
  }

  /** The watchdog notices that its pipe to the sidecar has closed. */
  sidecarDied(): void {
    this.#timer?.cancel();
    const master = this.#master;
    if (master !== undefined) {
      this.#deps.watchdog.after(this.#deps.random.float() * 5, () => master.kill());
    }
  }

  /**
   * Lets the master run until the deadline. Like the `sleep` in master/child-watchdog-script.ts,
   * the timer stands still during a suspension, until the sidecar wakes the watchdog.
   */
  #arm(): void {
    this.#timer?.cancel();
    const { machine, watchdog } = this.#deps;
    if (this.#master?.isPaused === true) {
      watchdog.deliver(() => {
        if (machine.monotonicMs() < this.#deadlineMs) this.#master?.continue();
      });
    }
    if (this.#deadlineMs === Infinity) return;
    const endMs = machine.runningMs() + this.#deadlineMs - machine.monotonicMs();
    const wait = (): void => {
      const leftMs = machine.virtualMs(Math.max(0, endMs - machine.runningMs()));
      this.#timer = watchdog.after(leftMs, () => {
        if (endMs - machine.runningMs() > roundingMs) wait();
        else if (machine.monotonicMs() + roundingMs >= this.#deadlineMs) this.#master?.pause();
      });
    };
    wait();
  }

  #after(ms: number): Promise<void> {
    const { sidecar, machine } = this.#deps;
    return new Promise((resolve) => sidecar.after(machine.virtualMs(ms), resolve));
  }
}
