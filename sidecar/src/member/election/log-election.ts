import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/logger.ts";
import type { Random } from "../../base/random.ts";
import type { ReadEntry } from "../../log/format/entry.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import type {
  Candidacy,
  Election,
  LeadershipEnd,
  LeadershipTerm,
  StandbyStart,
} from "./election.ts";
import { deadlinesOf } from "./deadlines.ts";
import { ForeignPrimary } from "./foreign-primary.ts";
import { Leadership, type LeadershipConfig } from "./leadership.ts";
import {
  startObservation,
  candidacyByLog,
  pollDelay,
  observeEnd,
  observeEntry,
  type LogObservation,
  type LogObservationConfig,
} from "./log-observation.ts";

export interface LogElectionConfig extends LeadershipConfig {
  readonly member: string;
}

export interface LogElectionDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

/**
 * Election through the log alone. Each entry renews the primary's lease, and a standby may claim
 * once the log has been quiet for a whole lease. It needs only the bucket's create-if-absent. A
 * primary that can't reach the bucket can't know whether it was replaced, so its master is paused.
 */
export class LogElection implements Election {
  readonly #config: LogElectionConfig;
  readonly #deps: LogElectionDeps;
  readonly changed = new Notify();
  readonly isWithoutLease = false;
  readonly leaseRenewedWallMs = undefined;
  readonly isCutOff = false;
  readonly wantsHandover = false;
  readonly namespace = undefined;
  readonly #foreignPrimary: ForeignPrimary;
  #observation: LogObservation;
  #leadership: Leadership | undefined;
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

  /**
   * Returns an error if this member can't take over because the last primary has another
   * `election.type`.
   */
  get ineligibleReason(): Error | undefined {
    return this.#foreignPrimary.reason(this.#deps.clock.monotonicMs());
  }

  /** Returns true, because all members that can read the log take part in this election. */
  isElectedHere(): boolean {
    return true;
  }

  /** Does nothing, because this election has no namespace. */
  async locate(): Promise<void> {
    // All members that can read the log take part.
  }

  /** Starts watching the log from its current end, which restarts the wait for the primary. */
  startStandby(start: StandbyStart): void {
    this.#jitter = this.#deps.random.float();
    this.#observation = startObservation(start, this.#config.member);
    const entry = start.last ?? start.claim;
    if (entry === undefined) return;
    // Only a release may be dated by the wall clock, because a wrong clock must not replace a live
    // primary.
    const { kind, wallTimeMs } = entry.header;
    const ageMs = kind === "release" ? this.#deps.clock.wallMs() - wallTimeMs : 0;
    this.#foreignPrimary.recordEntry(entry, start.atMs, ageMs);
  }

  /** Does nothing in this election. */
  async endStandby(): Promise<void> {
    // There is nothing to give back: a win is an entry in the log.
  }

  /**
   * Records an entry that the standby has read at `atMs`, which restarts the wait for the primary.
   */
  recordEntry(entry: ReadEntry, atMs: number): void {
    this.#jitter = this.#deps.random.float();
    this.#observation = observeEntry(this.#observation, entry, atMs, this.#config.member);
    this.#foreignPrimary.recordEntry(entry, atMs);
  }

  /** Records that a poll of the log, sent at `atMs`, found no new entry. */
  recordEmptyPoll(atMs: number): void {
    this.#observation = observeEnd(this.#observation, atMs);
  }

  /** Does nothing in this election. */
  wantToLead(): void {
    // There is nothing to take before the claim.
  }

  /** Returns why this member may claim now, or undefined if it may not. */
  candidacy(nowMs: number): Candidacy | undefined {
    const { lastEmptyMs = -Infinity } = this.#observation;
    if (lastEmptyMs < this.#foreignPrimary.waitUntilMs) return undefined;
    return candidacyByLog(this.#observation, this.#observationConfig(), nowMs);
  }

  /** Returns whether there is no primary to wait for, so that this member may claim. */
  isVacant(nowMs: number): boolean {
    return this.candidacy(nowMs) !== undefined;
  }

  /** Returns how many milliseconds to wait before the next poll of the log. */
  pollDelayMs(nowMs: number): number {
    return pollDelay(this.#observation, this.#observationConfig(), nowMs);
  }

  /**
   * Returns whether this member can begin to lead without another heartbeat, because its last entry
   * was sent less than a third of a lease ago.
   */
  hasTimeToLead(logSentMs: number, nowMs: number): boolean {
    const proofs = { leaseSentMs: undefined, logSentMs };
    return nowMs < deadlinesOf(this.#config.leaseMs, proofs).heartbeatMs;
  }

  /** Updates the primary's deadlines after a durable entry or a change of the successor's grant. */
  updateDeadlines(): void {
    this.#leadership?.updateDeadlines();
  }

  /** Does nothing in this election. */
  giveUpLease(): void {
    // The release entry in the log is enough.
  }

  /**
   * Renews leadership with heartbeats while `term.mayRenew()` is true. Resolves with the reason
   * when the primary is fenced or `signal` aborts.
   */
  async lead(term: LeadershipTerm, signal: AbortSignal): Promise<LeadershipEnd> {
    const deps = { ...this.#deps, term, signal, lease: undefined, wake: new Notify() };
    this.#leadership = new Leadership(this.#config, deps);
    try {
      return await this.#leadership.run();
    } finally {
      this.#leadership = undefined;
    }
  }

  /**
   * Returns the settings with which log-observation.ts decides when this member may claim, and how
   * often it polls the log.
   */
  #observationConfig(): LogObservationConfig {
    const { member, leaseMs } = this.#config;
    return { member, leaseMs, jitter: this.#jitter, idlePollMs: leaseMs / 10 };
  }
}
