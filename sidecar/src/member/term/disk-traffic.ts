import type { Clock } from "../../base/clock.ts";
import type { Master } from "../master.ts";
import { PROGRESS_BYTES, PROGRESS_WINDOW_MS } from "../rules/start-limit.ts";

/**
 * Tells a master that waits for its own compactions or reads from one that is stuck. It is asked
 * only while something looks wrong, because the counters are not free.
 */
export class DiskTraffic {
  readonly #clock: Clock;
  readonly #master: Pick<Master, "usage">;
  #window = { bytes: 0, sinceMs: -Infinity };
  #movedMs = -Infinity;

  constructor(clock: Clock, master: Pick<Master, "usage">) {
    this.#clock = clock;
    this.#master = master;
  }

  /** Whether the master has moved a MiB in the last `ms`. The first call only begins to look. */
  hasMoved(ms: number): boolean {
    const [nowMs, { diskBytes }] = [this.#clock.monotonicMs(), this.#master.usage()];
    const isOld = nowMs - this.#window.sinceMs > PROGRESS_WINDOW_MS;
    if (!isOld && diskBytes - this.#window.bytes >= PROGRESS_BYTES) this.#movedMs = nowMs;
    if (isOld || this.#movedMs === nowMs) this.#window = { bytes: diskBytes, sinceMs: nowMs };
    return nowMs - this.#movedMs < ms;
  }
}
