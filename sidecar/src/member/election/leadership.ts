import type { Clock } from "../../base/clock.ts";
import { type Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import { isKind, messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { Draft } from "../../log/log-types.ts";
import { deadlinesOf, type Deadlines } from "./deadlines.ts";
import type { LeadershipEnd, LeadershipTerm } from "./election.ts";
import { idleHeartbeatLeases } from "./foreign-primary.ts";
import type { HeldLease } from "./held-lease.ts";

/** An empty log entry that only shows that its writer is alive. */
export const heartbeat: Draft = { kind: "heartbeat", operations: [], sequences: [], more: false };

/**
 * How often an overdue renewal is considered again, as a fraction of the lease. The master may have
 * become healthy in the meantime.
 */
const pollOfLease = 1 / 30;
/** The shortest time between two heartbeats that renew leadership, as a fraction of the lease. */
const heartbeatPauseOfLease = 1 / 20;

export interface LeadershipConfig {
  readonly leaseMs: number;
}

export interface LeadershipDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly term: LeadershipTerm;
  readonly signal: AbortSignal;
  /** Undefined with `election.type: Log`. */
  readonly lease: HeldLease | undefined;
  /** Wakes the loop. `lease` notifies it after each renewal. */
  readonly wake: Notify;
}

/**
 * Keeps a member primary for one term. It renews the Lease, appends heartbeats to the log, and
 * reports the resulting deadlines to the term (see deadlines.ts).
 *
 * A primary whose deadline has passed keeps appending heartbeats, but leaves the Lease alone until
 * it leads again. Another member may have claimed in the meantime, and only the log is sure to show
 * that.
 */
export class Leadership {
  readonly #config: LeadershipConfig;
  readonly #deps: LeadershipDeps;
  /**
   * The earliest times for the next heartbeat and the next check of the idle log. Each is Infinity
   * while that work runs.
   */
  readonly #notBeforeMs = { heartbeat: -Infinity, check: -Infinity };
  /** When the last renewal of the Lease that counts was sent. */
  #leaseSentMs: number | undefined;
  /**
   * The Lease's `sinceMs` at the claim or the last heartbeat. If it differs now, the log may not
   * show yet that the Lease is held again.
   */
  #loggedSinceMs: number | undefined;

  constructor(config: LeadershipConfig, deps: LeadershipDeps) {
    this.#config = config;
    this.#deps = deps;
    this.#loggedSinceMs = deps.lease?.sinceMs;
    this.#leaseSentMs = deps.lease?.renewedMs;
  }

  /**
   * Reports the current deadlines to the term and wakes the loop, after an entry has become durable
   * or the grant has changed. This is synchronous, so that a barrier that waits for the entry can
   * succeed.
   */
  updateDeadlines(): void {
    this.#deps.term.onDeadlines(this.#takeDeadlines());
    this.#deps.wake.notify();
  }

  /**
   * Renews leadership while `term.mayRenew()` is true, reports its deadlines, and checks an idle
   * log for another member's claim. Resolves with the reason when the primary is fenced or the
   * signal aborts. Never rejects.
   */
  async run(): Promise<LeadershipEnd> {
    const { clock, term, signal, wake } = this.#deps;
    const { writer } = term;
    for (;;) {
      const since = wake.count;
      if (signal.aborted) return { reason: "Stopped" };
      if (writer.fenced !== undefined) return { reason: "Fenced", cause: writer.fenced };

      const nowMs = clock.monotonicMs();
      const deadlines = this.#takeDeadlines();
      term.onDeadlines(deadlines);
      if (term.mayRenew()) this.#renew(deadlines, nowMs);
      if (nowMs >= this.#checkDueMs()) void this.#checkIdleLog(nowMs);
      await sleepOrNotified(clock, this.#waitMs(deadlines, nowMs), { notify: wake, since }, signal);
    }
  }

  /**
   * Takes note of a new renewal of the Lease, and returns the current deadlines. The renewal counts
   * only if it was sent while this member led, which a stall of this process may have prevented.
   */
  #takeDeadlines(): Deadlines {
    const { lease } = this.#deps;
    if (lease !== undefined && lease.renewedMs < this.#deadlines().stopMs) {
      this.#leaseSentMs = lease.renewedMs;
    }
    return this.#deadlines();
  }

  /** Computes the deadlines from the last renewal, the last entry and the successor's grant. */
  #deadlines(): Deadlines {
    const { term } = this.#deps;
    return deadlinesOf(this.#config.leaseMs, {
      leaseSentMs: this.#leaseSentMs,
      logSentMs: term.writer.lastSentMs,
      grant: term.grant?.(),
    });
  }

  /** Starts a renewal of the Lease and a heartbeat in the background, each only if it is due. */
  #renew({ heartbeatMs, stopMs }: Deadlines, nowMs: number): void {
    const { lease } = this.#deps;
    if (lease !== undefined && nowMs >= lease.dueMs && nowMs < stopMs) lease.renew();
    // A heartbeat is also due once the Lease is held again. An earlier entry, even one that is not
    // sent yet, may say that the Lease has run out. If that stayed the last entry, an old copy of
    // the Lease would look current.
    const hasLeaseBack =
      lease !== undefined && lease.sinceMs !== this.#loggedSinceMs && nowMs < lease.untilMs;
    if ((hasLeaseBack || nowMs >= heartbeatMs) && nowMs >= this.#notBeforeMs.heartbeat) {
      void this.#renewInLog(nowMs);
    }
  }

  /** Returns how long the loop may sleep until the next renewal, check or deadline. */
  #waitMs({ renewLeaseMs, heartbeatMs, stopMs }: Deadlines, nowMs: number): number {
    const isOverdue = nowMs >= Math.min(renewLeaseMs, heartbeatMs, stopMs);
    const times = [
      isOverdue ? nowMs + this.#config.leaseMs * pollOfLease : Infinity,
      this.#deps.lease?.dueMs ?? Infinity,
      heartbeatMs,
      this.#checkDueMs(),
      stopMs,
    ];
    return Math.max(1, Math.min(...times.filter((ms) => ms > nowMs)) - nowMs);
  }

  /**
   * Appends a heartbeat, and then wakes the loop. The next such heartbeat must wait for this one,
   * and for a minimum pause. Never rejects.
   */
  async #renewInLog(nowMs: number): Promise<void> {
    this.#notBeforeMs.heartbeat = Infinity;
    await this.#appendHeartbeat();
    this.#notBeforeMs.heartbeat = nowMs + this.#config.leaseMs * heartbeatPauseOfLease;
    this.#deps.wake.notify();
  }

  /**
   * Returns the time between two checks of an idle log. It is longer than the time between two
   * heartbeats that renew leadership, because those also notice another member's claim.
   */
  get #checkEveryMs(): number {
    return Math.max(1000, Math.round(this.#config.leaseMs * 0.4));
  }

  /** Returns when the idle log must be checked next, or Infinity during a check. */
  #checkDueMs(): number {
    const { lastSentMs } = this.#deps.term.writer;
    return Math.max(lastSentMs + this.#checkEveryMs, this.#notBeforeMs.check);
  }

  /**
   * Checks the next slot for another member's claim, which a primary that appends nothing would not
   * notice, or appends a heartbeat instead if others need one. Then it schedules the next check.
   * Never rejects.
   */
  async #checkIdleLog(nowMs: number): Promise<void> {
    const { term, signal, logger, wake } = this.#deps;
    this.#notBeforeMs.check = Infinity;
    try {
      await (this.#isHeartbeatNeeded(nowMs)
        ? this.#appendHeartbeat()
        : term.writer.checkFence(signal));
    } catch (error) {
      if (!signal.aborted && term.writer.fenced === undefined) {
        logger.debug({ err: error }, `Can't check the next slot for a claim: ${messageOf(error)}`);
      }
    }
    this.#notBeforeMs.check = nowMs + this.#checkEveryMs;
    wake.notify();
  }

  /**
   * Returns whether readers of an idle log need a heartbeat, although the primary needs none to
   * lead.
   *
   * After a long silence, members in another Kubernetes cluster would take this primary for dead.
   * With tails, readers need one much sooner. A backup waits for it, as the proof that the log has
   * all acknowledged writes. And the last entry may have been uploaded long after its time, by
   * which a starting candidate judges when the primary was last alive.
   */
  #isHeartbeatNeeded(nowMs: number): boolean {
    const { term } = this.#deps;
    // A heartbeat also renews leadership, which a primary that is stuck must lose (rule 6).
    if (term.hasTails?.() === true && term.mayRenew()) return true;
    return nowMs - term.writer.lastSentMs >= this.#config.leaseMs * idleHeartbeatLeases;
  }

  /**
   * Appends a heartbeat to the log. Never rejects: it logs a failure, which later shows as a fenced
   * writer or as a lease that runs out.
   */
  async #appendHeartbeat(): Promise<void> {
    const { term, signal, logger, lease } = this.#deps;
    const sinceMs = lease?.sinceMs;
    try {
      await term.writer.append(heartbeat, signal);
      this.#loggedSinceMs = sinceMs;
    } catch (error) {
      if (!signal.aborted && !isKind(error, "fenced")) {
        logger.warn({ err: error }, `Can't write a heartbeat: ${messageOf(error)}`);
      }
    }
  }
}
