import type { Clock } from "../../base/clock.ts";
import { PROGRESS_BYTES, PROGRESS_WINDOW_MS } from "../rules/start-limit.ts";

/**
 * Watches a counter of the bytes that the master has moved. It is asked only while something looks
 * wrong, because the counters are not free.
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

  /** Whether the master has moved a MiB in the last `ms`. The first call only begins to look. */
  hasMoved(ms: number): boolean {
    const [nowMs, diskBytes] = [this.#clock.monotonicMs(), this.#bytes()];
    const isOld = nowMs - this.#window.sinceMs > PROGRESS_WINDOW_MS;
    if (!isOld && diskBytes - this.#window.bytes >= PROGRESS_BYTES) this.#movedMs = nowMs;
    if (isOld || this.#movedMs === nowMs) this.#window = { bytes: diskBytes, sinceMs: nowMs };
    return nowMs - this.#movedMs < ms;
  }
}
