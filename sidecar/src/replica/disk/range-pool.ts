/**
 * A semaphore that limits how many byte ranges of downloads are in memory, from their request until
 * they are written. Permits are granted in the order of the requests, so the first range of a file
 * never waits for a later one.
 */
export class RangePool {
  readonly #permits: number;
  #free: number;
  readonly #waiting: (() => void)[] = [];

  constructor(permits: number) {
    this.#permits = permits;
    this.#free = permits;
  }

  /** Returns the total number of permits, including those in use. */
  get permits(): number {
    return this.#permits;
  }

  /** Takes a permit, and waits for one if none is free. */
  async acquire(): Promise<void> {
    if (this.#free > 0) {
      this.#free--;
      return;
    }
    await new Promise<void>((resolve) => this.#waiting.push(resolve));
  }

  /** Gives a permit back. The caller that has waited longest gets it, if any is waiting. */
  release(): void {
    const next = this.#waiting.shift();
    if (next === undefined) this.#free++;
    else next();
  }
}
