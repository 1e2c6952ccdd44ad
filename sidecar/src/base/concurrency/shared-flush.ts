import type { Clock } from "../clock.ts";

/** One caller; it is no longer `open` once it gave up. */
export interface Waiter<T> {
  open: boolean;
  resolve(value: T): void;
  reject(error: unknown): void;
}

/** Callers that one flush serves together. */
export type Batch<T> = readonly Waiter<T>[];

export interface Served<T> {
  readonly value: T;
  readonly waitedMs: number;
}

/**
 * The queue of a group commit: one flush serves every caller that was waiting when it began. The
 * flush takes the batch and settles it.
 */
export class SharedFlush<T> {
  readonly #clock: Clock;
  #waiting: Waiter<T>[] = [];
  #reach: { readonly count: number; readonly reached: () => void } | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get any(): boolean {
    return this.#waiting.some(({ open }) => open);
  }

  get count(): number {
    return this.#waiting.length;
  }

  /** Calls `reached` once, as soon as `count` callers wait. A later call replaces this one. */
  onReach(count: number, reached: () => void): void {
    this.#reach = { count, reached };
  }

  /** Rejects with the signal's reason when it aborts; the other callers keep waiting. */
  wait(signal: AbortSignal): Promise<Served<T>> {
    if (signal.aborted) return Promise.reject(signal.reason);
    const sinceMs = this.#clock.monotonicMs();
    const { promise, resolve, reject } = Promise.withResolvers<Served<T>>();
    const waiter: Waiter<T> = {
      open: true,
      resolve: (value) => resolve({ value, waitedMs: this.#clock.monotonicMs() - sinceMs }),
      reject,
    };
    const onAbort = (): void => {
      waiter.open = false;
      reject(signal.reason);
    };
    signal.addEventListener("abort", onAbort, { once: true });
    this.#waiting.push(waiter);
    if (this.#reach !== undefined && this.#waiting.length >= this.#reach.count) {
      this.#reach.reached();
      this.#reach = undefined;
    }
    return promise.finally(() => signal.removeEventListener("abort", onAbort));
  }

  /** Removes all callers that wait now. Settle them or put them back. */
  take(): Batch<T> {
    const batch = this.#waiting.filter(({ open }) => open);
    this.#waiting = [];
    return batch;
  }

  putBack(batch: Batch<T>): void {
    this.#waiting.push(...batch.filter(({ open }) => open));
  }
}

/** Gives every caller in the batch the result of their shared flush. */
export function resolveAll<T>(batch: Batch<T>, value: T): void {
  for (const waiter of batch) waiter.resolve(value);
}

/** Fails every caller in the batch with the error of their shared flush. */
export function rejectAll<T>(batch: Batch<T>, error: unknown): void {
  for (const waiter of batch) waiter.reject(error);
}
