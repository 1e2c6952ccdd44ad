import type { MemberConfig } from "../member-config.ts";

/**
 * Lets the old primary go first after an outage that this standby has shared. Its disk may have
 * writes that the log lacks, and its silence in that time says nothing (docs/decisions/0077).
 *
 * A gap is a time in which the standby could not have claimed: the bucket didn't answer or took no
 * puts, the Lease was out of reach, or the machine stood still. All times are monotonic ms.
 */
export class HeadStart {
  /** After a shorter gap, a primary that has stopped is back before it counts as gone. */
  readonly #gapMs: number;
  readonly #leaseMs: number;
  readonly #lengthMs: number;
  /** When the last answer came, or when the next request is due. */
  #contactMs = Infinity;
  readonly #afterRebootMs: number;
  #untilMs = -Infinity;
  #wasVacant = false;
  #isCutOff = false;

  /** `rebootedMs`: when the member became a standby after a reboot, which all may have shared. */
  constructor({ leaseMs, successor, retry }: MemberConfig, rebootedMs = -Infinity) {
    this.#gapMs = Math.min(leaseMs / 3, successor.detectionMs / 2 || Infinity);
    this.#leaseMs = leaseMs;
    // A request of the old primary may hang for a while, and a pause follows. Then it has a lease.
    this.#lengthMs = 2 * retry.maxMs + leaseMs;
    this.#afterRebootMs = rebootedMs + this.#lengthMs;
  }

  /** The bucket has answered a request. `isCutOff`: a claim would fail all the same. */
  answered(nowMs: number, isCutOff: boolean): void {
    this.#isCutOff = isCutOff;
    if (isCutOff) return;
    this.#untilMs = this.#endAfterGap(nowMs);
    this.#contactMs = Math.max(this.#contactMs, nowMs);
  }

  /** After a poll: no request is due before `ms`. `isVacant`: the election finds no primary. */
  idleUntil(ms: number, isVacant = this.#wasVacant): void {
    if (!this.#isCutOff) [this.#contactMs, this.#wasVacant] = [ms, isVacant];
  }

  /** A request has been due since `ms`, or earlier. */
  dueSince(ms: number): void {
    this.#contactMs = Math.min(this.#contactMs, ms);
  }

  /**
   * 0: none runs. A primary that pings has not rebooted. If it still does in the last lease of the
   * head start, it has outlasted the outage.
   */
  leftMs(nowMs: number, pingedMs: number | undefined): number {
    const untilMs = this.#endAfterGap(nowMs);
    if (pingedMs === undefined) return Math.max(nowMs, untilMs, this.#afterRebootMs) - nowMs;
    return pingedMs > untilMs - this.#leaseMs ? 0 : Math.max(0, untilMs - nowMs);
  }

  /**
   * When the head start ends, if a gap that still lasts ended now. Once the primary counts as gone,
   * a gap only interrupts it. Otherwise a slow store would postpone the takeover forever.
   */
  #endAfterGap(nowMs: number): number {
    const lostMs = nowMs - this.#contactMs - this.#gapMs;
    if (lostMs <= 0) return this.#untilMs;
    if (!this.#wasVacant) return nowMs + this.#lengthMs;
    return this.#untilMs > this.#contactMs ? this.#untilMs + lostMs : this.#untilMs;
  }
}
