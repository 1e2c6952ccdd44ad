import { isKind, messageOf, MetaMasterError } from "../base/errors.ts";
import type { Random } from "../base/random.ts";
import type { StoredLease } from "../kube/lease-store.ts";
import type { ReadEntry } from "../formats/entry.ts";
import { type Notify, sleepOrNotified } from "../base/concurrency/notify.ts";
import { Scope } from "../base/concurrency/scope.ts";
import { retryPeriodMs, stopAfterMs } from "./deadlines.ts";
import type { Candidacy, StandbyStart } from "./election.ts";
import type { ForeignPrimary } from "./foreign-primary.ts";
import { HeldLease } from "./held-lease.ts";
import type { LeaseClient } from "./lease-client.ts";
import { holderText, isForeignHolder, parseHolder, takenBy, type Holder } from "./lease-record.ts";
import { retryDelayMs } from "./lease-times.ts";
import {
  logIsOlder,
  observeLease,
  mayTakeLease,
  type LeaseObservation,
  type LogFacts,
  type LeaseDecision,
} from "./lease-observation.ts";
import {
  startObservation,
  candidacyByLog,
  pollDelay,
  observeEnd,
  observeEntry,
  type LogObservation,
  type LogObservationConfig,
} from "./log-observation.ts";

/** In retry periods without a renewal. */
const missedRetries = 1.5;

/** Checks that allow to take a Lease before it has expired. An error counts as false. */
export interface HolderCheck {
  /** The Lease belongs to an earlier run in this pod. True once its master has ended. */
  ownMasterEnded(holder: Holder, signal: AbortSignal): Promise<boolean>;
  /**
   * True if this holder's master has ended and can't start again without the Lease. An unreachable
   * holder is no proof.
   */
  hasEnded(holder: Holder, signal: AbortSignal): Promise<boolean>;
}

export interface CandidateDeps {
  readonly client: LeaseClient;
  readonly random: Random;
  readonly member: string;
  readonly holderCheck: HolderCheck;
  /** Notified when `candidacy` may have changed. */
  readonly changed: Notify;
  readonly wake: Notify;
  readonly foreignPrimary: ForeignPrimary;
}

export interface WonLease {
  readonly hold: HeldLease;
  readonly candidacy: Candidacy;
}

/**
 * A standby's part in the election: observes the Lease and the log, and takes the Lease when both
 * allow it.
 */
export class LeaseCandidate {
  readonly #deps: CandidateDeps;
  readonly #scope = new Scope();
  readonly #ownEpoch: boolean;
  readonly #running: Promise<void>;
  #jitter: number;
  #log: LogObservation;
  #releasedBy: string | undefined;
  #lease: LeaseObservation | undefined;
  #hold: HeldLease | undefined;
  #won: Candidacy | undefined;
  #reason: Candidacy["reason"] = "LeaseExpired";
  #hasTried = false;
  /** When this member last polled the log and asked for its candidacy. */
  #activeMs = -Infinity;
  #wantedMs = -Infinity;
  #pausedUntilMs = -Infinity;
  #lastError: unknown;
  #foreignHolder: MetaMasterError | undefined;
  #isLedElsewhere = false;

  /** `before`: a Lease that an earlier attempt has won and not used. */
  constructor(deps: CandidateDeps, start: StandbyStart, before?: WonLease) {
    this.#deps = deps;
    this.#jitter = deps.random.float();
    this.#log = startObservation(start, deps.member);
    this.#noteRelease(start.last);
    if (start.last !== undefined) {
      // A wrong clock leads to one unnecessary failover, or to a longer wait.
      const ageMs = deps.client.clock.wallMs() - start.last.header.wallTimeMs;
      deps.foreignPrimary.observed(start.last, start.atMs, ageMs);
    }
    this.#ownEpoch = start.ownEpoch;
    this.#hold = before?.hold;
    this.#won = before?.candidacy;
    this.#running = this.#run();
  }

  observed(entry: ReadEntry, atMs: number): void {
    this.#jitter = this.#deps.random.float();
    this.#log = observeEntry(this.#log, entry, atMs, this.#deps.member);
    this.#noteRelease(entry);
    this.#deps.foreignPrimary.observed(entry, atMs);
    this.#activeMs = atMs;
  }

  observedEnd(atMs: number): void {
    this.#log = observeEnd(this.#log, atMs);
    this.#activeMs = Math.max(this.#activeMs, atMs);
  }

  /** The Lease is confirmed, and a poll of the log that was sent afterwards found nothing new. */
  candidacy(nowMs: number): Candidacy | undefined {
    const fresh = nowMs - this.#wantedMs > this.#wantedForMs;
    this.#wantedMs = nowMs;
    this.#activeMs = Math.max(this.#activeMs, nowMs);
    const hold = this.#hold;
    if (hold === undefined) {
      if (fresh || this.#decide()?.may === true) this.#deps.wake.notify();
      return undefined;
    }
    if (hold.lost !== undefined || nowMs >= hold.untilMs || nowMs < this.#waitUntilMs)
      return undefined;
    const { lastEmptyMs } = this.#log;
    return lastEmptyMs !== undefined && lastEmptyMs >= hold.sinceMs ? this.#won : undefined;
  }

  pollDelayMs(nowMs: number): number {
    return pollDelay(this.#log, this.#observationConfig(), nowMs);
  }

  get ineligibleReason(): Error | undefined {
    const { client, foreignPrimary } = this.#deps;
    return this.#mayFollowItself ? undefined : foreignPrimary.reason(client.clock.monotonicMs());
  }

  /** The last error while reading, taking or keeping the Lease. */
  get lastError(): unknown {
    return this.#hold?.lastError ?? this.#lastError ?? this.#foreignHolder;
  }

  /** Ends the candidacy and passes the Lease on, for leadership. */
  transfer(): WonLease | undefined {
    const hold = this.#hold;
    this.#hold = undefined;
    this.#end();
    return hold === undefined || this.#won === undefined
      ? undefined
      : { hold, candidacy: this.#won };
  }

  /**
   * Ends the candidacy and gives the Lease back, unless this disk holds writes that the log lacks.
   * Does not take long and never rejects.
   */
  async end(): Promise<void> {
    this.#end();
    await this.#running;
    const hold = this.#hold;
    this.#hold = undefined;
    const keep =
      this.#ownEpoch || this.#won?.reason === "OwnEpoch" || (hold === undefined && !this.#hasTried);
    if (keep) hold?.close();
    else await (hold ?? (await this.#findUnconfirmed()))?.release();
  }

  /** An attempt without an answer may have won the Lease. */
  async #findUnconfirmed(): Promise<HeldLease | undefined> {
    const { client } = this.#deps;
    try {
      const stored = await client.call("reading the Lease", new AbortController().signal, (inner) =>
        client.store.read(inner),
      );
      if (stored?.record.holder !== holderText(client.self)) return undefined;
      return new HeldLease(client, stored, -Infinity, () => undefined);
    } catch (error) {
      client.logger.debug(
        { err: error },
        `Can't find out whether this member holds the Lease, it would expire by itself: ${messageOf(error)}`,
      );
      return undefined;
    }
  }

  #end(): void {
    this.#scope.abort(new Error("this member is no longer a candidate"));
  }

  /** Never rejects. */
  async #run(): Promise<void> {
    const { clock, logger } = this.#deps.client;
    const { signal } = this.#scope;
    const { wake } = this.#deps;
    while (!signal.aborted) {
      const since = wake.count;
      try {
        await this.#step(signal);
      } catch (error) {
        if (signal.aborted) return;
        this.#pausedUntilMs = clock.monotonicMs() + retryDelayMs(this.#deps.client.leaseMs);
        const level = this.#lastError === undefined ? "warn" : "debug";
        logger[level](
          { err: error },
          `Can't read or take the Lease, retrying: ${messageOf(error)}`,
        );
        this.#lastError = error;
      }
      await sleepOrNotified(clock, this.#pauseMs(), { notify: wake, since }, signal);
    }
  }

  async #step(signal: AbortSignal): Promise<void> {
    const nowMs = this.#deps.client.clock.monotonicMs();
    if (this.#hold !== undefined && nowMs < this.#waitUntilMs) return await this.#giveBack();
    if (this.#hold !== undefined) return this.#renewHeld(this.#hold, nowMs);
    if (nowMs < this.#pausedUntilMs) return;
    await this.#readLease(signal);
    const decision = this.#decide();
    if (this.#hold !== undefined || decision === undefined || !this.#isWanted())
      return this.#clearError();
    const reason = decision.may ? decision.reason : await this.#checkHolder(decision, signal);
    if (reason !== undefined && this.#isWanted()) await this.#takeLease(reason, signal);
    else this.#clearError();
  }

  /** A primary that was elected elsewhere has claimed since this member took the Lease. */
  async #giveBack(): Promise<void> {
    const hold = this.#hold;
    this.#hold = undefined;
    await hold?.release();
  }

  #renewHeld(hold: HeldLease, nowMs: number): void {
    if (hold.lost !== undefined) {
      this.#deps.client.logger.warn(
        { err: hold.lost },
        `Lost the Lease before this member became primary: ${hold.lost.message}`,
      );
      this.#hold = undefined;
      this.#lease = undefined;
      this.#deps.wake.notify();
      return;
    }
    // A member that makes no progress lets the Lease expire, so that another one can try.
    const active = nowMs - this.#activeMs < stopAfterMs(this.#deps.client.leaseMs);
    if (active && nowMs >= hold.dueMs) hold.renew();
  }

  async #readLease(signal: AbortSignal): Promise<StoredLease | undefined> {
    const { client } = this.#deps;
    const sentMs = client.clock.monotonicMs();
    const stored = await client.call("reading the Lease", signal, (inner) =>
      client.store.read(inner),
    );
    const before = this.#lease;
    this.#deps.foreignPrimary.leaseRead(stored, sentMs);
    this.#noteForeignHolder(stored?.record.holder ?? "");
    this.#logForeignPrimary();
    this.#lease = observeLease(before, stored, { sentMs, readMs: client.clock.monotonicMs() });
    const log = this.#logFacts();
    if (
      this.#lease.readAtMs !== before?.readAtMs &&
      log !== undefined &&
      logIsOlder(this.#lease, log)
    ) {
      this.#deps.changed.notify();
    }
    // An earlier attempt without an answer has succeeded.
    if (this.#hasTried && stored?.record.holder === holderText(client.self)) {
      const wonMs = client.sentMs(stored.record.renewTime);
      if (wonMs !== undefined) this.#onWon(stored, wonMs);
    }
    return stored;
  }

  /**
   * No member can become primary while another program renews the Lease, though everything else
   * looks healthy.
   */
  #noteForeignHolder(holder: string): void {
    if (!isForeignHolder(holder)) this.#foreignHolder = undefined;
    else if (this.#foreignHolder?.details["holder"] !== holder) {
      this.#foreignHolder = new MetaMasterError(
        "LeaseForeign",
        `The Lease is held by ${holder}, which is not a member. No member can become primary while it renews the Lease.`,
        { details: { holder } },
      );
      this.#deps.client.logger.warn({ err: this.#foreignHolder }, this.#foreignHolder.message);
    }
  }

  #logForeignPrimary(): void {
    const { logger } = this.#deps.client;
    const reason = this.ineligibleReason;
    if (this.#isLedElsewhere === (reason !== undefined)) return;
    this.#isLedElsewhere = reason !== undefined;
    if (reason !== undefined) logger.warn({ err: reason }, reason.message);
    else logger.info({}, "No other Kubernetes cluster leads this cluster any more");
  }

  async #checkHolder(
    decision: Extract<LeaseDecision, { may: false }>,
    signal: AbortSignal,
  ): Promise<Candidacy["reason"] | undefined> {
    const { client, holderCheck } = this.#deps;
    const holder = parseHolder(this.#lease?.stored?.record.holder ?? "");
    if (holder === undefined || decision.check === undefined) return undefined;
    if (decision.check === "Holder" && !this.#isRenewalOverdue()) return undefined;
    if (decision.check === "OwnMaster") {
      const ended = await client.call("looking for the master of an earlier run", signal, (inner) =>
        holderCheck.ownMasterEnded(holder, inner),
      );
      return ended ? "OwnEpoch" : undefined;
    }
    try {
      const dead = await client.call("asking Kubernetes for the holder's pod", signal, (inner) =>
        holderCheck.hasEnded(holder, inner),
      );
      return dead ? "Evidence" : undefined;
    } catch (error) {
      signal.throwIfAborted();
      client.logger.debug(
        { err: error },
        `Can't find out whether the holder has ended: ${messageOf(error)}`,
      );
      return undefined;
    }
  }

  /** Before that there is no reason to ask the cluster. */
  #isRenewalOverdue(): boolean {
    const { readAtMs = 0, lastUnchangedMs = 0 } = this.#lease ?? {};
    return lastUnchangedMs - readAtMs >= missedRetries * retryPeriodMs(this.#deps.client.leaseMs);
  }

  async #takeLease(reason: Candidacy["reason"], signal: AbortSignal): Promise<void> {
    const { client } = this.#deps;
    const from = this.#lease?.stored;
    this.#reason = reason;
    this.#hasTried = true;
    const attempt = client.attempt();
    const record = takenBy(client.self, client.leaseMs, attempt.stamp, from);
    try {
      const stored = await client.call("taking the Lease", signal, (inner) =>
        from === undefined
          ? client.store.create(record, inner)
          : client.store.update(from, record, inner),
      );
      this.#onWon(stored, attempt.sentMs);
    } catch (error) {
      if (!isKind(error, "conflict")) throw error;
      // Another member was faster, or an earlier attempt without an answer has succeeded.
      await this.#readLease(signal);
    }
  }

  #clearError(): void {
    if (this.#lastError === undefined) return;
    this.#deps.client.logger.info({}, "The Lease can be read and written again");
    this.#lastError = undefined;
  }

  #onWon(stored: StoredLease, sentMs: number): void {
    const { client, changed, wake, foreignPrimary } = this.#deps;
    foreignPrimary.leaseRead(stored, sentMs);
    const reason = this.#reason;
    const nowMs = client.clock.monotonicMs();
    const byLease = reason === "LeaseExpired" || reason === "Evidence";
    const fromMs = (byLease ? this.#lease?.readAtMs : this.#log.lastAtMs) ?? nowMs;
    const noticedMs = (byLease ? this.#lease?.firstUnchangedMs : this.#log.firstEmptyMs) ?? fromMs;
    const detectMs = Math.max(0, noticedMs - fromMs);
    this.#won = { reason, detectMs, leaseMs: Math.max(0, nowMs - fromMs - detectMs) };
    this.#clearError();
    client.logger.info(
      { reason, transitions: stored.record.transitions },
      `Took the Lease: ${reason}`,
    );
    this.#hold = new HeldLease(client, stored, sentMs, () => {
      changed.notify();
      wake.notify();
    });
    changed.notify();
  }

  #decide(): LeaseDecision | undefined {
    const log = this.#logFacts();
    if (this.#lease === undefined || log === undefined) return undefined;
    const { client } = this.#deps;
    const dueMs = this.#waitUntilMs;
    if (client.clock.monotonicMs() < dueMs) return { may: false, dueMs };
    return mayTakeLease(this.#lease, log, {
      self: client.self,
      leaseMs: client.leaseMs,
      jitter: this.#jitter,
    });
  }

  /** The last epoch is that of an earlier run in this data directory. */
  get #mayFollowItself(): boolean {
    return this.#log.last.kind === "OwnEpoch";
  }

  /** Until then the cluster is left to a primary that was elected elsewhere. */
  get #waitUntilMs(): number {
    return this.#mayFollowItself ? -Infinity : this.#deps.foreignPrimary.waitUntilMs;
  }

  /** Undefined until the end of the log is reached, because the last writer is unknown. */
  #logFacts(): LogFacts | undefined {
    const { lastEmptyMs, last } = this.#log;
    if (lastEmptyMs === undefined) return undefined;
    const mayClaim =
      candidacyByLog(
        this.#log,
        this.#observationConfig(),
        this.#deps.client.clock.monotonicMs(),
      ) !== undefined;
    return { last: last.kind, mayClaim, releasedBy: this.#releasedBy, polledMs: lastEmptyMs };
  }

  #pauseMs(): number {
    const { clock, leaseMs } = this.#deps.client;
    const nowMs = clock.monotonicMs();
    const often = Math.max(1, retryPeriodMs(leaseMs) / 4);
    if (this.#hold !== undefined) {
      const dueMs = this.#hold.dueMs - nowMs;
      return dueMs > 0 ? Math.min(dueMs, retryPeriodMs(leaseMs)) : often;
    }
    if (nowMs < this.#pausedUntilMs) return Math.max(1, this.#pausedUntilMs - nowMs);
    const usual = retryPeriodMs(leaseMs) * (1 + this.#jitter / 5);
    const decision = this.#decide();
    if (decision === undefined || decision.may) return usual;
    const dueMs = decision.dueMs - nowMs;
    return dueMs > 0 && dueMs < usual ? dueMs : usual;
  }

  /**
   * The member asked for its candidacy recently. One that may not claim, or can't read the log,
   * must not take the Lease from others.
   */
  #isWanted(): boolean {
    return this.#deps.client.clock.monotonicMs() - this.#wantedMs <= this.#wantedForMs;
  }

  get #wantedForMs(): number {
    return this.#deps.client.leaseMs / 2;
  }

  #noteRelease(entry: ReadEntry | undefined): void {
    const released = entry?.header.kind === "release";
    this.#releasedBy = released ? entry.header.writer.nonce : undefined;
    if (released) this.#deps.wake.notify();
  }

  #observationConfig(): LogObservationConfig {
    const { leaseMs } = this.#deps.client;
    const { member } = this.#deps;
    // The Lease shows that a primary has died or stopped, so the log needs no closer watch.
    return { member, leaseMs, jitter: this.#jitter, idlePollMs: retryPeriodMs(leaseMs) };
  }
}
