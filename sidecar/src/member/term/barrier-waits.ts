import type { Clock } from "../../base/clock.ts";

/** Barriers with shorter gaps between them form a series. */
const GAP_MS_MAX = 20_000;

/**
 * On a busy machine, an answer and the next request take up to this long between the master and us.
 * Such a gap counts as part of the wait, if it is also shorter than the barrier before it.
 */
const ROUND_TRIP_MS_MAX = 20;

/** Records how long barriers keep their callers waiting. Times are monotonic. */
export class BarrierWaits {
  readonly #clock: Clock;
  readonly #slowMs: number;
  /** Oldest first. */
  readonly #waiting = new Set<{ readonly sinceMs: number }>();
  #slowEndedMs = -Infinity;
  /** `totalMs` at the time `#countedUntilMs`. */
  #countedMs = 0;
  #countedUntilMs = 0;
  /** The longest gap after the latest barrier that counts as a round trip. */
  #roundTripMs = 0;
  /** When the first and the last barrier of the latest series were asked for. */
  #firstMs = -Infinity;
  #lastMs = -Infinity;

  constructor(clock: Clock, slowMs: number) {
    this.#clock = clock;
    this.#slowMs = slowMs;
  }

  get isAnyWaiting(): boolean {
    return this.#waiting.size > 0;
  }

  /** Whether a barrier was asked for a short while ago. */
  get isRecent(): boolean {
    return this.#clock.monotonicMs() - this.#lastMs < GAP_MS_MAX;
  }

  /** Whether barriers have been asked for again and again, until a short while ago. */
  get areRegular(): boolean {
    return this.isRecent && this.#lastMs - this.#firstMs >= GAP_MS_MAX;
  }

  /** The time so far in which at least one barrier was waiting, with the round trips in between. */
  get totalMs(): number {
    const runningMs = this.isAnyWaiting ? this.#clock.monotonicMs() - this.#countedUntilMs : 0;
    return this.#countedMs + runningMs;
  }

  async during<T>(barrier: Promise<T>): Promise<T> {
    const wait = { sinceMs: this.#clock.monotonicMs() };
    if (!this.isRecent) this.#firstMs = wait.sinceMs;
    this.#lastMs = wait.sinceMs;
    this.#countUntil(wait.sinceMs);
    this.#waiting.add(wait);
    try {
      return await barrier;
    } finally {
      const nowMs = this.#clock.monotonicMs();
      this.#countUntil(nowMs);
      this.#waiting.delete(wait);
      this.#roundTripMs = Math.min(ROUND_TRIP_MS_MAX, nowMs - wait.sinceMs);
      if (nowMs - wait.sinceMs >= this.#slowMs) this.#slowEndedMs = nowMs;
    }
  }

  #countUntil(nowMs: number): void {
    const uncountedMs = nowMs - this.#countedUntilMs;
    if (this.isAnyWaiting || uncountedMs < this.#roundTripMs) this.#countedMs += uncountedMs;
    this.#countedUntilMs = nowMs;
  }

  /** Whether a single barrier has taken `slowMs`, and was still waiting at or after `sinceMs`. */
  wasSlowSince(sinceMs: number): boolean {
    const [oldest] = this.#waiting;
    const waitedMs = this.#clock.monotonicMs() - (oldest?.sinceMs ?? Infinity);
    return waitedMs >= this.#slowMs || this.#slowEndedMs >= sinceMs;
  }
}
