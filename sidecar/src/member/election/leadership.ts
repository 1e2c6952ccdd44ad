import type { Clock } from "../../base/clock.ts";
import { type Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import { isKind, messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { Draft } from "../../log/log-types.ts";
import { deadlinesOf, stopAfterMs, type Deadlines } from "./deadlines.ts";
import type { LeadershipEnd, LeadershipTerm } from "./election.ts";
import { idleHeartbeatLeases } from "./foreign-primary.ts";
import type { HeldLease } from "./held-lease.ts";

/** Only shows that its writer is alive. */
export const heartbeat: Draft = { kind: "heartbeat", operations: [], sequences: [], more: false };

/** How often an overdue renewal is considered again: the master may have become healthy. */
const pollOfLease = 1 / 30;
/** The shortest time between two heartbeats that renew. */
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

/** Makes the proofs of one term, and reports the deadlines that follow from them (deadlines.ts). */
export class Leadership {
  readonly #config: LeadershipConfig;
  readonly #deps: LeadershipDeps;
  /** No heartbeat and no check of the idle log starts before. Infinity while one runs. */
  readonly #notBeforeMs = { heartbeat: -Infinity, check: -Infinity };
  #heartbeatError: unknown;
  /** The `sinceMs` of the Lease that an entry of the log shows as held. */
  #loggedSinceMs: number | undefined;

  constructor(config: LeadershipConfig, deps: LeadershipDeps) {
    this.#config = config;
    this.#deps = deps;
    this.#loggedSinceMs = deps.lease?.sinceMs;
  }

  /** Extends the term at once, so that a barrier that waits for this entry can succeed. */
  durable(): void {
    this.#extend(this.#deadlines());
    this.#deps.wake.notify();
  }

  /** Resolves when leadership is lost or the signal aborts. Never rejects. */
  async run(): Promise<LeadershipEnd> {
    const { clock, term, signal, lease, wake } = this.#deps;
    const { writer } = term;
    for (;;) {
      const since = wake.count;
      if (signal.aborted) return { reason: "Stopped" };
      if (writer.fenced !== undefined) return { reason: "Fenced", cause: writer.fenced };
      const nowMs = clock.monotonicMs();
      const mayRenew = term.mayRenew();
      const deadlines = this.#deadlines();
      if (nowMs >= deadlines.stopMs) {
        const ofLog = this.#heartbeatError ?? writer.lastError;
        const grant = term.grant?.();
        if (grant !== undefined && nowMs >= grant.sentMs + stopAfterMs(grant.detectionMs))
          return { reason: "GrantExpired", cause: writer.lastError };
        return { reason: "LeaseLost", cause: ofLog ?? lease?.lastError ?? lease?.lost };
      }
      this.#extend(deadlines);
      if (mayRenew) this.#renew(deadlines, nowMs);
      if (nowMs >= this.#checkDueMs()) void this.#checkIdleLog(nowMs);
      await sleepOrNotified(clock, this.#waitMs(deadlines, nowMs), { notify: wake, since }, signal);
    }
  }

  #deadlines(): Deadlines {
    const { term, lease } = this.#deps;
    return deadlinesOf(this.#config.leaseMs, {
      leaseSentMs: lease?.renewedMs,
      logSentMs: term.writer.lastSentMs,
      grant: term.grant?.(),
    });
  }

  #extend({ fromMs, stopMs, deadMs }: Deadlines): void {
    this.#deps.term.extended(fromMs, stopMs, deadMs);
  }

  #renew({ heartbeatMs }: Deadlines, nowMs: number): void {
    const { lease } = this.#deps;
    if (lease !== undefined && nowMs >= lease.dueMs) lease.renew();
    // An entry may say that the Lease has run out, also one that is not sent yet. If it stayed the
    // last one, a copy of that Lease would look current.
    const hasLeaseBack =
      lease !== undefined && lease.sinceMs !== this.#loggedSinceMs && nowMs < lease.untilMs;
    if ((hasLeaseBack || nowMs >= heartbeatMs) && nowMs >= this.#notBeforeMs.heartbeat)
      void this.#renewInLog(nowMs);
  }

  #waitMs({ renewLeaseMs, heartbeatMs, stopMs }: Deadlines, nowMs: number): number {
    const isOverdue = nowMs >= Math.min(renewLeaseMs, heartbeatMs);
    const times = [
      isOverdue ? nowMs + this.#config.leaseMs * pollOfLease : Infinity,
      this.#deps.lease?.dueMs ?? Infinity,
      heartbeatMs,
      this.#checkDueMs(),
      stopMs,
    ];
    return Math.max(1, Math.min(...times.filter((ms) => ms > nowMs)) - nowMs);
  }

  async #renewInLog(nowMs: number): Promise<void> {
    this.#notBeforeMs.heartbeat = Infinity;
    await this.#appendHeartbeat();
    this.#notBeforeMs.heartbeat = nowMs + this.#config.leaseMs * heartbeatPauseOfLease;
    this.#deps.wake.notify();
  }

  /** Longer than between two heartbeats that renew, because those notice a claim too. */
  get #checkEveryMs(): number {
    return Math.max(1000, Math.round(this.#config.leaseMs * 0.4));
  }

  #checkDueMs(): number {
    const { lastSentMs } = this.#deps.term.writer;
    return Math.max(lastSentMs + this.#checkEveryMs, this.#notBeforeMs.check);
  }

  /**
   * A primary that appends nothing would not notice a claim of another member, and another
   * Kubernetes cluster would take it for dead. Never rejects.
   */
  async #checkIdleLog(nowMs: number): Promise<void> {
    const { term, signal, logger, wake } = this.#deps;
    this.#notBeforeMs.check = Infinity;
    try {
      const isSilent = nowMs - term.writer.lastSentMs >= this.#config.leaseMs * idleHeartbeatLeases;
      await (isSilent ? this.#appendHeartbeat() : term.writer.checkFence(signal));
    } catch (error) {
      if (!signal.aborted && term.writer.fenced === undefined)
        logger.debug({ err: error }, `Can't check the next slot for a claim: ${messageOf(error)}`);
    }
    this.#notBeforeMs.check = nowMs + this.#checkEveryMs;
    wake.notify();
  }

  /** Never rejects. A failure shows as a fenced writer, or as a lease that runs out. */
  async #appendHeartbeat(): Promise<void> {
    const { term, signal, logger, lease } = this.#deps;
    const sinceMs = lease?.sinceMs;
    try {
      await term.writer.append(heartbeat, signal);
      this.#loggedSinceMs = sinceMs;
      this.#heartbeatError = undefined;
    } catch (error) {
      this.#heartbeatError = error;
      if (!signal.aborted && !isKind(error, "fenced"))
        logger.warn({ err: error }, `Can't write a heartbeat: ${messageOf(error)}`);
    }
  }
}
