import { START_STEP_SECONDS } from "../../operator/src/controller/master-start.ts";
import type { Clock } from "../../sidecar/src/base/clock.ts";

/** A report of a start that stays the same for longer is from an operator that has stopped. */
const STALE_MS = 3 * START_STEP_SECONDS * 1000;

/**
 * The `--timeout` of a command. It stands still while a master starts, because the member ends a
 * start that makes no progress.
 */
export class TimeLimit {
  readonly #clock: Pick<Clock, "monotonicMs">;
  #untilMs: number;
  #seenMs: number;
  #start: { readonly elapsed: number | undefined; readonly sinceMs: number } | undefined;

  constructor(clock: Pick<Clock, "monotonicMs">, seconds: number) {
    this.#clock = clock;
    this.#seenMs = clock.monotonicMs();
    this.#untilMs = this.#seenMs + seconds * 1000;
  }

  get remainingMs(): number {
    return this.#untilMs - this.#clock.monotonicMs();
  }

  /** `elapsed`: for how long a master has been starting, in any unit. Undefined: none starts. */
  observe(elapsed: number | undefined): void {
    const nowMs = this.#clock.monotonicMs();
    if (this.#start === undefined || this.#start.elapsed !== elapsed)
      this.#start = { elapsed, sinceMs: nowMs };
    if (elapsed !== undefined && nowMs - this.#start.sinceMs < STALE_MS)
      this.#untilMs += nowMs - this.#seenMs;
    this.#seenMs = nowMs;
  }
}
