import type { Clock } from "../base/clock.ts";
import { isKind, messageOf } from "../base/errors.ts";
import type { Logger } from "../base/logger.ts";
import type { Random } from "../base/random.ts";
import type { ReadEntry } from "../formats/entry.ts";
import type { Appended } from "../log/log-types.ts";
import { Notify, sleepOrNotified } from "../base/concurrency/notify.ts";
import {
  heartbeat,
  type Candidacy,
  type Election,
  type LeadershipEnd,
  type LeadershipTerm,
  type StandbyStart,
} from "./election.ts";
import { ForeignPrimary } from "./foreign-primary.ts";
import {
  startObservation,
  candidacyByLog,
  pollDelay,
  observeEnd,
  observeEntry,
  type LogObservation,
  type LogObservationConfig,
} from "./log-observation.ts";

export interface LogElectionConfig {
  readonly member: string;
  /** At least 1000. */
  readonly leaseMs: number;
  /**
   * When the bucket can't be written until the renew deadline: `Fence` stops the master, `Hold`
   * lets it run without acknowledging writes.
   */
  readonly onBucketLoss: "Fence" | "Hold";
}

export interface LogElectionDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

/**
 * Leadership ends after this part of a lease without a newer durable entry, counted from when its
 * put was sent.
 */
const renewDeadlineOfLease = 2 / 3;
/**
 * The watchdog kills the master after this part, if this process could not. The rest is a margin
 * for the kill and for clocks that run at different speeds.
 */
const deadOfLease = 5 / 6;
const heartbeatOfLease = 1 / 3;

/** Election through the log: needs only the bucket's create-if-absent (docs/decisions/0006). */
export class LogElection implements Election {
  readonly #config: LogElectionConfig;
  readonly #deps: LogElectionDeps;
  readonly changed = new Notify();
  /** The log's reader and writer report its errors. */
  readonly lastError = undefined;
  readonly #changes = new Notify();
  readonly #foreignPrimary: ForeignPrimary;
  #observation: LogObservation;
  /** Renews the term after a durable entry; undefined while this member does not lead. */
  #confirm: (() => void) | undefined;
  #jitter: number;

  constructor(config: LogElectionConfig, deps: LogElectionDeps) {
    this.#config = config;
    this.#deps = deps;
    this.#foreignPrimary = new ForeignPrimary(config.leaseMs, "Log");
    this.#jitter = deps.random.float();
    this.#observation = startObservation(
      { slot: 0, last: undefined, ownEpoch: false, atMs: deps.clock.monotonicMs() },
      config.member,
    );
  }

  get ineligibleReason(): Error | undefined {
    if (this.#observation.last.kind === "OwnEpoch") return undefined;
    return this.#foreignPrimary.reason(this.#deps.clock.monotonicMs());
  }

  isElectedHere(): boolean {
    return true;
  }

  startStandby(start: StandbyStart): void {
    this.#jitter = this.#deps.random.float();
    this.#observation = startObservation(start, this.#config.member);
    if (start.last === undefined) return;
    // Only a release may count by the wall clock: a wrong one must not replace a live primary.
    const { kind, wallTimeMs } = start.last.header;
    const ageMs = kind === "release" ? this.#deps.clock.wallMs() - wallTimeMs : 0;
    this.#foreignPrimary.observed(start.last, start.atMs, ageMs);
  }

  async endStandby(): Promise<void> {
    // There is nothing to give back: a win is an entry in the log.
  }

  observed(entry: ReadEntry, atMs: number): void {
    this.#jitter = this.#deps.random.float();
    this.#observation = observeEntry(this.#observation, entry, atMs, this.#config.member);
    this.#foreignPrimary.observed(entry, atMs);
  }

  observedEnd(atMs: number): void {
    this.#observation = observeEnd(this.#observation, atMs);
  }

  candidacy(nowMs: number): Candidacy | undefined {
    const { last, lastEmptyMs = -Infinity } = this.#observation;
    if (last.kind !== "OwnEpoch" && lastEmptyMs < this.#foreignPrimary.waitUntilMs)
      return undefined;
    return candidacyByLog(this.#observation, this.#observationConfig(), nowMs);
  }

  pollDelayMs(nowMs: number): number {
    return pollDelay(this.#observation, this.#observationConfig(), nowMs);
  }

  durable(_appended: Appended): void {
    this.#confirm?.();
    this.#changes.notify();
  }

  released(): void {
    // The release entry in the log is enough.
  }

  async lead(term: LeadershipTerm, signal: AbortSignal): Promise<LeadershipEnd> {
    this.#confirm = () => this.#extend(term, term.writer.lastSentMs);
    try {
      return await this.#lead(term, signal);
    } finally {
      this.#confirm = undefined;
    }
  }

  /**
   * `livesFromMs`: the watchdog counts from here. It is later than the last durable entry only with
   * `Hold`.
   */
  #extend(term: LeadershipTerm, livesFromMs: number): void {
    const sentMs = term.writer.lastSentMs;
    const { leaseMs } = this.#config;
    term.extended(
      livesFromMs,
      sentMs + leaseMs * renewDeadlineOfLease,
      livesFromMs + leaseMs * deadOfLease,
    );
  }

  async #lead(term: LeadershipTerm, signal: AbortSignal): Promise<LeadershipEnd> {
    const { clock } = this.#deps;
    const { leaseMs } = this.#config;
    const heartbeats = new Heartbeats(term, signal, this.#changes, this.#deps.logger);
    let heldSinceMs: number | undefined;
    for (;;) {
      const since = this.#changes.count;
      if (signal.aborted) return { reason: "Stopped" };
      if (term.writer.fenced !== undefined) return { reason: "Fenced", cause: term.writer.fenced };
      const nowMs = clock.monotonicMs();
      const sentMs = term.writer.lastSentMs;
      const untilMs = sentMs + leaseMs * renewDeadlineOfLease;
      const mayRenew = term.mayRenew();
      if (nowMs >= untilMs && !(mayRenew && this.#config.onBucketLoss === "Hold")) {
        return { reason: "LeaseLost", cause: heartbeats.lastError ?? term.writer.lastError };
      }
      heldSinceMs = this.#logHeld(nowMs >= untilMs, heldSinceMs, nowMs);
      this.#extend(term, heldSinceMs === undefined ? sentMs : nowMs);
      if (mayRenew && nowMs >= sentMs + leaseMs * heartbeatOfLease)
        heartbeats.send(nowMs, leaseMs / 20);
      await sleepOrNotified(
        clock,
        this.#waitMs(sentMs, nowMs),
        { notify: this.#changes, since },
        signal,
      );
    }
  }

  /**
   * Until the next heartbeat or the end of the lease; during a heartbeat, or while none is allowed,
   * a fraction of the lease.
   */
  #waitMs(sentMs: number, nowMs: number): number {
    const { leaseMs } = this.#config;
    const often = leaseMs / 20;
    for (const dueMs of [
      sentMs + leaseMs * heartbeatOfLease,
      sentMs + leaseMs * renewDeadlineOfLease,
    ]) {
      if (dueMs > nowMs)
        return nowMs > sentMs + leaseMs * heartbeatOfLease
          ? Math.min(often, dueMs - nowMs)
          : dueMs - nowMs;
    }
    return often;
  }

  #logHeld(held: boolean, sinceMs: number | undefined, nowMs: number): number | undefined {
    const { logger } = this.#deps;
    if (held && sinceMs === undefined) {
      logger.error(
        { onBucketLoss: "Hold" },
        "Can't write to the bucket, so this member may no longer be the primary. The master keeps running (election.onBucketLoss: Hold), but its barriers fail, and its writes go to quarantine if another member has taken over",
      );
      return nowMs;
    }
    if (!held && sinceMs !== undefined) {
      logger.warn(
        { heldMs: Math.round(nowMs - sinceMs) },
        "The bucket accepts writes again, and this member is still the primary",
      );
      return undefined;
    }
    return sinceMs;
  }

  #observationConfig(): LogObservationConfig {
    const { member, leaseMs } = this.#config;
    return { member, leaseMs, jitter: this.#jitter, idlePollMs: leaseMs / 10 };
  }
}

/**
 * Sends one heartbeat at a time. A failure shows as a fenced writer, or as a lease that runs out.
 */
class Heartbeats {
  readonly #term: LeadershipTerm;
  readonly #signal: AbortSignal;
  readonly #changes: Notify;
  readonly #logger: Logger;
  #renewal = false;
  #notBeforeMs = -Infinity;
  lastError: unknown;

  constructor(term: LeadershipTerm, signal: AbortSignal, changes: Notify, logger: Logger) {
    this.#term = term;
    this.#signal = signal;
    this.#changes = changes;
    this.#logger = logger;
  }

  send(nowMs: number, pauseMs: number): void {
    if (this.#renewal || nowMs < this.#notBeforeMs) return;
    this.#renewal = true;
    this.#notBeforeMs = nowMs + pauseMs;
    void this.#append();
  }

  /** Never rejects. */
  async #append(): Promise<void> {
    try {
      await this.#term.writer.append(heartbeat, this.#signal);
      this.lastError = undefined;
    } catch (error) {
      this.lastError = error;
      if (!this.#signal.aborted && !isKind(error, "fenced")) {
        this.#logger.warn({ err: error }, `Can't write a heartbeat: ${messageOf(error)}`);
      }
    }
    this.#renewal = false;
    this.#changes.notify();
  }
}
