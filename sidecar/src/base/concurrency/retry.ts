import type { Clock } from "../clock.ts";

interface FailedAttempt {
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
