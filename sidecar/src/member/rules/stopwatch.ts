/**
 * Measures how long the master has had for an answer, without the time that it spent waiting for
 * our barriers.
 *
 * A thread that waits for a barrier answers nothing. Under load it waits for one barrier after
 * another, so a health check can stay in its queue for many seconds although the master works. So
 * each watcher of the master counts only the time in which no barrier was waiting. A hung master
 * that still syncs a periodic heartbeat is detected all the same, because the time between two
 * syncs counts.
 */
import type { Clock } from "../../base/clock.ts";

/**
 * How long short barrier waits can excuse a master's silence. There is a limit because a hung
 * master may sync without a pause.
 */
const SILENCE_MS_MAX = 600_000;

/** What a stopwatch knows of the barriers. */
export interface Holds {
  /** The total time in which the master has waited for at least one barrier. It only grows. */
  readonly heldMs: number;
  /** Returns whether one barrier has taken long since this time, or the bucket is unavailable. */
  isHeld(sinceMs: number): boolean;
}

const NO_HOLDS: Holds = { heldMs: 0, isHeld: () => false };

/**
 * Splits the time since its creation into barrier waits and the master's own time, in milliseconds.
 */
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

  /** Returns the whole time since the stopwatch was created. */
  get elapsedMs(): number {
    return this.#clock.monotonicMs() - this.#startMs;
  }

  /** Returns the part of the elapsed time in which the master has waited for barriers. */
  get heldMs(): number {
    return this.#holds.heldMs - this.#heldBeforeMs;
  }

  /**
   * Returns the time that counts against the master: the elapsed time without barrier waits, or all
   * of it once `isOverdue` is true.
   */
  get ownMs(): number {
    return this.isOverdue ? this.elapsedMs : this.elapsedMs - this.heldMs;
  }

  /**
   * Returns whether ten minutes have passed, and no slow barrier or bucket outage explains it now.
   */
  get isOverdue(): boolean {
    return this.elapsedMs >= SILENCE_MS_MAX && !this.isHeld;
  }

  /** Returns whether a slow barrier or a bucket outage may be blocking the master right now. */
  get isHeld(): boolean {
    return this.#holds.isHeld(this.#clock.monotonicMs());
  }

  /**
   * Returns whether the master has waited for barriers for at least half of the time. It is meant
   * for a watcher that can't wait until `ownMs` reaches its timeout.
   */
  get wasMostlyHeld(): boolean {
    return this.heldMs > 0 && this.heldMs >= this.elapsedMs / 2;
  }
}
