const PERIOD_MS = 60_000;

/**
 * Remembers the greatest value of this minute and the one before, so that no reader misses a peak.
 */
export class RecentMaximum {
  readonly #byPeriod = new Map<number, number>();

  add(value: number, nowMs: number): void {
    const period = this.#forgetBefore(nowMs);
    this.#byPeriod.set(period, Math.max(value, this.#byPeriod.get(period) ?? value));
  }

  /** Undefined: there was none. */
  at(nowMs: number): number | undefined {
    this.#forgetBefore(nowMs);
    return this.#byPeriod.size === 0 ? undefined : Math.max(...this.#byPeriod.values());
  }

  #forgetBefore(nowMs: number): number {
    const period = Math.floor(nowMs / PERIOD_MS);
    for (const each of this.#byPeriod.keys())
      if (each !== period && each !== period - 1) this.#byPeriod.delete(each);
    return period;
  }
}
