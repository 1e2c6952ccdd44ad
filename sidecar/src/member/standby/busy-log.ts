import type { Clock } from "../../base/clock.ts";
import { hasCode } from "../../base/errors.ts";
import type { LogReader } from "../../log/log-types.ts";
import { isUnusableObject } from "../../log/strays.ts";

const PROBE_INTERVAL_MS = 1000;
/** How far ahead to look. A reader that keeps up with the primary is fewer slots behind it. */
const PROBE_SLOTS = 64;

/**
 * Tells a loop that reads to the end of the log when to stop, if the log keeps growing. A reader
 * never finds an empty slot if the primary writes entries as fast as the reader gets them. So this
 * class looks for an empty slot further ahead. A reader that reaches that slot has read everything
 * that existed when it began.
 */
export class BusyLog {
  readonly #reader: LogReader;
  readonly #clock: Clock;
  #probedMs: number;
  #emptySlot = Infinity;

  constructor(reader: LogReader, clock: Clock) {
    this.#reader = reader;
    this.#clock = clock;
    this.#probedMs = clock.monotonicMs();
  }

  /**
   * Returns true if `slot` is known to have been written after this object was created. To find
   * out, it reads a slot further ahead at most once per second, and remembers the first empty one.
   * Call it after each poll.
   */
  async checkCaughtUp(slot: number, signal: AbortSignal): Promise<boolean> {
    if (this.#emptySlot !== Infinity) return slot >= this.#emptySlot;
    if (this.#clock.monotonicMs() - this.#probedMs < PROBE_INTERVAL_MS) return false;

    try {
      const ahead = slot + PROBE_SLOTS;
      if ((await this.#reader.read(ahead, signal)) === undefined) this.#emptySlot = ahead;
    } catch (error) {
      // An unreadable entry is ignored here. A poll reports it if the log gets that far.
      if (!isUnusableObject(error) && !hasCode(error, "FormatTooNew")) throw error;
    }
    this.#probedMs = this.#clock.monotonicMs();
    return false;
  }
}
