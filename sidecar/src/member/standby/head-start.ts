import type { MemberConfig } from "../member-config.ts";

/**
 * Lets the old primary go first after an outage that this standby has shared (rule 31 in
 * docs/protocol.md). The primary's disk may have writes that the log lacks, and its silence during
 * the outage doesn't show that it has failed.
 *
 * A "gap" is a time in which the standby could not have claimed: the bucket didn't answer or
 * refused PUT requests, the Lease was unreachable, or the machine was frozen. All times are
 * monotonic milliseconds.
 */
export class HeadStart {
  /**
   * The shortest gap that counts. After a shorter one, a primary that has stopped is back before it
   * counts as gone.
   */
  readonly #gapMs: number;
  readonly #leaseMs: number;
  /** The duration of a head start. */
  readonly #lengthMs: number;
  /**
   * The time from which a gap is measured: when the last answer came, or the next request is due.
   */
  #contactMs = Infinity;
  readonly #afterRebootMs: number;
  #untilMs = -Infinity;
  #wasVacant = false;
  #isCutOff = false;

  /**
   * `hasPeers` says that the member can connect to a primary. Pass `rebootedMs`, the time at which
   * the member became a standby, if its machine has rebooted. A head start begins then, because all
   * machines may have rebooted together.
   */
  constructor(
    { leaseMs, successor, retry }: MemberConfig,
    hasPeers: boolean,
    rebootedMs = -Infinity,
  ) {
    // Only a successor takes over before the lease has expired.
    const mayBeSuccessor = hasPeers && successor.detectionMs > 0;
    this.#gapMs = Math.min(leaseMs / 3, mayBeSuccessor ? successor.detectionMs / 2 : Infinity);
    this.#leaseMs = leaseMs;
    // A request of the old primary may hang for a while, and a retry pause follows. After that, it
    // gets one lease to claim.
    this.#lengthMs = 2 * retry.maxMs + leaseMs;
    this.#afterRebootMs = rebootedMs + this.#lengthMs;
  }

  /**
   * Records that the standby has joined the election, for the first time or again. The election
   * counts the primary's silence from now on. So an outage must count from now too, even if it
   * begins before the next poll. `isVacant` says that the election finds no primary.
   */
  recordJoin(nowMs: number, isVacant: boolean): void {
    this.markDueSince(nowMs);
    if (!this.#isCutOff) this.#wasVacant = isVacant;
  }

  /**
   * Records that the bucket has answered a request. If this ends an outage, the old primary's head
   * start begins or is extended. With `isCutOff`, a claim would still fail, so the outage
   * continues.
   */
  recordAnswer(nowMs: number, isCutOff: boolean): void {
    this.#isCutOff = isCutOff;
    if (isCutOff) return;
    this.#untilMs = this.#endAfterGap(nowMs);
    this.#contactMs = Math.max(this.#contactMs, nowMs);
  }

  /**
   * Records after a poll that no request is due before `ms`, so that the idle time doesn't count as
   * an outage. `isVacant` says that the election finds no primary. Does nothing while the standby
   * is cut off.
   */
  markIdleUntil(ms: number, isVacant = this.#wasVacant): void {
    if (!this.#isCutOff) {
      this.#contactMs = ms;
      this.#wasVacant = isVacant;
    }
  }

  /**
   * Records that a request has been due since `ms`, so that an outage counts from then at the
   * latest.
   */
  markDueSince(ms: number): void {
    this.#contactMs = Math.min(this.#contactMs, ms);
  }

  /**
   * Returns how many milliseconds this standby must still wait for the old primary, or 0.
   * `pingedMs` is when the primary's last ping arrived.
   *
   * Any ping shows that the primary kept running, and cancels the wait after a reboot. A ping in
   * the last lease of the head start shows that it has outlasted the outage, and cancels that wait
   * too.
   */
  leftMs(nowMs: number, pingedMs: number | undefined): number {
    const untilMs = this.#endAfterGap(nowMs);
    if (pingedMs === undefined) return Math.max(nowMs, untilMs, this.#afterRebootMs) - nowMs;
    return pingedMs > untilMs - this.#leaseMs ? 0 : Math.max(0, untilMs - nowMs);
  }

  /**
   * Returns when the head start ends, assuming that any current outage ends now. Once the primary
   * counts as gone, an outage only suspends the head start instead of restarting it. Otherwise a
   * slow bucket would postpone the takeover forever.
   */
  #endAfterGap(nowMs: number): number {
    const lostMs = nowMs - this.#contactMs - this.#gapMs;
    if (lostMs <= 0) return this.#untilMs;
    if (!this.#wasVacant) return nowMs + this.#lengthMs;
    return this.#untilMs > this.#contactMs ? this.#untilMs + lostMs : this.#untilMs;
  }
}
