import type { Clock } from "../../base/clock.ts";
import type { SharedFlush } from "../../base/concurrency/shared-flush.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";

/** The first caller waits this share of a put's time for the others. */
const WAIT_SHARE = 0.75;
/**
 * The wait is at least this long per caller, because requests are handled one by one. For 64
 * callers that takes longer than a put to a fast store.
 */
const CALLER_MS = 0.1;
/** The longest wait, in puts. The callers of a burst may never come back. */
const CALLERS_SHARE_MAX = 3;
const WAIT_MS_MAX = 50;
/** After a wait in vain this many groups don't wait, twice as many each time. */
const PASS_MAX = 8;
/** Weight of the newest put in the average. */
const NEWEST = 0.2;

/**
 * Callers that were answered together do their next write and call again almost together. If the
 * first one began a round by itself, all others would wait for two puts instead of one. So it waits
 * a little until as many callers wait as were served last, like PostgreSQL's commit_delay. A single
 * caller never waits. If callers don't come together, the wait is tried less and less often.
 */
export class GroupCommit {
  readonly #clock: Clock;
  readonly #waiters: SharedFlush<unknown>;
  #expected = 0;
  #putMs = 0;
  #passes = 0;
  #toPass = 0;

  constructor(clock: Clock, waiters: SharedFlush<unknown>) {
    this.#clock = clock;
    this.#waiters = waiters;
  }

  /** Milliseconds from an entry's first put until it was durable. */
  putTook(ms: number): void {
    this.#putMs += (ms - this.#putMs) * NEWEST;
  }

  /** This many callers are answered now. */
  answering(callers: number): void {
    this.#expected = callers + this.#waiters.count;
  }

  get expectsMore(): boolean {
    return this.#waiters.count < this.#expected;
  }

  async gather(signal: AbortSignal): Promise<void> {
    if (!this.expectsMore) return;
    const callersMs = Math.min(this.#expected * CALLER_MS, this.#putMs * CALLERS_SHARE_MAX);
    const waitMs = Math.min(WAIT_MS_MAX, Math.max(this.#putMs * WAIT_SHARE, callersMs));
    if (waitMs === 0) return;
    if (this.#toPass > 0) {
      this.#toPass--;
      return;
    }
    const all = new Notify();
    this.#waiters.onReach(this.#expected, () => all.notify());
    await sleepOrNotified(this.#clock, waitMs, { notify: all, since: 0 }, signal);
    signal.throwIfAborted();
    this.#passes = this.expectsMore ? Math.min(PASS_MAX, Math.max(1, this.#passes * 2)) : 0;
    this.#toPass = this.#passes;
  }
}
