import { START_STEP_SECONDS } from "../../operator/src/controller/master-start.ts";
import type { Clock } from "../../sidecar/src/base/clock.ts";

/** If a start's reported duration doesn't change for this long, the operator has stopped. */
const STALE_MS = 3 * START_STEP_SECONDS * 1000;

/**
 * Counts down the `--timeout` of a command. The countdown pauses while a master is starting,
 * because the member itself aborts a start that makes no progress.
 */
export class TimeLimit {
  readonly #clock: Pick<Clock, "monotonicMs">;
  #untilMs: number;
  /** When `extendIfProgressing` was last called. */
  #seenMs: number;
  /** The value that `extendIfProgressing` last got, and since when it has been unchanged. */
  #last: { readonly progress: number | string | undefined; readonly sinceMs: number } | undefined;

  constructor(clock: Pick<Clock, "monotonicMs">, seconds: number) {
    this.#clock = clock;
    this.#seenMs = clock.monotonicMs();
    this.#untilMs = this.#seenMs + seconds * 1000;
  }

  /** Returns the milliseconds until the deadline, which are negative once it has passed. */
  get remainingMs(): number {
    return this.#untilMs - this.#clock.monotonicMs();
  }

  /**
   * Extends the deadline by the time since the previous call if the work advances. `progress` is
   * any value that changes with the work, such as the duration of a master's start, or undefined if
   * no such work is under way. A value that has not changed for 30 s no longer extends the
   * deadline.
   */
  extendIfProgressing(progress: number | string | undefined): void {
    const nowMs = this.#clock.monotonicMs();
    if (this.#last === undefined || this.#last.progress !== progress) {
      this.#last = { progress, sinceMs: nowMs };
    }
    if (progress !== undefined && nowMs - this.#last.sinceMs < STALE_MS) {
      this.#untilMs += nowMs - this.#seenMs;
    }
    this.#seenMs = nowMs;
  }
}
