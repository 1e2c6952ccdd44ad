import pLimit, { type LimitFunction } from "p-limit";

/** Runs at most `count` pieces of work at a time, in the order of the calls. */
export class Semaphore {
  readonly #limit: LimitFunction;

  constructor(count: number) {
    this.#limit = pLimit(count);
  }

  /**
   * Waits for a free permit, and holds it while `work` runs. Rejects at once with the signal's
   * reason if the signal aborts before the permit is granted.
   */
  async use<T>(signal: AbortSignal, work: () => Promise<T>): Promise<T> {
    signal.throwIfAborted();
    return await new Promise((resolve, reject) => {
      const onAbort = (): void => reject(signal.reason);
      signal.addEventListener("abort", onAbort, { once: true });
      this.#limit(() => {
        signal.removeEventListener("abort", onAbort);
        signal.throwIfAborted();
        return work();
      }).then(resolve, reject);
    });
  }
}
