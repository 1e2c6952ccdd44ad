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
  /** The reason follows. */
  readonly waits: string;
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

  /** Resolves once `barrier` has succeeded. Rejects only with `signal`. */
  async until(barrier: () => Promise<unknown>, signal: AbortSignal): Promise<void> {
    const { clock, logger } = this.#deps;
    const onError = (error: unknown): void => this.failed(error);
    await retry({ clock, signal, pauseMs: BARRIER_RETRY, onError }, barrier);
    if (!this.#isFailing) return;
    this.#isFailing = false;
    logger.info({}, this.#texts.continues);
  }

  failed(error: unknown): void {
    if (this.#isFailing) return;
    this.#isFailing = true;
    this.#deps.logger.warn({ err: error }, `${this.#texts.waits}: ${messageOf(error)}`);
  }
}
