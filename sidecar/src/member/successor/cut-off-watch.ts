import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/logger.ts";
import type { EntryHeader } from "../../log/format/entry.ts";

/** A primary that alone lacks the bucket is replaced after this time. */
const CUT_OFF_MS_MAX = 60_000;
const TEST_EVERY_MS = 10_000;
/** A longer gap between two successful tests may hide an outage that both members have shared. */
const GAP_MS_MAX = 2 * TEST_EVERY_MS;

export interface CutOffWatchDeps {
  readonly clock: Clock;
  readonly logger: Logger;
}

/** What the watch needs from the member after each poll of the log. */
export interface CutOffFacts {
  /** A failover would serve clients at least as well as the primary does. */
  readonly mayReplace: boolean;
  /** Sends a test PUT request, and rejects if the bucket would not accept a claim. */
  readonly tryPut: () => Promise<void>;
}

/**
 * Lets the successor find out that only the primary is cut off from the bucket (rule 34 in
 * docs/protocol.md). Such a primary serves, but its backlog grows until writes must wait. The
 * successor can upload that backlog, so it then withholds its grants and ends the epoch.
 */
export class CutOffWatch {
  readonly #deps: CutOffWatchDeps;
  /** The tests that have succeeded in a row while the log ended at `slot`. Times are monotonic. */
  #tests: { readonly slot: number; readonly firstMs: number; lastMs: number } | undefined;
  #mayReplace = false;

  constructor(deps: CutOffWatchDeps) {
    this.#deps = deps;
  }

  /** Returns whether the successor must withhold its grants. That ends if the bucket fails again. */
  get isDue(): boolean {
    if (this.#tests === undefined || !this.#mayReplace) return false;
    const { firstMs, lastMs } = this.#tests;
    const isCurrent = this.#deps.clock.monotonicMs() - lastMs < GAP_MS_MAX;
    return isCurrent && lastMs - firstMs >= CUT_OFF_MS_MAX;
  }

  /**
   * Sends a test PUT request if one is due. Call it after each poll, with the log's last entry if
   * its writer says that it is cut off, and this member is its successor. Throws the errors of the
   * bucket.
   */
  async update(last: EntryHeader | undefined, { mayReplace, tryPut }: CutOffFacts): Promise<void> {
    const { clock, logger } = this.#deps;
    const sinceMs = clock.monotonicMs() - (this.#tests?.lastMs ?? -Infinity);
    if (last?.slot !== this.#tests?.slot || sinceMs >= GAP_MS_MAX) this.#tests = undefined;
    if (last === undefined || (this.#tests !== undefined && sinceMs < TEST_EVERY_MS)) return;

    const wasDue = this.isDue;
    try {
      await tryPut();
    } catch (error) {
      this.#tests = undefined;
      throw error;
    }
    const nowMs = clock.monotonicMs();
    this.#tests = { slot: last.slot, firstMs: this.#tests?.firstMs ?? nowMs, lastMs: nowMs };
    this.#mayReplace = mayReplace;
    if (wasDue || !this.isDue) return;
    const { member } = last.writer;
    logger.warn(
      { primary: member },
      `${member} has not reached the bucket for a minute, and this member has. It stops answering pings, and will end the epoch`,
    );
  }
}
