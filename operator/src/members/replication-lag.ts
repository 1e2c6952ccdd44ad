import type { Clock } from "../../../sidecar/src/base/clock.ts";

/** Enough for several minutes at one observation per second. */
const OBSERVATIONS_MAX = 300;

/**
 * Measures how many seconds a standby is behind: the time since the primary was first seen beyond
 * the standby's slot. It is as precise as the observations are frequent.
 */
export class ReplicationLag {
  readonly #clock: Pick<Clock, "monotonicMs">;
  #observations: { readonly atMs: number; readonly slot: number }[] = [];

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  /**
   * Records when the primary was first seen at this slot. If the slot is lower than the last one,
   * it forgets all earlier observations.
   */
  observePrimary(slot: number): void {
    const last = this.#observations.at(-1);
    if (last?.slot === slot) return;
    // A smaller slot belongs to a new primary. Observations of the old one say nothing about it.
    if (last !== undefined && slot < last.slot) this.#observations = [];
    this.#observations.push({ atMs: this.#clock.monotonicMs(), slot });
    if (this.#observations.length > OBSERVATIONS_MAX) this.#observations.shift();
  }

  /**
   * Returns how many seconds a standby at `slot` is behind, or 0 if it has caught up. Returns
   * undefined if no primary was observed, or if the standby was already behind at the oldest
   * observation.
   */
  secondsBehind(slot: number): number | undefined {
    const at = this.#observations.findIndex((each) => each.slot > slot);
    if (at < 0) return this.#observations.length === 0 ? undefined : 0;
    const first = this.#observations[at];
    return first === undefined || at === 0 ? undefined : this.#secondsSince(first.atMs);
  }

  /**
   * Returns a lower bound of the lag in seconds, for a standby at `slot` that was already behind at
   * the oldest observation. Returns undefined for any other standby.
   */
  secondsBehindMin(slot: number): number | undefined {
    const [first] = this.#observations;
    return first === undefined || first.slot <= slot ? undefined : this.#secondsSince(first.atMs);
  }

  /** Returns the seconds since a time of the monotonic clock, rounded to one decimal. */
  #secondsSince(ms: number): number {
    return Math.round((this.#clock.monotonicMs() - ms) / 100) / 10;
  }
}
