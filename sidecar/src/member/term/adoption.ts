import type { Clock } from "../../base/clock.ts";
import { retry } from "../../base/concurrency/retry.ts";
import { BARRIER_RETRY } from "./barrier.ts";
import type { PrimaryTask } from "./primary-task.ts";

/**
 * `Uploading`: the master's syncs and replies don't wait. `CatchingUp`: they do, but writes that
 * were acknowledged before may not be durable yet.
 */
export type AdoptionPhase = "Uploading" | "CatchingUp";

/**
 * Tracks when the writes to adopted databases become protected. The first upload of databases from
 * before the cluster can take hours, and the master serves in the meantime. So its syncs or replies
 * wait only once a barrier can succeed. The first checkpoint isn't enough for that: the master
 * started after its cut, which requires another checkpoint.
 */
export class Adoption implements PrimaryTask {
  readonly #clock: Clock;
  readonly #barrier: (signal: AbortSignal) => Promise<unknown>;
  /** Undefined: every acknowledged write is durable. */
  phase: AdoptionPhase | undefined = "Uploading";

  constructor(clock: Clock, barrier: (signal: AbortSignal) => Promise<unknown>) {
    this.#clock = clock;
    this.#barrier = barrier;
  }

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
