import type { Clock } from "../clock.ts";
import { CANCELLED, untilAborted } from "./scope.ts";

/** One execution of the work, and the number of callers that wait for it. */
interface Run<T> {
  readonly result: Promise<T>;
  readonly abandoned: AbortController;
  callers: number;
}

/**
 * Returns a function that starts `work` at most once in `everyMs`, however often it is called.
 * Callers share the next run, so a result is never older than the call. A call rejects with the
 * reason of its signal, and the signal of `work` aborts when its last caller has given up.
 */
export function sharedCall<T>(
  clock: Clock,
  everyMs: number,
  work: (signal: AbortSignal) => Promise<T>,
): (signal?: AbortSignal) => Promise<T> {
  let next: Run<T> | undefined;
  let startedMs = -Infinity;

  const start = async (signal: AbortSignal): Promise<T> => {
    const waitMs = startedMs + everyMs - clock.monotonicMs();
    await (waitMs > 0 ? clock.sleep(waitMs, signal) : Promise.resolve());
    signal.throwIfAborted();
    next = undefined;
    startedMs = clock.monotonicMs();
    return await work(signal);
  };

  return async (signal) => {
    if (next === undefined || next.abandoned.signal.aborted) {
      const abandoned = new AbortController();
      next = { abandoned, result: start(abandoned.signal), callers: 0 };
    }

    const run = next;
    run.callers++;
    try {
      return await (signal === undefined ? run.result : untilAborted(run.result, signal));
    } finally {
      if (--run.callers === 0) run.abandoned.abort(CANCELLED);
    }
  };
}
