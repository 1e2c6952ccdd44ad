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

/** Election through the log: needs only the bucket's create-if-absent (docs/decisions/0006). */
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

  get ineligibleReason(): Error | undefined {
    return this.#foreignPrimary.reason(this.#deps.clock.monotonicMs());
  }

  isElectedHere(): boolean {
    return true;
  }

  async locate(): Promise<void> {
    // All members that can read the log take part.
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

  wantToLead(): void {
    // There is nothing to take before the claim.
  }

  candidacy(nowMs: number): Candidacy | undefined {
    const { lastEmptyMs = -Infinity } = this.#observation;
    if (lastEmptyMs < this.#foreignPrimary.waitUntilMs) return undefined;
    return candidacyByLog(this.#observation, this.#observationConfig(), nowMs);
  }

  isVacant(nowMs: number): boolean {
    return this.candidacy(nowMs) !== undefined;
  }

  pollDelayMs(nowMs: number): number {
    return pollDelay(this.#observation, this.#observationConfig(), nowMs);
  }

  hasTimeToLead(logSentMs: number, nowMs: number): boolean {
    const proofs = { leaseSentMs: undefined, logSentMs };
    return nowMs < deadlinesOf(this.#config.leaseMs, proofs).heartbeatMs;
  }

  durable(): void {
    this.#leadership?.durable();
  }

  released(): void {
    // The release entry in the log is enough.
  }

  async lead(term: LeadershipTerm, signal: AbortSignal): Promise<LeadershipEnd> {
    const deps = { ...this.#deps, term, signal, lease: undefined, wake: new Notify() };
    this.#leadership = new Leadership(this.#config, deps);
    try {
      return await this.#leadership.run();
    } finally {
      this.#leadership = undefined;
    }
  }

  #observationConfig(): LogObservationConfig {
    const { member, leaseMs } = this.#config;
    return { member, leaseMs, jitter: this.#jitter, idlePollMs: leaseMs / 10 };
  }
}
