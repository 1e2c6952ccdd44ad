const PERIOD_MS = 60_000;

/**
 * Remembers the greatest value of this minute and the one before, so that no reader misses a peak.
 */
export class RecentMaximum {
  readonly #byPeriod = new Map<number, number>();

  /** Records a value that was measured at `nowMs`. */
  add(value: number, nowMs: number): void {
    const period = this.#forgetBefore(nowMs);
    this.#byPeriod.set(period, Math.max(value, this.#byPeriod.get(period) ?? value));
  }

  /**
   * Returns the greatest value of the minute of `nowMs` and the one before, or undefined if there
   * is none. Forgets all other values.
   */
  at(nowMs: number): number | undefined {
    this.#forgetBefore(nowMs);
    return this.#byPeriod.size === 0 ? undefined : Math.max(...this.#byPeriod.values());
  }

  /**
   * Forgets the values of all minutes but that of `nowMs` and the one before. Returns `nowMs` in
   * whole minutes.
   */
  #forgetBefore(nowMs: number): number {
    const period = Math.floor(nowMs / PERIOD_MS);
    for (const each of this.#byPeriod.keys()) {
      if (each !== period && each !== period - 1) this.#byPeriod.delete(each);
    }
    return period;
  }
}
