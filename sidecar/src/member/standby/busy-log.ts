import type { Clock } from "../../base/clock.ts";
import { hasCode } from "../../base/errors.ts";
import type { LogReader } from "../../log/log-types.ts";
import { isUnusableObject } from "../../log/strays.ts";

const PROBE_INTERVAL_MS = 1000;
/** A reader that keeps up with the primary is fewer slots behind it. */
const PROBE_SLOTS = 64;

/**
 * A reader never finds an empty slot if the primary needs no longer for a put than the reader for a
 * get. So a loop that reads to the end also looks for an empty slot further ahead.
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

  /** Call it after each poll. True if `slot` was written after this object was made. */
  async isNew(slot: number, signal: AbortSignal): Promise<boolean> {
    if (this.#emptySlot !== Infinity) return slot >= this.#emptySlot;
    if (this.#clock.monotonicMs() - this.#probedMs < PROBE_INTERVAL_MS) return false;
    try {
      const ahead = slot + PROBE_SLOTS;
      if ((await this.#reader.read(ahead, signal)) === undefined) this.#emptySlot = ahead;
    } catch (error) {
      // A poll reports it if the log gets there.
      if (!isUnusableObject(error) && !hasCode(error, "FormatTooNew")) throw error;
    }
    this.#probedMs = this.#clock.monotonicMs();
    return false;
  }
}
