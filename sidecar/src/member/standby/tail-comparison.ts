import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/logger.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import type { StandbyAnswers } from "../../log/standby-answers.ts";
import type { LastPiece } from "../tail/named-tails.ts";

/** How many leases the owner of the longer tail gets. It may have a head start of its own to wait. */
const WAIT_LEASES = 4;
/** How many leases the other owner has to report its tail, once the bucket is back. */
const REPORT_LEASES = 3;
/** A waiting member repeats its report after this many leases, to see that the bucket takes it. */
const REPEAT_LEASES = 1 / 2;
/** A longer gap between two reports may hide an outage, in which the other owner could do nothing. */
const GAP_LEASES_MAX = 2;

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
  /** For how many leases this member yields while the bucket takes its reports. */
  waitLeases: number;
  /** When that wait began, and when the bucket last took a report (monotonic). */
  sinceMs: number;
  storedMs: number;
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
    const { clock, leaseMs } = this.#deps;
    const reported = this.#reported;
    if (reported === undefined || reported.connection !== last?.successor?.connection) return false;
    return (
      reported.waitLeases > 0 &&
      clock.monotonicMs() < reported.sinceMs + reported.waitLeases * leaseMs
    );
  }

  /**
   * Reports this member's tail, and with `mayBeCopy` looks for a longer one. Throws the errors of
   * the bucket and of `readLastPiece`.
   */
  async update(own: OwnTail, mayBeCopy: boolean, signal: AbortSignal): Promise<void> {
    const { clock, logger, answers } = this.#deps;
    const { connection = "", tails, detectionMs = 0 } = own.last.successor ?? {};
    if (this.#reported?.connection !== connection) {
      const { number: piece, aheadMs } = await own.readLastPiece();
      // Without an outage, the log reveals an older copy, and nobody has to wait.
      const waitLeases = mayBeCopy && aheadMs > detectionMs ? REPORT_LEASES : 0;
      this.#reported = { connection, piece, waitLeases, sinceMs: Infinity, storedMs: -Infinity };
    }

    const reported = this.#reported;
    await this.#report(reported, own.last, signal);
    if (!mayBeCopy || reported.waitLeases === WAIT_LEASES) return;
    const longest = await answers.longestTail(own.last.slot, connection, signal);
    if (longest <= Math.max(reported.piece, tails?.logged ?? 0)) return;
    reported.waitLeases = WAIT_LEASES;
    reported.sinceMs = clock.monotonicMs();
    logger.warn(
      { piece: reported.piece, longest },
      "The other tail has later writes than this member's, so its owner goes first",
    );
  }

  /**
   * Stores the report once per entry if the log lacks a piece, and again and again while this
   * member has a wait. That wait begins anew after an outage, even one in which the log could be
   * read.
   */
  async #report(reported: Report, last: EntryHeader, signal: AbortSignal): Promise<void> {
    const { clock, leaseMs, answers } = this.#deps;
    const isNew =
      reported.slot !== last.slot && reported.piece > (last.successor?.tails?.logged ?? 0);
    const isDue = clock.monotonicMs() - reported.storedMs >= REPEAT_LEASES * leaseMs;
    if (!isNew && !(reported.waitLeases > 0 && isDue)) return;

    await answers.reportTail(last.slot, reported.connection, reported.piece, signal);
    const nowMs = clock.monotonicMs();
    if (nowMs - reported.storedMs > GAP_LEASES_MAX * leaseMs) reported.sinceMs = nowMs;
    reported.storedMs = nowMs;
    reported.slot = last.slot;
  }
}
