import type { Clock, Timer } from "../clock.ts";
import { MetaMasterError } from "../errors.ts";
import { Scope } from "./scope.ts";

/** A time limit of `ms` for `withDeadline`, and the error to throw when it has passed. */
export type Deadline = {
  readonly clock: Clock;
  readonly ms: number;
  /** Aborts the work early. Its reason is thrown unchanged. */
  readonly signal?: AbortSignal | undefined;
  /** Polled every tenth of `ms`. If it returns true, the time limit starts again. */
  readonly hasProgressed?: (() => boolean) | undefined;
  /** Asked when the time is up. Returns how many milliseconds to add, or 0. */
  readonly extension?: (() => number) | undefined;
} & (
  | {
      /** Names the work in `DeadlineExceeded` (transient), which is thrown when time is up. */
      readonly what: string;
    }
  | {
      /** Thrown when time is up. */
      readonly timeoutError: () => Error;
    }
);

/**
 * Runs `work` with a time limit, and returns its result. If the deadline passes or the caller
 * aborts first, the signal of `work` aborts and the call rejects at once, even if `work` hangs
 * forever (a silent server, a dead NFS mount). The outcome of `work` is then dropped, so its effect
 * is unknown.
 */
export async function withDeadline<T>(
  deadline: Deadline,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const { clock, ms, signal, hasProgressed, extension } = deadline;
  signal?.throwIfAborted();
  const scope = new Scope(...(signal === undefined ? [] : [signal]));
  const { promise: aborted, reject } = Promise.withResolvers<never>();
  // Listen before `work` does, so that an abort rejects with its reason and not with an error of
  // `work`.
  scope.signal.addEventListener("abort", () => reject(scope.signal.reason), { once: true });

  let limit: Timer | undefined;
  const expire = (): void => {
    const moreMs = extension?.() ?? 0;
    if (moreMs > 0) limit = clock.after(moreMs, expire);
    else if ("what" in deadline) scope.abort(deadlineExceededError(deadline.what, Math.round(ms)));
    else scope.abort(deadline.timeoutError());
  };
  const restartLimit = (): void => {
    limit?.cancel();
    limit = clock.after(ms, expire);
  };

  let progressTimer: Timer | undefined;
  const pollProgress = (): void => {
    progressTimer = clock.after(ms / 10, () => {
      if (hasProgressed?.() === true) restartLimit();
      pollProgress();
    });
  };

  restartLimit();
  if (hasProgressed !== undefined) pollProgress();
  try {
    return await Promise.race([work(scope.signal), aborted]);
  } finally {
    progressTimer?.cancel();
    limit?.cancel();
    scope.close();
  }
}

/** The signals and the grace period for `withGrace`. */
export interface Grace {
  readonly clock: Clock;
  /** Aborts the work at once. */
  readonly signal: AbortSignal;
  /** Aborts the work `graceMs` later. */
  readonly stop: AbortSignal;
  readonly graceMs: number;
}

/**
 * Runs `work`, and gives it time to finish after a request to stop. The signal that `work` gets
 * aborts at once with `signal`, or `graceMs` after `stop`.
 */
export async function withGrace<T>(
  { clock, signal, stop, graceMs }: Grace,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const scope = new Scope(signal);
  const onStop = (): void => scope.abortAfter(clock, graceMs, () => stop.reason);
  if (stop.aborted) onStop();
  else stop.addEventListener("abort", onStop, { once: true });
  try {
    return await work(scope.signal);
  } finally {
    stop.removeEventListener("abort", onStop);
    scope.close();
  }
}

function deadlineExceededError(what: string, ms: number): MetaMasterError {
  return new MetaMasterError("DeadlineExceeded", `${what} took longer than ${ms} ms`, {
    details: { what, ms },
  });
}
