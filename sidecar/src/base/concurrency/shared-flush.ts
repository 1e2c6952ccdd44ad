import type { Clock } from "../clock.ts";

/** A caller that waits for a flush. `open` becomes false when it gives up. */
export interface Waiter<T> {
  open: boolean;
  resolve(value: T): void;
  reject(error: unknown): void;
}

/** Callers that one flush serves together. */
export type Batch<T> = readonly Waiter<T>[];

/** The result of a flush, and how long one caller has waited for it. */
export interface FlushOutcome<T> {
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
  wait(signal: AbortSignal): Promise<FlushOutcome<T>> {
    if (signal.aborted) return Promise.reject(signal.reason);

    const sinceMs = this.#clock.monotonicMs();
    const { promise, resolve, reject } = Promise.withResolvers<FlushOutcome<T>>();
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

/** Gives every caller in the batch the result of their shared flush. */
export function resolveAll<T>(batch: Batch<T>, value: T): void {
  for (const waiter of batch) waiter.resolve(value);
}

/** Fails every caller in the batch with the error of their shared flush. */
export function rejectAll<T>(batch: Batch<T>, error: unknown): void {
  for (const waiter of batch) waiter.reject(error);
}
