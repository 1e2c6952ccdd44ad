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
 * Election through a Kubernetes Lease. The Lease only says which member should try. After winning
 * it, the member must still find the end of the log and claim.
 *
 * A primary that can't reach the bucket keeps its Lease, and its barriers fail. A primary that
 * can't reach the API server stays alive through its log entries.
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
  /**
   * The last candidate's `LeaseUnreachable` error. The next candidate inherits it, because joining
   * again doesn't bring the API server back.
   */
  #unreachable: Error | undefined;

  constructor(config: CandidateConfig, deps: LeaseElectionDeps) {
    this.#config = config;
    this.#deps = deps;
    this.#client = new LeaseClient(config.self, config.leaseMs, deps);
    this.#foreignPrimary = new ForeignPrimary(config.leaseMs, "Lease");
  }

  /** Returns whether this member is a primary whose Lease has run out. */
  get isWithoutLease(): boolean {
    return this.#hold?.hasRunOut ?? false;
  }

  /** Returns when the Lease was last renewed, in ms since 1970, but only if it has run out. */
  get leaseRenewedWallMs(): number | undefined {
    // A candidate's Lease counts too, because it may run out if the member stalls before its claim.
    const hold = this.#hold ?? this.#candidate?.lastHold;
    return hold?.hasRunOut === true ? hold.renewedWallMs : undefined;
  }

  /**
   * Returns whether this primary's Lease has run out because its requests to the API server fail.
   */
  get isCutOff(): boolean {
    return this.#hold?.isCutOff ?? false;
  }

  /**
   * Returns whether this standby should ask for a switchover, because it has won the Lease from a
   * primary that is still alive.
   */
  get wantsHandover(): boolean {
    return this.#candidate?.wantsHandover ?? false;
  }

  /**
   * Returns why this standby can't take over, if it can't reach the Lease or the cluster is led
   * elsewhere. Returns undefined while the member is not a candidate.
   */
  get ineligibleReason(): Error | undefined {
    // Only a candidate retries the lookup, so its error would be stale while a long log is read.
    if (this.#candidate === undefined) return undefined;
    const reason = this.#candidate.ineligibleReason;
    if (reason !== undefined || this.namespace !== undefined) return reason;
    // A member that doesn't know its namespace may be a copy, so it must not offer itself as the
    // successor.
    return this.#locateError === undefined ? undefined : leaseUnreachable(this.#locateError);
  }

  /** Returns the Lease's namespace, or undefined until it was looked up. */
  get namespace(): Namespace | undefined {
    return this.#client.location?.namespace;
  }

  /** Looks up and stores the Lease's namespace. Remembers a failure instead of rejecting. */
  async locate(signal: AbortSignal): Promise<void> {
    try {
      this.#foreignPrimary.setLocation(await this.#client.locate(signal));
    } catch (error) {
      // The candidate tries again, and logs the error.
      this.#locateError = error;
    }
  }

  /** Returns whether the entry's writer was elected through this member's Lease. */
  isElectedHere(header: EntryHeader): boolean {
    return this.#foreignPrimary.isElectedHere(header);
  }

  /**
   * Starts a new candidate in the background. It replaces any previous one, and inherits its Lease.
   */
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

  /**
   * Stops the candidate, if any. With `GiveBack` it releases the candidate's Lease, unless this
   * disk may hold writes that the log lacks. Otherwise the Lease is left to expire. Never rejects.
   */
  async endStandby(lease: "GiveBack" | "Expire" = "GiveBack"): Promise<void> {
    const candidate = this.#candidate;
    this.#candidate = undefined;
    this.#unreachable = candidate?.unreachable;
    await candidate?.end(lease);
  }

  /** Tells the candidate about an entry that the standby has read. */
  recordEntry(entry: ReadEntry, atMs: number): void {
    this.#candidate?.recordEntry(entry, atMs);
  }

  /** Tells the candidate that a poll of the log, sent at `atMs`, found no new entry. */
  recordEmptyPoll(atMs: number): void {
    this.#candidate?.recordEmptyPoll(atMs);
  }

  /** Allows the candidate to take the Lease during the next half lease. */
  wantToLead(nowMs: number): void {
    this.#candidate?.wantToLead(nowMs);
  }

  /** Returns why this member may claim now, or undefined if it may not. */
  candidacy(nowMs: number): Candidacy | undefined {
    return this.#candidate?.candidacy(nowMs);
  }

  /** Returns whether this member is a candidate that sees no primary to wait for. */
  isVacant(nowMs: number): boolean {
    return this.#candidate?.isVacant(nowMs) ?? false;
  }

  /** Returns how many milliseconds to wait before the next poll of the log. */
  pollDelayMs(nowMs: number): number {
    return this.#candidate?.pollDelayMs(nowMs) ?? retryPeriodMs(this.#config.leaseMs);
  }

  /**
   * Returns whether this member can begin to lead without another heartbeat. It must have won the
   * Lease before it sent its last entry at `logSentMs`, and that entry or its last renewal must be
   * less than a third of a lease old.
   */
  hasTimeToLead(logSentMs: number, nowMs: number): boolean {
    const hold = this.#holdFor(logSentMs);
    const proofs = { leaseSentMs: hold?.renewedMs, logSentMs };
    return hold !== undefined && nowMs < deadlinesOf(this.#config.leaseMs, proofs).heartbeatMs;
  }

  /** Updates the primary's deadlines after a durable entry or a change of the successor's grant. */
  updateDeadlines(): void {
    this.#leadership?.updateDeadlines();
  }

  /** Starts giving the Lease back in the background. Call it once the release entry is durable. */
  giveUpLease(): void {
    this.#releasing ??= this.#hold?.release();
  }

  /**
   * Takes over the candidate's Lease, and renews leadership while `term.mayRenew()` is true.
   * Resolves with the reason when the primary is fenced or `signal` aborts. It is `NoLease` at once
   * if no Lease was won before the last entry was sent. After `giveUpLease`, it also waits for that
   * attempt to finish.
   */
  async lead(term: LeadershipTerm, signal: AbortSignal): Promise<LeadershipEnd> {
    const hold = this.#holdFor(term.writer.lastSentMs);
    const won = this.#candidate?.transfer();
    this.#candidate = undefined;
    if (hold === undefined) {
      won?.hold.close();
      return { reason: "NoLease" };
    }

    hold.markClaimed();
    this.#hold = hold;
    this.#releasing = undefined;
    this.#leadership = new Leadership(
      { leaseMs: this.#config.leaseMs },
      { ...this.#deps, term, signal, lease: hold, wake: this.#wake },
    );

    const ended = new AbortController();
    this.#deps.problems.childUntil(ended.signal).watch("Election", () => hold.problem);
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
   * Returns the Lease with which this member can begin to lead, or undefined. It must have been won
   * before the entry that was sent at `logSentMs`, and not given up. If it was lost during a slow
   * claim, it is still returned, and the primary begins with only the log keeping it alive.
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
