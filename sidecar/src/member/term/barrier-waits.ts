import type { Clock } from "../../base/clock.ts";

/** Knows when a barrier has last kept the master waiting for `slowMs`. Times are monotonic. */
export class BarrierWaits {
  readonly #clock: Clock;
  readonly #slowMs: number;
  /** Oldest first. */
  readonly #waiting = new Set<{ readonly sinceMs: number }>();
  #slowEndedMs = -Infinity;

  constructor(clock: Clock, slowMs: number) {
    this.#clock = clock;
    this.#slowMs = slowMs;
  }

  async during<T>(barrier: Promise<T>): Promise<T> {
    const wait = { sinceMs: this.#clock.monotonicMs() };
    this.#waiting.add(wait);
    try {
      return await barrier;
    } finally {
      this.#waiting.delete(wait);
      const nowMs = this.#clock.monotonicMs();
      if (nowMs - wait.sinceMs >= this.#slowMs) this.#slowEndedMs = nowMs;
    }
  }

  wasSlowSince(sinceMs: number): boolean {
    const [oldest] = this.#waiting;
    const waitedMs = this.#clock.monotonicMs() - (oldest?.sinceMs ?? Infinity);
    return waitedMs >= this.#slowMs || this.#slowEndedMs >= sinceMs;
  }
}
