import type { Clock } from "../base/clock.ts";
import { exponentialBackoff, type BackoffPolicy } from "../base/concurrency/backoff.ts";
import { retry } from "../base/concurrency/retry.ts";
import { MetaMasterError, hasCode, isKind } from "../base/errors.ts";
import type { Random } from "../base/random.ts";
import type { Bucket } from "./bucket.ts";
import { transferDefaults, transferMs, type TransferConfig } from "./transfer.ts";
import { WrappedBucket, type CallInfo } from "./wrapped-bucket.ts";

/** The time limits and pauses with which `retrying` repeats a call. */
export interface RetryPolicy {
  /** The deadline of one attempt: it grows with the bytes that move. */
  readonly attempt: TransferConfig;
  /**
   * The deadline of all attempts and pauses together, in milliseconds. The time to transfer the
   * call's bytes twice at the slowest allowed speed is added. A call's own deadline replaces the
   * sum.
   */
  readonly totalMs: number;
  /**
   * Makes a large call that keeps failing give up sooner. No attempt begins after `totalMs` plus
   * the added transfer time divided by this number.
   */
  readonly speedup: number;
  readonly backoff: BackoffPolicy;
}

/** The default policy, which retries a small call for one minute. */
export const retryDefaults: RetryPolicy = {
  attempt: transferDefaults,
  totalMs: 60_000,
  // The slowest allowed speed assumes that eight transfers share the link, which a call that only
  // fails doesn't do.
  speedup: 8,
  backoff: { minMs: 50, maxMs: 5_000, jitter: 1 },
};

/**
 * How long `BucketAccessDenied` is retried. A store can deny all requests for a moment while an
 * access policy is replaced.
 */
const DENIED_MS = 2000;

/** A failed attempt that will be retried after `pauseMs`. */
export interface Retry extends CallInfo {
  readonly url: string;
  /** The number of the attempt that failed, from 1. */
  readonly attempt: number;
  readonly pauseMs: number;
  readonly error: MetaMasterError;
}

/** What `retrying` and `retryCall` need to time and report their retries. */
export interface RetryDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly policy?: RetryPolicy | undefined;
  /** Called after every failed attempt that is followed by another. */
  readonly onRetry: (retry: Retry) => void;
  readonly isFinal?: CallLimits["isFinal"];
}

/**
 * Wraps a bucket so that calls are retried after transient errors. Once any call has succeeded,
 * denied access is retried too, for 2 s. A call's `deadlineMs` covers all attempts together.
 *
 * Every attempt sends the same bytes, so `putIfAbsent` is safe to repeat. But it may then return
 * `exists` for our own earlier attempt, so the caller must compare the bytes.
 */
export function retrying(bucket: Bucket, deps: RetryDeps): Bucket {
  const { policy = retryDefaults, isFinal = () => false } = deps;
  let hasWorked = false;
  return new WrappedBucket(bucket, async (info, call, work) => {
    const attemptMs = transferMs(policy.attempt, info.bytes);
    const twoTransfersMs = 2 * (attemptMs - policy.attempt.callMs);
    const totalMs = call.deadlineMs ?? policy.totalMs + twoTransfersMs;
    const retryMs = call.deadlineMs ?? policy.totalMs + twoTransfersMs / policy.speedup;
    const limits = { signal: call.signal, attemptMs, totalMs, retryMs, isFinal, hasWorked };
    const result = await retryCall({ ...info, url: bucket.url }, limits, deps, (deadlineMs) =>
      work({ signal: call.signal, deadlineMs }),
    );
    hasWorked = true;
    return result;
  });
}

/** The limits within which `retryCall` retries one call. */
export interface CallLimits {
  readonly signal: AbortSignal | undefined;
  /** The deadline of one attempt. */
  readonly attemptMs: number;
  /** The deadline of all attempts and pauses together. */
  readonly totalMs: number;
  /** The time from the start of the call after which no new attempt begins. */
  readonly retryMs: number;
  /** Whether the store has accepted an earlier call. If so, denied access is retried briefly. */
  readonly hasWorked?: boolean;
  /**
   * Returns true for a transient error that is not retried because only the caller can repair it.
   */
  readonly isFinal?: (error: MetaMasterError) => boolean;
}

/**
 * Runs `work`, and retries it with exponential backoff after transient errors, calling `onRetry`
 * each time. With `hasWorked`, denied access is retried too, for 2 s. An error that the limits'
 * `isFinal` accepts is never retried. `work` gets the deadline of the attempt in milliseconds, and
 * its number from 1. When the time is up, the last error is thrown with the number of attempts
 * added.
 */
export async function retryCall<T>(
  info: CallInfo & { readonly url: string },
  { signal, attemptMs, totalMs, retryMs, isFinal = () => false, hasWorked = false }: CallLimits,
  { clock, random, onRetry, policy = retryDefaults }: RetryDeps,
  work: (deadlineMs: number, attempt: number) => Promise<T>,
): Promise<T> {
  const startMs = clock.monotonicMs();
  const spentMs = (): number => clock.monotonicMs() - startMs;
  let firstDenialMs: number | undefined;
  const isRetryable = (error: unknown): error is MetaMasterError => {
    if (!hasCode(error, "BucketAccessDenied") || !hasWorked) return isKind(error, "transient");
    const elapsedMs = spentMs();
    firstDenialMs ??= spentMs();
    return elapsedMs - firstDenialMs < DENIED_MS;
  };

  return await retry(
    {
      clock,
      signal,
      pauseMs: exponentialBackoff(policy.backoff, random),
      onError: (error, { attempt, pauseMs }) => {
        if (!isRetryable(error) || isFinal(error)) throw error;
        if (spentMs() + pauseMs >= retryMs) throw retriesExhausted(error, attempt, spentMs());
        onRetry({ ...info, attempt, pauseMs, error });
      },
    },
    (attempt) => work(Math.max(1, Math.min(attemptMs, totalMs - spentMs())), attempt),
  );
}

/** Returns a copy of `error` that also says after how many attempts and how long we gave up. */
function retriesExhausted(
  error: MetaMasterError,
  attempts: number,
  spentMs: number,
): MetaMasterError {
  const tried = attempts === 1 ? "one attempt" : `${attempts} attempts`;
  return new MetaMasterError(
    error.code,
    `${error.message} Gave up after ${tried} in ${Math.round(spentMs)} ms.`,
    {
      cause: error,
      hint: error.hint,
      details: { ...error.details, attempts, spentMs: Math.round(spentMs) },
    },
  );
}
