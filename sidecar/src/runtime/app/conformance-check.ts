import type { Clock } from "../../base/clock.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import { exponentialBackoff } from "../../base/concurrency/backoff.ts";
import { retry } from "../../base/concurrency/retry.ts";
import { hasCode } from "../../base/errors.ts";
import type { Random } from "../../base/random.ts";
import type { Problems } from "../../base/problems.ts";
import type { BucketConformance } from "../../member/conformance.ts";

/**
 * How long the check is delayed unless a caller waits for it. The check takes as much CPU as a
 * small restore, which should finish first.
 */
const HEAD_START_MS = 10_000;
const RETRY = { minMs: 1000, maxMs: 10_000 };

export interface ConformanceCheckDeps {
  /** Tests the bucket once. Rejects if the bucket is unsafe or does not answer. */
  readonly probe: (signal: AbortSignal) => Promise<void>;
  readonly isRetryable: (error: unknown) => boolean;
  readonly clock: Clock;
  readonly random: Random;
  /**
   * A registry that only this check uses, because the check sets and clears its `Bucket` problem.
   */
  readonly problems: Problems;
}

/** Checks once, in the background, that the bucket behaves as the log needs it. */
export class ConformanceCheck implements BucketConformance {
  readonly #deps: ConformanceCheckDeps;
  readonly #requested = new Notify();
  readonly #done = new Notify();
  #passed = false;

  constructor(deps: ConformanceCheckDeps) {
    this.#deps = deps;
  }

  get hasPassed(): boolean {
    return this.#passed;
  }

  /**
   * Tells `run` to begin the check now, and waits up to `ms` for the check to pass. Returns whether
   * it has passed. Rejects with the signal's reason.
   */
  async within(ms: number, signal: AbortSignal): Promise<boolean> {
    const since = this.#done.count;
    this.#requested.notify();
    if (!this.#passed) {
      await sleepOrNotified(this.#deps.clock, ms, { notify: this.#done, since }, signal);
    }
    signal.throwIfAborted();
    return this.#passed;
  }

  /**
   * Tests the bucket once, unless it has passed before. A success clears the `Bucket` problem and
   * wakes the callers of `within`. Throws what `probe` throws.
   */
  async attempt(signal: AbortSignal): Promise<void> {
    if (this.#passed) return;
    await this.#deps.probe(signal);
    this.#passed = true;
    this.#deps.problems.clear("Bucket");
    this.#done.notify();
  }

  /**
   * Retries the check until it passes, and reports the failures as a `Bucket` problem. It begins
   * when `within` is called, or after `HEAD_START_MS`. Rejects if the bucket is unsafe, after any
   * other error that a retry can't fix, or with the signal's reason.
   */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, random, problems, isRetryable } = this.#deps;
    if (!this.#passed) {
      await sleepOrNotified(clock, HEAD_START_MS, { notify: this.#requested, since: 0 }, signal);
    }

    const onError = (error: unknown): void => {
      // "Not found" and "access denied" are retried too. The member has already read the log from
      // this bucket, so the URL and the credentials are right.
      if (!isRetryable(error) && !hasCode(error, "BucketNotFound", "BucketAccessDenied")) {
        throw error;
      }
      problems.set("Bucket", error, "Can't reach the bucket, retrying");
    };
    await retry({ clock, signal, pauseMs: exponentialBackoff(RETRY, random), onError }, () =>
      this.attempt(signal),
    );
  }
}
