import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/logger.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import type { StandbyAnswers } from "../../log/standby-answers.ts";
import type { LastPiece } from "../tail/named-tails.ts";

/** How many leases the owner of the longer tail gets. It may have a head start of its own to wait. */
const WAIT_LEASES = 4;
/** How many leases the other owner has to report its tail, once the bucket is back. */
const REPORT_LEASES = 3;

export interface TailComparisonDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly leaseMs: number;
  readonly answers: Pick<StandbyAnswers, "reportTail" | "longestTail">;
}

/** The log's last entry, and the last piece in this member's tail. */
export interface OwnTail {
  readonly last: EntryHeader;
  readonly readLastPiece: () => Promise<LastPiece>;
}

/** What this member has reported for one connection of a successor. */
interface Report {
  readonly connection: string;
  readonly piece: number;
  /** The log's last slot at that time. Both owners store and look for reports under it. */
  slot?: number;
  /** Until when this member yields (monotonic). */
  untilMs: number;
  isShorter?: true;
}

/**
 * Lets the longer of the two tails end an epoch (rule 35 in docs/protocol.md). A volume may have
 * been replaced by an older copy. During an outage of the bucket, the log is old too, and doesn't
 * reveal that. So an owner that has to wait tells the other one, through the bucket, where its tail
 * ends.
 */
export class TailComparison {
  readonly #deps: TailComparisonDeps;
  #reported: Report | undefined;

  constructor(deps: TailComparisonDeps) {
    this.#deps = deps;
  }

  /** Returns whether this member must still leave the release after `last` to the other owner. */
  yields(last: EntryHeader | undefined): boolean {
    const { connection, untilMs = -Infinity } = this.#reported ?? {};
    return connection === last?.successor?.connection && this.#deps.clock.monotonicMs() < untilMs;
  }

  /**
   * Reports this member's tail once per entry, and with `mayBeCopy` looks for a longer one. Throws
   * the errors of the bucket and of `readLastPiece`.
   */
  async update(own: OwnTail, mayBeCopy: boolean, signal: AbortSignal): Promise<void> {
    const { clock, leaseMs, logger, answers } = this.#deps;
    const { connection = "", tails, detectionMs = 0 } = own.last.successor ?? {};
    if (this.#reported?.connection !== connection) {
      const { number: piece, aheadMs } = await own.readLastPiece();
      // Without an outage, the log reveals an older copy, and nobody has to wait.
      const waits = mayBeCopy && aheadMs > detectionMs;
      const untilMs = waits ? clock.monotonicMs() + REPORT_LEASES * leaseMs : -Infinity;
      this.#reported = { connection, piece, untilMs };
    }

    const reported = this.#reported;
    const { slot } = own.last;
    if (reported.slot !== slot && reported.piece > (tails?.logged ?? 0)) {
      await answers.reportTail(slot, connection, reported.piece, signal);
    }
    reported.slot = slot;
    if (!mayBeCopy || reported.isShorter) return;
    const longest = await answers.longestTail(slot, connection, signal);
    if (longest <= Math.max(reported.piece, tails?.logged ?? 0)) return;
    reported.isShorter = true;
    reported.untilMs = clock.monotonicMs() + WAIT_LEASES * leaseMs;
    logger.warn(
      { piece: reported.piece, longest },
      "The other tail has later writes than this member's, so its owner goes first",
    );
  }
}
