import type { Clock } from "../clock.ts";
import { hasCode, isKind } from "../errors.ts";

/** How many failed attempts are logged only at debug level. Every store fails now and then. */
export const QUIET_ATTEMPTS = 2;

/** What `retry` tells `onError` about a failure. */
export interface FailedAttempt {
  /** The number of the attempt, from 1. */
  readonly attempt: number;
  /** The pause before the next attempt. */
  readonly pauseMs: number;
}

/** How long `retry` pauses, and when it gives up. */
export interface RetryOptions {
  readonly clock: Clock;
  readonly signal?: AbortSignal | undefined;
  /** How long to pause after the n-th failed attempt, from 1: usually `exponentialBackoff`. */
  readonly pauseMs: (attempt: number, error: unknown) => number;
  /** Called after every failed attempt. Throws to give up; returns to try again. */
  readonly onError: (error: unknown, failed: FailedAttempt) => void;
}

/**
 * Whether a failed attempt to make writes durable should be reported as a problem of the member.
 * The first two transient failures are not, because their retries follow within moments. A timeout
 * is reported at once, because the writes have already waited.
 */
export function isWorthReporting(error: unknown, attempt: number): boolean {
  return attempt > QUIET_ATTEMPTS || !isKind(error, "transient") || hasCode(error, "BucketTimeout");
}

/** Repeats `work` until it succeeds or `onError` throws. Rejects with the signal's reason. */
export async function retry<T>(
  { clock, signal, pauseMs: pauseAfter, onError }: RetryOptions,
  work: (attempt: number) => Promise<T>,
): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    signal?.throwIfAborted();
    try {
      return await work(attempt);
    } catch (error) {
      signal?.throwIfAborted();
      const pauseMs = pauseAfter(attempt, error);
      onError(error, { attempt, pauseMs });
      await clock.sleep(pauseMs, signal);
    }
  }
}
