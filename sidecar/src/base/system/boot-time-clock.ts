import type { Clock, Timer } from "../clock.ts";
import { TimerClock } from "./timer-clock.ts";

export type RunningClock = Omit<Clock, "sleep">;

/**
 * The longest wait for a timer, and so how soon after a suspension a sleep notices that its time is
 * over. Each wakeup of an idle process costs power.
 */
const sliceMs = 250;
/** A smaller difference between two clocks comes from their resolution. */
const toleranceMs = 50;
/** Two clocks that are read this close to each other belong together. */
const togetherMs = 5;
const readingsMax = 10;

/**
 * Its time and its sleeps also count while the machine is suspended. Without it a primary that
 * wakes up would believe that its old lease is still valid, and write beside its successor.
 *
 * Linux's monotonic clock and timers (`running`) stand still during a suspension. Only the uptime
 * continues, and reading it takes a system call. So it is read when the time of day has moved
 * against the running time, as after every suspension, and otherwise once per `sliceMs`.
 */
export class BootTimeClock extends TimerClock {
  readonly #running: RunningClock;
  readonly #uptimeMs: () => number | undefined;
  /** The uptime when the running time was 0. */
  #bootMs: number | undefined;
  #readMs = -Infinity;
  #dayMs = -Infinity;
  #suspendedMs = 0;

  /** `uptimeMs`: undefined if it can't be read. Until it can, suspensions don't count. */
  constructor(running: RunningClock, uptimeMs: () => number | undefined) {
    super();
    this.#running = running;
    this.#uptimeMs = uptimeMs;
    this.#bootMs = this.#measureBootMs();
  }

  monotonicMs(): number {
    const nowMs = this.#running.monotonicMs();
    const dayMs = this.#running.wallMs() - nowMs;
    if (nowMs - this.#readMs > sliceMs || Math.abs(dayMs - this.#dayMs) > toleranceMs) {
      this.#countSuspension(nowMs, dayMs);
    }
    return nowMs + this.#suspendedMs;
  }

  wallMs(): number {
    return this.#running.wallMs();
  }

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

  /** `nowMs`, `dayMs`: from before the uptime is read, so that the next call notices a change. */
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

  /** Reads both clocks again if this process was interrupted in between. */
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
