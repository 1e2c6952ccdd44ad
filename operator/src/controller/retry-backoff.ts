import type { Clock } from "../../../sidecar/src/base/clock.ts";

const PAUSE_MS_MIN = 500;
const PAUSE_MS_MAX = 60_000;

interface Rejection {
  readonly request: string;
  readonly message: string;
  readonly atMs: number;
  readonly pauseMs: number;
}

/**
 * Remembers a request that the API server has rejected. The same request is repeated after growing
 * pauses, a different one immediately.
 */
export class RetryBackoff {
  readonly #clock: Pick<Clock, "monotonicMs">;
  #last: Rejection | undefined;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  /** Returns why `request` was rejected while its pause lasts, or undefined if it may be sent. */
  rejectionOf(request: string): string | undefined {
    return this.#last?.request === request && this.remainingMs > 0 ? this.#last.message : undefined;
  }

  /**
   * Records a rejection and starts a pause. The pause begins at 0.5 s, and doubles up to a minute
   * while the same request is rejected again.
   */
  recordRejection(request: string, message: string): void {
    const pauseMs =
      this.#last?.request === request
        ? Math.min(PAUSE_MS_MAX, 2 * this.#last.pauseMs)
        : PAUSE_MS_MIN;
    this.#last = { request, message, atMs: this.#clock.monotonicMs(), pauseMs };
  }

  /** Forgets the last rejection, because the request has succeeded or is no longer wanted. */
  reset(): void {
    this.#last = undefined;
  }

  /** Returns the time until the rejected request may be repeated, or Infinity if there is none. */
  get remainingMs(): number {
    if (this.#last === undefined) return Infinity;
    const { atMs, pauseMs } = this.#last;
    return Math.max(0, atMs + pauseMs - this.#clock.monotonicMs());
  }
}
