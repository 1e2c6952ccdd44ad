import { assert } from "../base/assert.ts";
import type { Clock } from "../base/clock.ts";
import { MetaMasterError } from "../base/errors.ts";
import type { Position, ReadEntry } from "./format/entry.ts";
import type { LogReader } from "./log-types.ts";

/**
 * How long an empty slot proves the end of the log. No entry is deleted in such a short time after
 * it was written, because the grace period of a trim is longer.
 */
const END_VALID_MS = 30_000;

/**
 * How long the log may be silent before a listing checks that the next entries were not lost. An
 * entry that arrives proves it for free.
 */
const GAP_CHECK_MS = 60_000;

/** Reads the log from a position on and verifies the chain. Tells the end of the log from a gap. */
export class EntryStream {
  readonly #reader: LogReader;
  readonly #clock: Pick<Clock, "monotonicMs">;
  #position: Position;
  /** When the end of the log was last known. */
  #endSeenMs = -Infinity;
  /** When an entry or a listing last showed that none is missing. */
  #completeMs = -Infinity;

  constructor(reader: LogReader, clock: Pick<Clock, "monotonicMs">, after: Position) {
    this.#reader = reader;
    this.#clock = clock;
    this.#position = after;
  }

  /**
   * Returns the position of the entry that `next` returned last, or at first the start position.
   */
  get position(): Position {
    return this.#position;
  }

  /**
   * Reads the next entry and advances, or returns undefined at the end of the log. At an empty slot
   * it occasionally lists the bucket to rule out a gap.
   *
   * Throws what `LogReader.next` does, `LogGap` (corrupt), and `TrimmedAway` (conflict) if the next
   * entries were trimmed. After an error the next call reads the same entry.
   */
  async next(signal: AbortSignal): Promise<ReadEntry | undefined> {
    const nowMs = this.#clock.monotonicMs();
    const entry = await this.#reader.next(this.#position, signal);
    if (entry !== undefined) {
      assert(
        entry.position.slot === this.#position.slot + 1,
        "the reader has skipped or repeated a slot",
      );
      this.#position = entry.position;
      this.#completeMs = nowMs;
      return entry;
    }

    // If we saw the end recently, no later entry can be trimmed yet, so the slot was never written.
    const isEnd = nowMs - this.#endSeenMs < END_VALID_MS;
    if (isEnd) this.#endSeenMs = nowMs;
    if (isEnd && nowMs - this.#completeMs < GAP_CHECK_MS) return undefined;

    if ((await this.#reader.findGap(this.#position.slot + 1, signal)) === "trimmed") {
      throw trimmedAway(this.#position);
    }
    this.#endSeenMs = nowMs;
    this.#completeMs = nowMs;
    return undefined;
  }
}

/** Builds the error for a reader that must continue from a snapshot. */
export function trimmedAway(position: Position): MetaMasterError {
  return new MetaMasterError(
    "TrimmedAway",
    `The log entries after slot ${position.slot} were deleted. A newer snapshot covers them.`,
    { details: { slot: position.slot } },
  );
}
