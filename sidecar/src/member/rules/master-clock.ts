/**
 * The clock by which a master is judged. It stands still while the master is paused, and so do its
 * timers. Every limit that can stop a master for being slow must use it, such as those of a health
 * check, a start and a phase of the term.
 *
 * A sidecar that was frozen notices a pause only afterwards. So the clock stops at its last reading
 * before the deadline, which also leaves out the part of the freeze that came before the pause.
 */
import type { Clock, Timer } from "../../base/clock.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import { TimerClock } from "../../base/system/timer-clock.ts";

/** A clock that runs until a deadline, and continues when it gets a later one. */
export class MasterClock extends TimerClock {
  readonly #real: Clock;
  readonly #continued = new Notify();
  /** The real time of the deadline. */
  #untilMs = Infinity;
  /** The real time of the last reading before the deadline. */
  #readMs: number;
  /** The length of all pauses that have ended. */
  #skippedMs = 0;
  /** The time that this clock showed during its last pause. */
  #stoppedAtMs = -Infinity;

  constructor(real: Clock) {
    super();
    this.#real = real;
    this.#readMs = real.monotonicMs();
  }

  /** Returns whether the deadline has passed. */
  get isPaused(): boolean {
    return this.#real.monotonicMs() >= this.#untilMs;
  }

  /** Returns whether the clock has stood still at or after `sinceMs`, a time of this clock. */
  wasPausedSince(sinceMs: number): boolean {
    return this.isPaused || this.#stoppedAtMs >= sinceMs;
  }

  /** Returns the monotonic time without the pauses. */
  monotonicMs(): number {
    const nowMs = this.#real.monotonicMs();
    if (nowMs < this.#untilMs) this.#readMs = nowMs;
    return this.#readMs - this.#skippedMs;
  }

  /** Returns the milliseconds since 1970, which no pause affects. */
  wallMs(): number {
    return this.#real.wallMs();
  }

  /** Calls `action` once this clock has run for `ms`. */
  after(ms: number, action: () => void): Timer {
    const dueMs = this.monotonicMs() + ms;
    const check = (): void => {
      const leftMs = dueMs - this.monotonicMs();
      // Timers may fire up to a millisecond early.
      if (this.isPaused) timer = { cancel: this.#continued.once(wait) };
      else if (leftMs >= 1) wait();
      else action();
    };
    const wait = (): void => {
      timer = this.#real.after(Math.max(0, dueMs - this.monotonicMs()), check);
    };
    let timer = this.#real.after(ms, check);
    return { cancel: () => timer.cancel() };
  }

  /** Sets the deadline, as a real monotonic time. A deadline in the future ends a pause. */
  runUntil(untilMs: number): void {
    const nowMs = this.#real.monotonicMs();
    const wasPaused = nowMs >= this.#untilMs;
    this.#untilMs = untilMs;
    if (!wasPaused) {
      this.#readMs = nowMs;
    } else if (nowMs < untilMs) {
      this.#stoppedAtMs = this.#readMs - this.#skippedMs;
      this.#skippedMs += nowMs - this.#readMs;
      this.#readMs = nowMs;
      this.#continued.notify();
    }
  }

  /** Resolves when a pause next ends. Rejects with the signal's reason. */
  untilContinued(signal: AbortSignal): Promise<void> {
    return this.#continued.wait(signal);
  }
}
