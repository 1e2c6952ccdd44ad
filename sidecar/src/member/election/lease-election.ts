import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/logger.ts";
import type { Random } from "../../base/random.ts";
import type { EntryHeader, Namespace, ReadEntry } from "../../log/format/entry.ts";
import type { LeaseStore } from "./lease-store.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import type { Problems } from "../../base/problems.ts";
import { CANCELLED } from "../../base/concurrency/scope.ts";
import type {
  Candidacy,
  Election,
  LeadershipEnd,
  LeadershipTerm,
  StandbyStart,
} from "./election.ts";
import { leaseUnreachable } from "./candidate-problems.ts";
import { ForeignPrimary } from "./foreign-primary.ts";
import { LeaseCandidate, type HolderCheck } from "./lease-candidate.ts";
import type { HeldLease } from "./held-lease.ts";
import { LeaseClient } from "./lease-client.ts";
import type { CandidateConfig } from "./candidate-step.ts";
import { deadlinesOf, retryPeriodMs } from "./deadlines.ts";
import { Leadership } from "./leadership.ts";

export interface LeaseElectionDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly problems: Problems;
  readonly store: LeaseStore;
  readonly holderCheck: HolderCheck;
}

/**
 * Election through a Kubernetes Lease (docs/decisions/0011). The Lease only says which member
 * should try; after winning it, the member must still find the end of the log and claim. A primary
 * without a bucket keeps its Lease, and its barriers just fail. A primary without the API server
 * continues by the log (docs/decisions/0036).
 */
export class LeaseElection implements Election {
  readonly changed = new Notify();
  readonly #config: CandidateConfig;
  readonly #deps: LeaseElectionDeps;
  readonly #client: LeaseClient;
  readonly #wake = new Notify();
  readonly #foreignPrimary: ForeignPrimary;
  #candidate: LeaseCandidate | undefined;
  #hold: HeldLease | undefined;
  #leadership: Leadership | undefined;
  #releasing: Promise<boolean> | undefined;
  #locateError: unknown;
  /** Passed to the next candidate: joining again doesn't bring the API server back. */
  #unreachable: Error | undefined;

  constructor(config: CandidateConfig, deps: LeaseElectionDeps) {
    this.#config = config;
    this.#deps = deps;
    this.#client = new LeaseClient(config.self, config.leaseMs, deps);
    this.#foreignPrimary = new ForeignPrimary(config.leaseMs, "Lease");
  }

  get isWithoutLease(): boolean {
    return this.#hold?.hasRunOut ?? false;
  }

  get leaseRenewedWallMs(): number | undefined {
    // A member that stalls before its claim writes that without a Lease too.
    const hold = this.#hold ?? this.#candidate?.lastHold;
    return hold?.hasRunOut === true ? hold.renewedWallMs : undefined;
  }

  get isCutOff(): boolean {
    return this.#hold?.isCutOff ?? false;
  }

  get wantsHandover(): boolean {
    return this.#candidate?.wantsHandover ?? false;
  }

  get ineligibleReason(): Error | undefined {
    // Only a candidate tries again, so the error would be stale while a long log is read.
    if (this.#candidate === undefined) return undefined;
    const reason = this.#candidate.ineligibleReason;
    if (reason !== undefined || this.namespace !== undefined) return reason;
    // It may be a copy, so it must not offer itself to the primary.
    return this.#locateError === undefined ? undefined : leaseUnreachable(this.#locateError);
  }

  get namespace(): Namespace | undefined {
    return this.#client.location?.namespace;
  }

  async locate(signal: AbortSignal): Promise<void> {
    try {
      this.#foreignPrimary.located(await this.#client.locate(signal));
    } catch (error) {
      // The candidate tries again, and logs the error.
      this.#locateError = error;
    }
  }

  isElectedHere(header: EntryHeader): boolean {
    return this.#foreignPrimary.isElectedHere(header);
  }

  startStandby(start: StandbyStart): void {
    const { random, holderCheck } = this.#deps;
    // After a failed promotion the old candidate is still there and may hold the Lease.
    const before = this.#candidate?.transfer();
    const deps = {
      client: this.#client,
      random,
      holderCheck,
      changed: this.changed,
      wake: this.#wake,
      foreignPrimary: this.#foreignPrimary,
    };
    this.#candidate = new LeaseCandidate(this.#config, deps, start, before, this.#unreachable);
    this.#unreachable = undefined;
  }

  async endStandby(lease: "GiveBack" | "Expire" = "GiveBack"): Promise<void> {
    const candidate = this.#candidate;
    this.#candidate = undefined;
    this.#unreachable = candidate?.unreachable;
    await candidate?.end(lease);
  }

  observed(entry: ReadEntry, atMs: number): void {
    this.#candidate?.observed(entry, atMs);
  }

  observedEnd(atMs: number): void {
    this.#candidate?.observedEnd(atMs);
  }

  wantToLead(nowMs: number): void {
    this.#candidate?.wantToLead(nowMs);
  }

  candidacy(nowMs: number): Candidacy | undefined {
    return this.#candidate?.candidacy(nowMs);
  }

  isVacant(nowMs: number): boolean {
    return this.#candidate?.isVacant(nowMs) ?? false;
  }

  pollDelayMs(nowMs: number): number {
    return this.#candidate?.pollDelayMs(nowMs) ?? retryPeriodMs(this.#config.leaseMs);
  }

  hasTimeToLead(logSentMs: number, nowMs: number): boolean {
    const hold = this.#holdFor(logSentMs);
    const proofs = { leaseSentMs: hold?.renewedMs, logSentMs };
    return hold !== undefined && nowMs < deadlinesOf(this.#config.leaseMs, proofs).heartbeatMs;
  }

  durable(): void {
    this.#leadership?.durable();
  }

  released(): void {
    this.#releasing ??= this.#hold?.release();
  }

  async lead(term: LeadershipTerm, signal: AbortSignal): Promise<LeadershipEnd> {
    const hold = this.#holdFor(term.writer.lastSentMs);
    const won = this.#candidate?.transfer();
    this.#candidate = undefined;
    if (hold === undefined) {
      won?.hold.close();
      return { reason: "LeaseLost" };
    }
    hold.claimed();
    this.#hold = hold;
    this.#releasing = undefined;
    this.#leadership = new Leadership(
      { leaseMs: this.#config.leaseMs },
      { ...this.#deps, term, signal, lease: hold, wake: this.#wake },
    );
    const ended = new AbortController();
    this.#deps.problems.until(ended.signal).watch("Election", () => hold.problem);
    try {
      return await this.#leadership.run();
    } finally {
      ended.abort(CANCELLED);
      this.#hold = undefined;
      this.#leadership = undefined;
      hold.close();
      await this.#releaseSettled();
    }
  }

  /**
   * The Lease with which a term can begin. If it was lost during a slow claim, the term begins by
   * the log alone.
   */
  #holdFor(logSentMs: number): HeldLease | undefined {
    const hold = this.#candidate?.lastHold;
    // Between the entry and a later win, another member may have won the Lease and claimed too.
    return hold?.isClosed === false && hold.sinceMs <= logSentMs ? hold : undefined;
  }

  /** Waits until the Lease is given up, or for the attempt to fail. */
  async #releaseSettled(): Promise<void> {
    await this.#releasing;
  }
}
