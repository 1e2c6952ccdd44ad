import type { Clock } from "../clock.ts";
import { hasCode, isKind } from "../errors.ts";

/** Every store rejects a request now and then. So many failed attempts are only logged as debug. */
export const QUIET_ATTEMPTS = 2;

export interface FailedAttempt {
  /** 1 for the first. */
  readonly attempt: number;
  /** Until the next attempt. */
  readonly pauseMs: number;
}

export interface RetryOptions {
  readonly clock: Clock;
  readonly signal?: AbortSignal | undefined;
  /** How long to pause after the n-th failed attempt, from 1: usually `exponentialBackoff`. */
  readonly pauseMs: (attempt: number, error: unknown) => number;
  /** Called after every failed attempt. Throws to give up; returns to try again. */
  readonly onError: (error: unknown, failed: FailedAttempt) => void;
}

/**
 * Whether a failed attempt to make writes durable is a problem of the member. The first retries
 * follow within moments, but after a timeout the writes have waited already.
 */
export function isLasting(error: unknown, attempt: number): boolean {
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
