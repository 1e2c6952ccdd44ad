import type { Clock } from "../base/clock.ts";
import { exponentialBackoff, type BackoffPolicy } from "../base/concurrency/backoff.ts";
import { retry } from "../base/concurrency/retry.ts";
import { MetaMasterError, hasCode, isKind } from "../base/errors.ts";
import type { Random } from "../base/random.ts";
import type { Bucket } from "./bucket.ts";
import { transferDefaults, transferMs, type TransferConfig } from "./transfer.ts";
import { WrappedBucket, type CallInfo } from "./wrapped-bucket.ts";

export interface RetryPolicy {
  /** The deadline of one attempt: it grows with the bytes that move. */
  readonly attempt: TransferConfig;
  /**
   * The deadline of all attempts and pauses together, milliseconds, plus the time of two slowest
   * transfers. A call's own deadline replaces it.
   */
  readonly totalMs: number;
  /** For the time after which no attempt begins, a transfer counts as so many times faster. */
  readonly speedup: number;
  readonly backoff: BackoffPolicy;
}

export const retryDefaults: RetryPolicy = {
  attempt: transferDefaults,
  totalMs: 60_000,
  // A call that only fails doesn't share the link.
  speedup: 8,
  backoff: { minMs: 50, maxMs: 5_000, jitter: 1 },
};

/** While a policy is replaced, a store can deny all requests for a moment. */
const DENIED_MS = 2000;

export interface Retry extends CallInfo {
  readonly url: string;
  /** 1 for the first failure. */
  readonly attempt: number;
  readonly pauseMs: number;
  readonly error: MetaMasterError;
}

export interface RetryDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly policy?: RetryPolicy | undefined;
  /** Called after every failed attempt that is followed by another. */
  readonly onRetry: (retry: Retry) => void;
  readonly isFinal?: CallLimits["isFinal"];
}

/**
 * A bucket that retries calls after transient errors, within their deadline (`deadlineMs` covers
 * all attempts together). Every attempt puts the same bytes, so `putIfAbsent` is safe to repeat.
 * Its `exists` may then mean our own earlier attempt: the caller compares the bytes.
 */
export function retrying(bucket: Bucket, deps: RetryDeps): Bucket {
  const { policy = retryDefaults, isFinal = () => false } = deps;
  let hasWorked = false;
  return new WrappedBucket(bucket, async (info, call, work) => {
    const attemptMs = transferMs(policy.attempt, info.bytes);
    const twoMs = 2 * (attemptMs - policy.attempt.callMs);
    const totalMs = call.deadlineMs ?? policy.totalMs + twoMs;
    const retryMs = call.deadlineMs ?? policy.totalMs + twoMs / policy.speedup;
    const limits = { signal: call.signal, attemptMs, totalMs, retryMs, isFinal, hasWorked };
    const result = await retryCall({ ...info, url: bucket.url }, limits, deps, (deadlineMs) =>
      work({ signal: call.signal, deadlineMs }),
    );
    hasWorked = true;
    return result;
  });
}

export interface CallLimits {
  readonly signal: AbortSignal | undefined;
  readonly attemptMs: number;
  readonly totalMs: number;
  /** No attempt begins later. */
  readonly retryMs: number;
  /** The store has accepted an earlier call, so a denial is retried for a moment. */
  readonly hasWorked?: boolean;
  /** True for a transient error that only the caller can repair. */
  readonly isFinal?: (error: MetaMasterError) => boolean;
}

/** Retries `work` after transient errors. It gets the deadline of each attempt, milliseconds. */
export async function retryCall<T>(
  info: CallInfo & { readonly url: string },
  { signal, attemptMs, totalMs, retryMs, isFinal = () => false, hasWorked = false }: CallLimits,
  { clock, random, onRetry, policy = retryDefaults }: RetryDeps,
  work: (deadlineMs: number, attempt: number) => Promise<T>,
): Promise<T> {
  const startMs = clock.monotonicMs();
  const spentMs = (): number => clock.monotonicMs() - startMs;
  let deniedMs: number | undefined;
  const mayPass = (error: unknown): error is MetaMasterError =>
    hasCode(error, "BucketAccessDenied") && hasWorked
      ? spentMs() - (deniedMs ??= spentMs()) < DENIED_MS
      : isKind(error, "transient");
  return await retry(
    {
      clock,
      signal,
      pauseMs: exponentialBackoff(policy.backoff, random),
      onError: (error, { attempt, pauseMs }) => {
        if (!mayPass(error) || isFinal(error)) throw error;
        if (spentMs() + pauseMs >= retryMs) throw givenUp(error, attempt, spentMs());
        onRetry({ ...info, attempt, pauseMs, error });
      },
    },
    (attempt) => work(Math.max(1, Math.min(attemptMs, totalMs - spentMs())), attempt),
  );
}

function givenUp(error: MetaMasterError, attempts: number, spentMs: number): MetaMasterError {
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
