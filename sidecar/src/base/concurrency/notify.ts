import type { Clock } from "../clock.ts";

/**
 * Lets tasks wait for a change: `notify` wakes every waiter. To miss nothing, read `count` before
 * you check a condition, and pass it as `since` when you wait for the condition to change.
 */
export class Notify {
  #waiters = new Set<() => void>();
  #count = 0;

  /** Returns how often `notify` was called. */
  get count(): number {
    return this.#count;
  }

  /** Increments `count`, and wakes everyone who is waiting now. */
  notify(): void {
    this.#count += 1;
    const waiters = this.#waiters;
    this.#waiters = new Set();
    for (const wake of waiters) wake();
  }

  /** Calls `wake` at the next `notify`, unless the returned function is called first. */
  once(wake: () => void): () => void {
    this.#waiters.add(wake);
    return () => {
      this.#waiters.delete(wake);
    };
  }

  /**
   * Resolves as soon as `count` is no longer `since`: by default, at the next `notify`. Rejects
   * with the signal's reason.
   */
  wait(signal: AbortSignal, since: number = this.#count): Promise<void> {
    return new Promise((resolve, reject) => {
      if (this.#count !== since) {
        resolve();
        return;
      }
      if (signal.aborted) {
        reject(signal.reason);
        return;
      }

      const wake = (): void => {
        signal.removeEventListener("abort", onAbort);
        resolve();
      };
      const onAbort = (): void => {
        this.#waiters.delete(wake);
        reject(signal.reason);
      };
      this.#waiters.add(wake);
      signal.addEventListener("abort", onAbort, { once: true });
    });
  }
}

/** The notification that ends `sleepOrNotified` early. */
export interface NotifiedSince {
  readonly notify: Notify;
  /** `notify.count` from before the caller's check. If it has changed, the sleep ends at once. */
  readonly since: number;
}

/** Sleeps until `ms` have passed, `notify` was called or `signal` aborts; an abort doesn't throw. */
export async function sleepOrNotified(
  clock: Clock,
  ms: number,
  { notify, since }: NotifiedSince,
  signal: AbortSignal,
): Promise<void> {
  if (notify.count !== since || signal.aborted) return;
  await new Promise<void>((resolve) => {
    const wake = (): void => {
      timer.cancel();
      stopWaiting();
      signal.removeEventListener("abort", wake);
      resolve();
    };
    const timer = clock.after(ms, wake);
    const stopWaiting = notify.once(wake);
    signal.addEventListener("abort", wake);
  });
}
