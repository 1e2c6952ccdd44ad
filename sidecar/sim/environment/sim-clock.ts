import { BootTimeClock } from "../../src/base/system/boot-time-clock.ts";
import type { Clock, Timer } from "../../src/base/clock.ts";
import { TimerClock } from "../../src/base/system/timer-clock.ts";
import { never, type SimulatedProcess } from "./sim-process.ts";
import type { SeededRandom } from "./seeded-random.ts";
import type { Scheduler } from "./scheduler.ts";

export interface MachineClockConfig {
  /** Monotonic time at virtual time 0, in milliseconds. */
  readonly bootMs: number;
  /** Relative drift against virtual time, e.g. 0.0005. */
  readonly drift: number;
  readonly wallOffsetMs: number;
}

/** Smaller differences are rounding errors. */
export const roundingMs = 0.001;

/** The time of day at virtual time 0. */
export const epochMs = Date.UTC(2026, 0, 1);

/** The clock of one machine. Its monotonic clock drifts, its wall clock can be stepped. */
export class MachineClock {
  readonly #scheduler: Scheduler;
  readonly #config: MachineClockConfig;
  #wallStepMs = 0;
  #suspendedMs = 0;
  #hiddenMs = 0;
  #suspendedFromMs: number | undefined;

  constructor(scheduler: Scheduler, config: MachineClockConfig) {
    this.#scheduler = scheduler;
    this.#config = config;
  }

  monotonicMs(): number {
    return this.#config.bootMs + this.#scheduler.nowMs * (1 + this.#config.drift) - this.#hiddenMs;
  }

  /** Stands still between `suspend` and `wake`, like Linux's monotonic clock. */
  runningMs(): number {
    return (this.#suspendedFromMs ?? this.monotonicMs()) - this.#suspendedMs;
  }

  suspend(): void {
    this.#suspendedFromMs ??= this.monotonicMs();
  }

  /** Takes the suspension so far out of the uptime too, so that no process can notice it. */
  hideSuspension(): void {
    this.#hiddenMs += this.monotonicMs() - (this.#suspendedFromMs ?? this.monotonicMs());
  }

  wake(): void {
    if (this.#suspendedFromMs === undefined) return;
    this.#suspendedMs += this.monotonicMs() - this.#suspendedFromMs;
    this.#suspendedFromMs = undefined;
  }

  wallMs(): number {
    return Math.floor(
      epochMs + this.#scheduler.nowMs + this.#config.wallOffsetMs + this.#wallStepMs,
    );
  }

  stepWall(byMs: number): void {
    this.#wallStepMs += byMs;
  }

  /** Converts milliseconds of this machine to virtual ones. */
  virtualMs(machineMs: number): number {
    return machineMs / (1 + this.#config.drift);
  }
}

/** The clock as seen by one process. */
export class SimulatedClock extends TimerClock {
  readonly #machine: MachineClock;
  readonly #process: SimulatedProcess;

  constructor(machine: MachineClock, process: SimulatedProcess) {
    super();
    this.#machine = machine;
    this.#process = process;
  }

  monotonicMs(): number {
    return this.#machine.monotonicMs();
  }

  wallMs(): number {
    return this.#machine.wallMs();
  }

  after(ms: number, action: () => void): Timer {
    // A frozen process gets the call later, and may cancel the timer first.
    let isCancelled = false;
    const timer = this.#process.after(this.#machine.virtualMs(ms), () => {
      if (!isCancelled) action();
    });
    return {
      cancel: () => {
        isCancelled = true;
        timer.cancel();
      },
    };
  }

  override sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return this.#process.alive ? super.sleep(ms, signal) : never();
  }
}

/**
 * The clock that Linux offers to a process: its time and its timers stand still during a
 * suspension.
 */
class RunningClock extends SimulatedClock {
  readonly #machine: MachineClock;
  /** Starts with the machine's time, which the model master uses. */
  readonly #startMs: number;

  constructor(machine: MachineClock, process: SimulatedProcess) {
    super(machine, process);
    this.#machine = machine;
    this.#startMs = machine.monotonicMs() - machine.runningMs();
  }

  override monotonicMs(): number {
    return this.#startMs + this.#machine.runningMs();
  }

  override after(ms: number, action: () => void): Timer {
    const untilMs = this.monotonicMs() + ms;
    const check = (): void => {
      const leftMs = untilMs - this.monotonicMs();
      if (leftMs > roundingMs) timer = super.after(leftMs, check);
      else action();
    };
    let timer = super.after(ms, check);
    return { cancel: () => timer.cancel() };
  }
}

/** `suspends`: the machine is suspended at times. `uptimeMs`: replaces its uptime. */
export function processClock(
  machine: MachineClock,
  process: SimulatedProcess,
  suspends: boolean,
  uptimeMs = (): number | undefined => Math.floor(machine.monotonicMs() / 10) * 10,
): Clock {
  if (!suspends) return new SimulatedClock(machine, process);
  return new BootTimeClock(new RunningClock(machine, process), uptimeMs);
}

/**
 * Usually within the error of a time service; sometimes an hour off, or in 1970 as after a boot
 * without a battery.
 */
export function wallOffsetMs(random: SeededRandom): number {
  const near = random.between(-2000, 2000);
  return random.chance(0.85) ? near : random.pick([-3_600_000, 3_600_000, -56 * 365 * 86_400_000]);
}
