import type { Clock, Timer } from "../clock.ts";
import { TimerClock } from "./timer-clock.ts";

/** A clock whose monotonic time and timers stand still while the machine is suspended. */
export type RunningClock = Omit<Clock, "sleep">;

/**
 * The longest wait for a timer, and so how soon after a suspension a sleep notices that its time is
 * over. Each wakeup of an idle process costs power.
 */
const sliceMs = 250;
/** The largest difference between two clocks that is put down to their resolution. */
const toleranceMs = 50;
/** Readings of two clocks within this time count as simultaneous. */
const togetherMs = 5;
const readingsMax = 10;

/**
 * A clock whose time and sleeps also count while the machine is suspended. Without it, a primary
 * that wakes up would believe that its old lease is still valid, and write beside the new primary.
 *
 * Linux's monotonic clock and timers (`running`) stand still during a suspension. Only the uptime
 * continues, and reading it takes a system call. So the uptime is read when the time of day has
 * moved against the running time, as after every suspension, and otherwise once per `sliceMs`.
 */
export class BootTimeClock extends TimerClock {
  readonly #running: RunningClock;
  readonly #uptimeMs: () => number | undefined;
  /** The uptime minus the running time. Each suspension increases it. */
  #bootMs: number | undefined;
  /** The running time when the uptime was last read. */
  #readMs = -Infinity;
  /** The time of day minus the running time, when the uptime was last read. */
  #dayMs = -Infinity;
  #suspendedMs = 0;

  /** Wraps `running`. Suspensions don't count for as long as `uptimeMs` returns undefined. */
  constructor(running: RunningClock, uptimeMs: () => number | undefined) {
    super();
    this.#running = running;
    this.#uptimeMs = uptimeMs;
    this.#bootMs = this.#measureBootMs();
  }

  /** Returns the running time plus all suspensions so far, after checking for a new one if due. */
  monotonicMs(): number {
    const nowMs = this.#running.monotonicMs();
    const dayMs = this.#running.wallMs() - nowMs;
    if (nowMs - this.#readMs > sliceMs || Math.abs(dayMs - this.#dayMs) > toleranceMs) {
      this.#countSuspension(nowMs, dayMs);
    }
    return nowMs + this.#suspendedMs;
  }

  /** Returns the milliseconds since 1970. */
  wallMs(): number {
    return this.#running.wallMs();
  }

  /**
   * Calls `action` after `ms`. A wait of more than 250 ms counts suspensions: it is split into
   * short timers, so that it notices soon after a suspension that its time is over. A shorter wait
   * is a single timer, which stands still during a suspension.
   */
  after(ms: number, action: () => void): Timer {
    if (ms <= sliceMs) return this.#running.after(ms, action);

    const untilMs = this.monotonicMs() + ms;
    const check = (): void => {
      const leftMs = untilMs - this.monotonicMs();
      // Timers may fire up to a millisecond early.
      if (leftMs >= 1) slice = this.#running.after(Math.min(leftMs, sliceMs), check);
      else action();
    };
    let slice = this.#running.after(sliceMs, check);
    return { cancel: () => slice.cancel() };
  }

  /**
   * Reads the uptime, and adds any new suspension to this clock's time. `nowMs` and `dayMs` must be
   * from before this call, so that `monotonicMs` notices a suspension that happens during it.
   */
  #countSuspension(nowMs: number, dayMs: number): void {
    const bootMs = this.#measureBootMs();
    if (bootMs === undefined) return;
    this.#readMs = nowMs;
    this.#dayMs = dayMs;

    this.#bootMs ??= bootMs;
    if (Math.abs(bootMs - this.#bootMs) <= toleranceMs) return;
    this.#suspendedMs += Math.max(0, bootMs - this.#bootMs);
    this.#bootMs = bootMs;
  }

  /**
   * Returns the uptime minus the running time, or undefined if the uptime can't be read. Reads both
   * clocks again if this process was interrupted between them.
   */
  #measureBootMs(): number | undefined {
    for (let readings = 1; ; readings++) {
      const beforeMs = this.#running.monotonicMs();
      const uptimeMs = this.#uptimeMs();
      if (uptimeMs === undefined) return undefined;
      const nowMs = this.#running.monotonicMs();
      if (nowMs - beforeMs < togetherMs || readings === readingsMax) return uptimeMs - nowMs;
    }
  }
}
