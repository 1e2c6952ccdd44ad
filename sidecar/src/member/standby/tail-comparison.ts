import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/logger.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import type { StandbyAnswers } from "../../log/standby-answers.ts";
import type { LastPiece } from "../tail/named-tails.ts";

/** How many leases the owner of the longer tail gets. It may have a head start of its own to wait. */
const WAIT_LEASES = 4;
/** How many leases the other owner has to report its tail, once the bucket is back. */
const REPORT_LEASES = 3;
/** A waiting member sends a test PUT request after this many leases. */
const REPEAT_LEASES = 1 / 2;
/** A longer gap between two of them may hide an outage, in which the other owner could do nothing. */
const GAP_LEASES_MAX = 2;

export interface TailComparisonDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly leaseMs: number;
  readonly nonce: string;
  readonly answers: Pick<StandbyAnswers, "reportTail" | "longestTail" | "tryPut">;
  /** Returns whether this process is the successor that the entry names, and so is no copy. */
  readonly hasGranted: (last: EntryHeader) => boolean;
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
  /** For how many leases this member yields while the bucket takes its PUT requests. */
  waitLeases: number;
  /** When that wait began, and when the bucket last took a PUT request (monotonic). */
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
    const { clock, leaseMs, hasGranted } = this.#deps;
    const { connection, waitLeases = 0, sinceMs = 0, storedMs = 0 } = this.#reported ?? {};
    if (last === undefined || connection !== last.successor?.connection) return false;
    if (waitLeases === 0 || hasGranted(last)) return false;

    const nowMs = clock.monotonicMs();
    return nowMs < sinceMs + waitLeases * leaseMs || nowMs - storedMs > GAP_LEASES_MAX * leaseMs;
  }

  /**
   * Reports this member's tail, and looks for a longer one if it may be a copy. Throws the errors
   * of the bucket and of `readLastPiece`.
   */
  async update(own: OwnTail, signal: AbortSignal): Promise<void> {
    const { clock, logger, answers, hasGranted } = this.#deps;
    const mayBeCopy = !hasGranted(own.last);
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
   * Stores the report once per entry if the log lacks a piece. While this member has a wait, it
   * also keeps testing the bucket, and begins the wait anew after an outage.
   */
  async #report(reported: Report, last: EntryHeader, signal: AbortSignal): Promise<void> {
    const { clock, leaseMs, answers, nonce } = this.#deps;
    const isNew =
      reported.slot !== last.slot && reported.piece > (last.successor?.tails?.logged ?? 0);
    const isDue = clock.monotonicMs() - reported.storedMs >= REPEAT_LEASES * leaseMs;
    if (!isNew && !(reported.waitLeases > 0 && isDue)) return;

    // A report is empty, so a full store may take it although it takes no entry.
    if (isNew) await answers.reportTail(last.slot, reported.connection, reported.piece, signal);
    else await answers.tryPut(last.slot, nonce, signal);
    const nowMs = clock.monotonicMs();
    if (nowMs - reported.storedMs > GAP_LEASES_MAX * leaseMs) reported.sinceMs = nowMs;
    reported.storedMs = nowMs;
    reported.slot = last.slot;
  }
}
