import type { Clock } from "../base/clock.ts";

/**
 * Estimates the object store's time from the timestamps of snapshots, and advances it with this
 * process's monotonic clock. It is set by the newest existing snapshot, once more by the first new
 * one, and then never again. So a later jump of the store's clock changes nothing.
 */
export class StoreClock {
  readonly #clock: Clock;
  #newestMs: number | undefined;
  #offsetMs = Number.NaN;
  #settled = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Sets the clock to `newestMs`, the time at which the store received the newest snapshot, or
   * -Infinity if there is none. Only the first two different values have an effect.
   */
  observe(newestMs: number): void {
    if (this.#settled || newestMs === this.#newestMs) return;
    this.#settled = this.#newestMs !== undefined;
    this.#newestMs = newestMs;
    this.#offsetMs = newestMs - this.#clock.monotonicMs();
  }

  /**
   * Returns the store's estimated time in ms since 1970. It lags until a new snapshot was observed,
   * is NaN before the first `observe`, and is -Infinity if `observe` has seen no snapshot.
   */
  nowMs(): number {
    return this.#clock.monotonicMs() + this.#offsetMs;
  }

  /** Returns how far this machine's clock is ahead of the store's, or 0 while that is not known. */
  get differenceMs(): number {
    return this.#settled ? this.#clock.wallMs() - this.nowMs() : 0;
  }
}
