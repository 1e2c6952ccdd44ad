import type { Clock } from "../../base/clock.ts";
import { retry } from "../../base/concurrency/retry.ts";
import { BARRIER_RETRY } from "./barrier.ts";
import type { PrimaryTask } from "./primary-task.ts";

/**
 * How far the first upload of adopted databases is.
 *
 * - `Uploading`: the master's syncs and replies don't wait for barriers.
 * - `CatchingUp`: they wait, but writes that were acknowledged before may not be durable yet.
 */
export type AdoptionPhase = "Uploading" | "CatchingUp";

/**
 * Tracks when the writes to adopted databases become protected. Their first upload can take hours,
 * and the master serves in the meantime. So its syncs or replies begin to wait only once a barrier
 * can succeed. The first checkpoint isn't enough for that, because it has the files from before the
 * master started, and a start requires another checkpoint.
 */
export class Adoption implements PrimaryTask {
  readonly #clock: Clock;
  readonly #barrier: (signal: AbortSignal) => Promise<unknown>;
  /** The current phase, or undefined once every acknowledged write is durable. */
  phase: AdoptionPhase | undefined = "Uploading";

  constructor(clock: Clock, barrier: (signal: AbortSignal) => Promise<unknown>) {
    this.#clock = clock;
    this.#barrier = barrier;
  }

  /**
   * Advances `phase` with two barriers, and retries each until it succeeds. The first shows that
   * barriers work, and the second covers the writes that were acknowledged without one until then.
   */
  async run(signal: AbortSignal): Promise<void> {
    // The shipper reports its errors.
    const options = {
      clock: this.#clock,
      signal,
      pauseMs: BARRIER_RETRY,
      onError: () => undefined,
    };
    await retry(options, () => this.#barrier(signal));
    this.phase = "CatchingUp";
    await retry(options, () => this.#barrier(signal));
    this.phase = undefined;
  }
}
