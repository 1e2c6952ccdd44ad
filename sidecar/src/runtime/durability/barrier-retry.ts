import type { Clock } from "../../base/clock.ts";
import { retry } from "../../base/concurrency/retry.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { BARRIER_RETRY } from "../../member/term/barrier.ts";

export interface BarrierRetryDeps {
  readonly clock: Clock;
  readonly logger: Logger;
}

/** Log messages. */
interface Texts {
  /** Logged with the reason when barriers begin to fail. */
  readonly waits: string;
  /** Logged when a barrier succeeds again. */
  readonly continues: string;
}

/** Repeats barriers for which the master or its clients wait. Logs once why they fail. */
export class BarrierRetry {
  readonly #deps: BarrierRetryDeps;
  readonly #texts: Texts;
  #isFailing = false;

  constructor(deps: BarrierRetryDeps, texts: Texts) {
    this.#deps = deps;
    this.#texts = texts;
  }

  /**
   * Calls `barrier` until it succeeds, and logs the first failure and the recovery. Rejects only if
   * `signal` aborts.
   */
  async retryUntilSuccess<T>(barrier: () => Promise<T>, signal: AbortSignal): Promise<T> {
    const { clock } = this.#deps;
    const onError = (error: unknown): void => this.logFailure(error);
    const result = await retry({ clock, signal, pauseMs: BARRIER_RETRY, onError }, barrier);
    this.logRecovery();
    return result;
  }

  /** Logs that a barrier has succeeded, if a failure was logged before it. */
  logRecovery(): void {
    if (!this.#isFailing) return;
    this.#isFailing = false;
    this.#deps.logger.info({}, this.#texts.continues);
  }

  /** Logs a warning about `error`, unless one was logged since the last successful barrier. */
  logFailure(error: unknown): void {
    if (this.#isFailing) return;
    this.#isFailing = true;
    this.#deps.logger.warn({ err: error }, `${this.#texts.waits}: ${messageOf(error)}`);
  }
}
