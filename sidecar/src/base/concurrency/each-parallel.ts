import pMap from "p-map";

/**
 * Runs `work` for each of `items` in their order, at most `parallel` at a time. The first failure
 * aborts the signal of the running calls, and is thrown once they have settled. If `signal` aborts,
 * its reason is thrown instead.
 */
export async function eachParallel<T>(
  items: Iterable<T>,
  parallel: number,
  signal: AbortSignal,
  work: (item: T, signal: AbortSignal) => Promise<void>,
): Promise<void> {
  const stop = new AbortController();
  const inner = AbortSignal.any([signal, stop.signal]);
  const failures: unknown[] = [];

  // If `pMap` saw the failure or the signal, it would reject while other calls still run.
  const attempt = async (item: T): Promise<void> => {
    if (inner.aborted) return;
    try {
      await work(item, inner);
    } catch (error) {
      failures.push(error);
      stop.abort(error);
    }
  };

  await pMap(items, attempt, { concurrency: parallel });
  signal.throwIfAborted();
  if (failures.length > 0) throw failures[0];
}
