/**
 * Measures how long the master has had for an answer, without the time that we took from it.
 *
 * A thread that waits for a barrier answers nothing. Under load it waits for one barrier after
 * another, so a health check can stand in its queue for many seconds although the master works. So
 * each watcher of the master counts only the time in which no barrier was waiting. A hung master
 * that still syncs a heartbeat uses up that time between two beats. See
 * docs/decisions/0085-time-that-we-took.md.
 */
import type { Clock } from "../../base/clock.ts";

/** A hung master may sync without a pause, so short waits excuse its silence only for this long. */
const SILENCE_MS_MAX = 600_000;

/** What a stopwatch knows of the barriers. */
export interface Holds {
  /** The total time in which the master has waited for at least one barrier. It only grows. */
  readonly heldMs: number;
  /** Whether one barrier has taken long since this time, or the bucket is unavailable. */
  isHeld(sinceMs: number): boolean;
}

const NO_HOLDS: Holds = { heldMs: 0, isHeld: () => false };

/** Runs from its creation. All times are monotonic milliseconds. */
export class Stopwatch {
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #holds: Holds;
  readonly #startMs: number;
  readonly #heldBeforeMs: number;

  constructor(clock: Pick<Clock, "monotonicMs">, holds = NO_HOLDS) {
    this.#clock = clock;
    this.#holds = holds;
    this.#startMs = clock.monotonicMs();
    this.#heldBeforeMs = holds.heldMs;
  }

  get elapsedMs(): number {
    return this.#clock.monotonicMs() - this.#startMs;
  }

  /** The part of the elapsed time in which the master has waited for barriers. */
  get heldMs(): number {
    return this.#holds.heldMs - this.#heldBeforeMs;
  }

  /** The time that counts against the master. */
  get ownMs(): number {
    return this.isOverdue ? this.elapsedMs : this.elapsedMs - this.heldMs;
  }

  /** Whether `SILENCE_MS_MAX` has passed, and no outage of the bucket explains it. */
  get isOverdue(): boolean {
    return this.elapsedMs >= SILENCE_MS_MAX && !this.#holds.isHeld(this.#clock.monotonicMs());
  }

  /**
   * Whether the master has waited for barriers for at least half of the time. It is for a watcher
   * that can't wait until the master has had its own time.
   */
  get wasMostlyHeld(): boolean {
    return this.heldMs > 0 && this.heldMs >= this.elapsedMs / 2;
  }
}
