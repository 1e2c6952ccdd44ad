/**
 * Callbacks in the place of a promise, for the path of a write. That path runs on cold CPU caches,
 * where each `await` and each listener on a signal takes microseconds, and it has a dozen layers.
 */

/** The receiver of one result. It may be called before the request has returned. */
export interface Resolvers<T> {
  resolve(value: T): void;
  reject(error: unknown): void;
}

/**
 * Calls `request`, and returns its result as a promise. If `signal` aborts first, it calls `reject`
 * on the object that `request` has returned. That object must then reject the given resolvers.
 */
export function promiseOf<T>(
  signal: AbortSignal,
  request: (resolvers: Resolvers<T>) => Pick<Resolvers<unknown>, "reject">,
): Promise<T> {
  if (signal.aborted) return Promise.reject(signal.reason);
  const result = Promise.withResolvers<T>();
  const pending = request(result);
  const onAbort = (): void => pending.reject(signal.reason);
  signal.addEventListener("abort", onAbort, { once: true });
  return result.promise.finally(() => signal.removeEventListener("abort", onAbort));
}
