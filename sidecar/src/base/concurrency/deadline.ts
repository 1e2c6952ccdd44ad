import type { Clock, Timer } from "../clock.ts";
import { MetaMasterError } from "../errors.ts";
import { Scope } from "./scope.ts";

export type Deadline = {
  readonly clock: Clock;
  readonly ms: number;
  /** The caller's; its reason is thrown unchanged. */
  readonly signal?: AbortSignal | undefined;
  /** Asked ten times in `ms`. If it returns true, the time begins again. */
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
 * Runs `work` until it settles, the deadline passes or the caller aborts, whichever comes first.
 * Then the signal of `work` aborts and the call rejects at once, even if `work` hangs forever (a
 * silent server, a dead NFS mount). The outcome of `work` is then dropped, so its effect is
 * unknown.
 */
export async function withDeadline<T>(
  deadline: Deadline,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const { clock, ms, signal, hasProgressed, extension } = deadline;
  signal?.throwIfAborted();
  const scope = new Scope(...(signal === undefined ? [] : [signal]));
  const { promise: cut, reject } = Promise.withResolvers<never>();
  // Before `work` adds its own listener: its error on an abort must not come first.
  scope.signal.addEventListener("abort", () => reject(scope.signal.reason), { once: true });
  let limit: Timer | undefined;
  const expire = (): void => {
    const moreMs = extension?.() ?? 0;
    if (moreMs > 0) limit = clock.after(moreMs, expire);
    else if ("what" in deadline) scope.abort(exceeded(deadline.what, Math.round(ms)));
    else scope.abort(deadline.timeoutError());
  };
  const begin = (): void => {
    limit?.cancel();
    limit = clock.after(ms, expire);
  };
  let timer: Timer | undefined;
  const watch = (): void => {
    timer = clock.after(ms / 10, () => {
      if (hasProgressed?.() === true) begin();
      watch();
    });
  };
  begin();
  if (hasProgressed !== undefined) watch();
  try {
    return await Promise.race([work(scope.signal), cut]);
  } finally {
    timer?.cancel();
    limit?.cancel();
    scope.close();
  }
}

export interface Grace {
  readonly clock: Clock;
  /** Aborts the work at once. */
  readonly signal: AbortSignal;
  /** Aborts the work `graceMs` later. */
  readonly stop: AbortSignal;
  readonly graceMs: number;
}

/**
 * Gives `work` time to finish after a request to stop. Its signal aborts with `signal`, or
 * `graceMs` after `stop`.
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

function exceeded(what: string, ms: number): MetaMasterError {
  return new MetaMasterError("DeadlineExceeded", `${what} took longer than ${ms} ms`, {
    details: { what, ms },
  });
}
