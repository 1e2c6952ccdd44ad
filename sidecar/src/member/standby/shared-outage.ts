import type { Timer } from "../../base/clock.ts";
import { hasCode } from "../../base/errors.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import type { ReceivedPing } from "../successor/connected-primary.ts";
import { HeadStart } from "./head-start.ts";

/**
 * After this fraction of the lease, the primary's heartbeat is overdue. An idle primary appends
 * after a third of the lease, and a poll may come a tenth later.
 */
const OVERDUE_OF_LEASE = 0.45;
/** After this fraction of `failover.detection`, three pings in a row are missing. */
const OVERDUE_OF_DETECTION = 1 / 5;

interface SharedOutageDeps {
  readonly config: MemberConfig;
  readonly deps: Pick<MemberDeps, "clock" | "logger" | "election" | "peers">;
  readonly replication: Pick<Replication, "onAnswer" | "standbyAnswers">;
  readonly stop: AbortSignal;
}

/**
 * Detects outages that this standby may share with the primary. It tells `HeadStart` whether the
 * standby can reach the bucket and the Lease, and decides whether the old primary needs its head
 * start.
 */
export class SharedOutage {
  readonly headStart: HeadStart;
  readonly #deps: SharedOutageDeps;
  /** The log's last entry, if its writer is another member that may still have writes. */
  #last: { readonly header: EntryHeader; readonly readMs: number } | undefined;
  #observedSlot: number | undefined;
  /** The result of this standby's test PUT request since the log's last entry. */
  #puts: "Unknown" | "Work" | "Fail" = "Unknown";
  #isReported = false;
  /** The primary's last ping, and when it arrived. */
  #ping: (ReceivedPing & { readonly atMs: number }) | undefined;
  /** Set while the next ping is awaited, and is not overdue yet. */
  #overdue: Timer | undefined;

  /** Subscribes to the bucket's answers. With `hasRebooted`, a head start begins at once. */
  constructor(deps: SharedOutageDeps, hasRebooted: boolean) {
    const { clock, election, peers } = deps.deps;
    const rebootedMs = hasRebooted ? clock.monotonicMs() : undefined;
    this.#deps = deps;
    this.headStart = new HeadStart(deps.config, peers !== undefined, rebootedMs);
    deps.replication.onAnswer(() => {
      const isWithoutLease = hasCode(election.ineligibleReason, "LeaseUnreachable");
      this.headStart.recordAnswer(clock.monotonicMs(), isWithoutLease || this.#puts === "Fail");
    });
  }

  /**
   * Records the log's last entry, to know whether there is an old primary to wait for, and resets
   * the result of `checkPuts`. Entries must come in order, but the last one may be repeated.
   */
  observe(header: EntryHeader): void {
    const { config, deps } = this.#deps;
    if (header.slot === this.#observedSlot) return;
    this.#observedSlot = header.slot;
    const isOver = header.kind === "release" || header.writer.member === config.member;
    this.#last = isOver ? undefined : { header, readMs: deps.clock.monotonicMs() };
    this.#puts = "Unknown";
  }

  /** Records a ping of the primary, and restarts the timer that notices when the pings stop. */
  recordPing(ping: ReceivedPing): void {
    const { clock } = this.#deps.deps;
    this.#ping = { ...ping, atMs: clock.monotonicMs() };
    this.#overdue?.cancel();
    this.#overdue = clock.after(ping.detectionMs * OVERDUE_OF_DETECTION, () =>
      this.recordMissingPings(),
    );
  }

  /**
   * Records that the pings have stopped, and causes a poll of the log. An outage counts from the
   * last ping on, because it may be what has stopped them. So call this as early as possible: the
   * time until the poll's answer looks like an outage.
   */
  recordMissingPings(): void {
    if (this.#ping === undefined || this.#overdue === undefined) return;
    this.#overdue.cancel();
    this.#overdue = undefined;
    this.headStart.markDueSince(this.#ping.atMs);
    this.#deps.deps.election.changed.notify();
  }

  /**
   * Returns whether the primary's pings have stopped within the last `failover.detection`. The log
   * should then be polled often, so that neither an outage nor the primary's return goes
   * unnoticed.
   */
  get arePingsMissing(): boolean {
    if (this.#ping === undefined || this.#overdue !== undefined) return false;
    return this.#deps.deps.clock.monotonicMs() < this.#ping.atMs + this.#ping.detectionMs;
  }

  /** Cancels the timer that waits for the next ping. */
  end(): void {
    this.#overdue?.cancel();
  }

  /** Records that the bucket has denied a PUT request, so that `checkPuts` tests it from now on. */
  recordDeniedPut(): void {
    this.#puts = "Fail";
  }

  /**
   * Sends a test PUT request if the primary's heartbeat is overdue and this standby `canTakeOver`,
   * and records the result, because a readable bucket may still refuse the writes of all members.
   * After a failure, every call tries again. After a success, none does until the log has a new
   * entry.
   *
   * `claim` is the slot of the last claim. Throws the errors of the bucket, so a member whose test
   * fails doesn't ask for the Lease.
   */
  async checkPuts(claim: number, canTakeOver: boolean): Promise<void> {
    const { config, deps, replication, stop } = this.#deps;
    const quietMs = deps.clock.monotonicMs() - (this.#last?.readMs ?? Infinity);
    // With a Lease, the primary outlasts such an outage. A successor that has all acknowledged
    // writes gives no head start, whatever the result.
    const matters =
      config.settings.election === "Log" && canTakeOver && !this.hasAcknowledgedWrites;
    const isDue = matters && quietMs >= config.leaseMs * OVERDUE_OF_LEASE;
    if (this.#puts === "Work" || (this.#puts === "Unknown" && !isDue)) return;

    try {
      await replication.standbyAnswers.tryPut(claim, config.nonce, stop);
      this.#puts = "Work";
    } catch (error) {
      this.#puts = "Fail";
      throw error;
    }
  }

  /** Returns for how many milliseconds this standby must still let the old primary go first, or 0. */
  get headStartLeftMs(): number {
    if (this.#last === undefined || this.hasAcknowledgedWrites) return 0;
    return this.headStart.leftMs(this.#deps.deps.clock.monotonicMs(), this.#ping?.atMs);
  }

  /**
   * Returns whether every write that the primary's master has acknowledged is known to be in the
   * log or in this member's tail. That holds for the successor of a protected master. A head start
   * would then save no write that a client relies on.
   */
  get hasAcknowledgedWrites(): boolean {
    const named = this.#last?.header.successor?.connection;
    return this.#ping?.isProtected === true && this.#ping.connection === named;
  }

  /**
   * Records a successful poll of the log, and returns whether this standby must still let the old
   * primary go first. Logs one warning when that delays a takeover. Call it after each successful
   * poll.
   */
  updateHeadStart(): boolean {
    const { clock, election, logger } = this.#deps.deps;
    const nowMs = clock.monotonicMs();
    const isVacant = election.isVacant(nowMs);
    this.headStart.markIdleUntil(nowMs, isVacant);

    const seconds = Math.ceil(this.headStartLeftMs / 1000);
    const primary = seconds > 0 ? this.#last?.header.writer.member : undefined;
    if (primary !== undefined && isVacant && !this.#isReported) {
      logger.warn(
        { primary },
        `This member had an outage too, and ${primary} may have writes that the log lacks. Taking over in ${seconds} s, unless it returns`,
      );
    }
    this.#isReported = primary !== undefined && (isVacant || this.#isReported);
    return primary !== undefined;
  }
}
