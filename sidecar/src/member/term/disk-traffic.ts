import type { Clock } from "../../base/clock.ts";
import { PROGRESS_BYTES, PROGRESS_WINDOW_MS } from "../rules/start-limit.ts";

/**
 * Watches a counter of the bytes that the master has read or written. Reading such counters has a
 * cost, so callers sample them only while something looks wrong.
 */
export class DiskTraffic {
  readonly #clock: Clock;
  readonly #bytes: () => number;
  #window = { bytes: 0, sinceMs: -Infinity };
  #movedMs = -Infinity;

  constructor(clock: Clock, bytes: () => number) {
    this.#clock = clock;
    this.#bytes = bytes;
  }

  /**
   * Samples the counter, and returns whether a sample in the last `ms` found it grown by a MiB.
   * That growth must happen within 10 s. The first call only sets the baseline, and returns false.
   */
  sampleActivity(ms: number): boolean {
    const nowMs = this.#clock.monotonicMs();
    const diskBytes = this.#bytes();
    const isOld = nowMs - this.#window.sinceMs > PROGRESS_WINDOW_MS;
    if (!isOld && diskBytes - this.#window.bytes >= PROGRESS_BYTES) this.#movedMs = nowMs;
    if (isOld || this.#movedMs === nowMs) this.#window = { bytes: diskBytes, sinceMs: nowMs };
    return nowMs - this.#movedMs < ms;
  }
}
