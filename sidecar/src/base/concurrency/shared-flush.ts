import { promiseOf, type Resolvers } from "./resolvers.ts";

/** A caller that waits for a flush. `open` becomes false when it gives up. */
export interface Waiter<T> extends Resolvers<T> {
  readonly open: boolean;
}

/** Callers that one flush serves together. */
export type Batch<T> = readonly Waiter<T>[];

/**
 * The queue of a group commit: one flush serves every caller that was waiting when it began. The
 * flush takes the batch and settles it.
 */
export class SharedFlush<T> {
  #waiting: Waiter<T>[] = [];
  #reach: { readonly count: number; readonly reached: () => void } | undefined;

  /** Whether at least one caller is queued that has not given up. */
  get hasWaiters(): boolean {
    return this.#waiting.some(({ open }) => open);
  }

  /** Returns the number of queued callers, including those that have given up. */
  get count(): number {
    return this.#waiting.length;
  }

  /**
   * Registers `reached` to be called once, when a new caller brings the queue to at least `count`.
   * Replaces an earlier registration.
   */
  onReach(count: number, reached: () => void): void {
    this.#reach = { count, reached };
  }

  /**
   * Queues the caller for the next flush, and resolves with the result of that flush. Rejects with
   * the signal's reason when it aborts, while the other callers keep waiting.
   */
  wait(signal: AbortSignal): Promise<T> {
    return waitAs(signal, (waiter) => this.add(waiter));
  }

  /** Queues a caller for the next flush. */
  add(waiter: Waiter<T>): void {
    this.#waiting.push(waiter);
    if (this.#reach !== undefined && this.#waiting.length >= this.#reach.count) {
      this.#reach.reached();
      this.#reach = undefined;
    }
  }

  /** Empties the queue, and returns the callers that still wait. Settle them or put them back. */
  take(): Batch<T> {
    const batch = this.#waiting.filter(({ open }) => open);
    this.#waiting = [];
    return batch;
  }

  /** Queues the callers of a taken batch again, except those that have given up. */
  putBack(batch: Batch<T>): void {
    this.#waiting.push(...batch.filter(({ open }) => open));
  }
}

/** Passes a new waiter to `add`, and returns its result. The waiter gives up if `signal` aborts. */
export function waitAs<T>(signal: AbortSignal, add: (waiter: Waiter<T>) => void): Promise<T> {
  return promiseOf(signal, (resolvers) => {
    const waiter = {
      open: true,
      resolve: (value: T) => resolvers.resolve(value),
      reject: (error: unknown) => {
        waiter.open = false;
        resolvers.reject(error);
      },
    };
    add(waiter);
    return waiter;
  });
}

/** Gives every caller in the batch the result of their shared flush. */
export function resolveAll<T>(batch: Batch<T>, value: T): void {
  for (const waiter of batch) waiter.resolve(value);
}

/** Fails every caller in the batch with the error of their shared flush. */
export function rejectAll<T>(batch: Batch<T>, error: unknown): void {
  for (const waiter of batch) waiter.reject(error);
}
