import type { Clock, Timer } from "../clock.ts";
import { isKind } from "../errors.ts";
import { CANCELLED, Scope } from "./scope.ts";

/** When `hedge` starts another attempt. */
export interface HedgeOptions {
  readonly clock: Clock;
  readonly signal?: AbortSignal | undefined;
  /** For each extra attempt, how long to wait for an answer after the attempt before it. */
  readonly delaysMs: readonly number[];
  /** Called before each extra attempt. If it returns false, no more attempts are started. */
  readonly mayRepeat?: () => boolean;
}

/**
 * Runs `work` as a hedged request: while there is no answer, it starts more attempts beside the
 * first, because now and then a request is never answered. It returns the first result, and aborts
 * the other attempts.
 *
 * A transient error is thrown only once no other attempt runs, and any other error at once. Use
 * `retry` to repeat work that has failed. Several attempts may take effect, so `work` must be safe
 * to repeat.
 */
export async function hedge<T>(
  { clock, signal, delaysMs, mayRepeat = () => true }: HedgeOptions,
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
    const delayMs = delaysMs[attempt - 1];
    if (delayMs !== undefined) {
      timer = clock.after(delayMs, () => {
        start(attempt + 1).catch(reject);
      });
    }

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
