import type { Clock, Timer } from "../clock.ts";
import { isKind } from "../errors.ts";
import { CANCELLED, Scope } from "./scope.ts";

export interface HedgeOptions {
  readonly clock: Clock;
  readonly signal?: AbortSignal | undefined;
  /** How long to wait for an answer after the n-th attempt, from 1, before the next one starts. */
  readonly delayMs: (attempt: number) => number;
  /** Called before an attempt is repeated. False: wait for the answer without repeating. */
  readonly mayRepeat?: () => boolean;
}

/** So many fit into every deadline if the delays are a third of it. */
const ATTEMPTS = 3;

/**
 * Repeats `work` while earlier attempts still run, because one request of many never gets an
 * answer. The first answer counts, and the signal of all other attempts aborts. An attempt that
 * fails with a transient error is no answer as long as others run. `retry` repeats what has
 * failed.
 *
 * Several attempts may take effect, so `work` must be safe to repeat.
 */
export async function hedge<T>(
  { clock, signal, delayMs, mayRepeat = () => true }: HedgeOptions,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  signal?.throwIfAborted();
  const scope = new Scope(...(signal === undefined ? [] : [signal]));
  const { promise, resolve, reject } = Promise.withResolvers<T>();
  let running = 0;
  let failure: unknown;
  let timer: Timer | undefined;
  const start = async (attempt: number): Promise<void> => {
    if (attempt > 1 && (scope.signal.aborted || !mayRepeat())) return;
    const answer = work(scope.signal);
    running += 1;
    if (attempt < ATTEMPTS)
      timer = clock.after(delayMs(attempt), () => void start(attempt + 1).catch(reject));
    try {
      resolve(await answer);
    } catch (error) {
      if (!isKind(error, "transient")) reject(error);
      failure ??= error;
      if (running === 1) reject(failure);
    } finally {
      running -= 1;
    }
  };
  try {
    start(1).catch(reject);
    return await promise;
  } finally {
    timer?.cancel();
    if (running > 0) scope.abort(CANCELLED);
    else scope.close();
  }
}
