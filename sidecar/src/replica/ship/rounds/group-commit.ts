import type { Clock } from "../../../base/clock.ts";
import type { SharedFlush } from "../../../base/concurrency/shared-flush.ts";
import { Notify, sleepOrNotified } from "../../../base/concurrency/notify.ts";

/** The first caller waits for the others for this share of the PUT latency. */
const WAIT_SHARE = 0.75;
/**
 * The wait is at least this long per caller, because requests are handled one by one. For 64
 * callers that takes longer than a put to a fast store.
 */
const CALLER_MS = 0.1;
/**
 * The longest wait, as a multiple of the PUT latency. The callers of a burst may never come back.
 */
const CALLERS_SHARE_MAX = 3;
const WAIT_MS_MAX = 50;
/**
 * The most waits that are skipped after a wait in vain. Their number doubles each time, up to this.
 */
const SKIPS_MAX = 8;
/** The weight of the newest sample in the average PUT latency. */
const NEWEST_WEIGHT = 0.2;

/**
 * Delays a round briefly, so that more callers of the barrier share it.
 *
 * Callers that were answered together do their next write and call again almost together. If the
 * first one began a round by itself, all others would wait for two PUT requests instead of one. So
 * it waits a little until as many callers wait as were served last, like PostgreSQL's commit_delay.
 * A single caller never waits. If callers don't come together, the wait is tried less and less
 * often.
 */
export class GroupCommit {
  readonly #clock: Clock;
  readonly #waiters: SharedFlush<unknown>;
  #expected = 0;
  #putMs = 0;
  /** How many waits were to be skipped after the last wait. It is 0 if all callers came. */
  #skips = 0;
  /** How many of those waits are still to be skipped. */
  #skipsLeft = 0;

  constructor(clock: Clock, waiters: SharedFlush<unknown>) {
    this.#clock = clock;
    this.#waiters = waiters;
  }

  /**
   * Adds a sample to the average PUT latency: the milliseconds from an entry's first PUT request
   * until it was durable.
   */
  recordPutLatency(ms: number): void {
    this.#putMs += (ms - this.#putMs) * NEWEST_WEIGHT;
  }

  /**
   * Records that this many callers are being answered. The next round expects them back, in
   * addition to those that wait already.
   */
  recordAnswered(callers: number): void {
    this.#expected = callers + this.#waiters.count;
  }

  /** Whether fewer callers wait at the barrier than are expected for the next round. */
  get expectsMore(): boolean {
    return this.#waiters.count < this.#expected;
  }

  /**
   * Waits until the expected number of callers are at the barrier, or a short timeout has passed.
   * After a timeout, the next few calls don't wait. Rejects if `signal` aborts during the wait.
   */
  async gather(signal: AbortSignal): Promise<void> {
    if (!this.expectsMore) return;

    const callersMs = Math.min(this.#expected * CALLER_MS, this.#putMs * CALLERS_SHARE_MAX);
    const waitMs = Math.min(WAIT_MS_MAX, Math.max(this.#putMs * WAIT_SHARE, callersMs));
    if (waitMs === 0) return;
    if (this.#skipsLeft > 0) {
      this.#skipsLeft--;
      return;
    }

    const all = new Notify();
    this.#waiters.onReach(this.#expected, () => all.notify());
    await sleepOrNotified(this.#clock, waitMs, { notify: all, since: 0 }, signal);
    signal.throwIfAborted();

    this.#skips = this.expectsMore ? Math.min(SKIPS_MAX, Math.max(1, this.#skips * 2)) : 0;
    this.#skipsLeft = this.#skips;
  }
}
