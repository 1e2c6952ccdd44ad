import { explained, hasCode, isKind, messageOf, MetaMasterError } from "../../base/errors.ts";
import type { StoredLease } from "./lease-store.ts";
import { deadlinesOf, stopAfterMs, type Deadlines } from "./deadlines.ts";
import type { LeaseClient } from "./lease-client.ts";
import { afterExpiry, observeLease, type LeaseObservation } from "./lease-observation.ts";
import { holderText, released, renewed, takenBy, wallMsOf } from "./lease-record.ts";
import { retryDelayMs, callTimeoutMs } from "./lease-times.ts";
import { Scope } from "../../base/concurrency/scope.ts";

/**
 * The longest pause that the API server can ask for (Retry-After), as a part of the renew deadline.
 */
const retryAfterOfDeadline = 1 / 5;

/**
 * A Lease that this run has won. A renewal counts from the moment its request was SENT, once an
 * answer or a later read confirms it. If the Lease is lost, further renewals watch it and take it
 * back once it has expired: a primary continues by the log in the meantime.
 */
export class HeldLease {
  readonly #client: LeaseClient;
  readonly #onChange: () => void;
  readonly #scope = new Scope();
  #stored: StoredLease | undefined;
  #record: StoredLease["record"];
  #renewedMs: number;
  #sinceMs: number;
  #notBeforeMs = -Infinity;
  /** A write failed without an answer, so the stored Lease is unknown. */
  #isUncertain = false;
  #renewal: Promise<void> | undefined;
  #lost: MetaMasterError | undefined;
  /** What is in the Lease while it is lost. */
  #other: LeaseObservation | undefined;
  #hasClaimed = false;
  /** Of the last renewal, if it has failed. */
  lastError: unknown;

  /** `sentMs`: before the request that won the Lease. `onChange`: called after each renewal. */
  constructor(client: LeaseClient, stored: StoredLease, sentMs: number, onChange: () => void) {
    this.#client = client;
    this.#stored = stored;
    this.#record = stored.record;
    this.#renewedMs = sentMs;
    this.#sinceMs = client.clock.monotonicMs();
    this.#onChange = onChange;
  }

  /** When the last confirmed renewal was sent. */
  get renewedMs(): number {
    return this.#renewedMs;
  }

  /** The time that this renewal has put into the Lease, in ms since 1970. */
  get renewedWallMs(): number {
    return wallMsOf(this.#record.renewTime);
  }

  get untilMs(): number {
    return this.#deadlines().stopMs;
  }

  get hasRunOut(): boolean {
    return this.#client.clock.monotonicMs() >= this.untilMs;
  }

  /** It has run out because the requests to the API server fail. */
  get isCutOff(): boolean {
    return this.hasRunOut && this.lastError !== undefined;
  }

  /** Since when this run has held the Lease without a gap. */
  get sinceMs(): number {
    return this.#sinceMs;
  }

  /** Set while it is certain that another holder, or none, is in the Lease. */
  get lost(): MetaMasterError | undefined {
    return this.#lost;
  }

  /** When to renew next; Infinity during a renewal. */
  get dueMs(): number {
    if (this.#renewal !== undefined) return Infinity;
    return Math.max(this.#deadlines().renewLeaseMs, this.#notBeforeMs);
  }

  get isClosed(): boolean {
    return this.#scope.signal.aborted;
  }

  /** Starts a renewal unless one is running. */
  renew(): void {
    if (this.#renewal !== undefined || this.isClosed) return;
    this.#notBeforeMs = this.#client.clock.monotonicMs() + retryDelayMs(this.#client.leaseMs);
    this.#renewal = this.#renewOnce().finally(() => {
      this.#renewal = undefined;
      this.#onChange();
    });
  }

  /** The cluster is here now. A request to move it would take it back after the next move. */
  claimed(): void {
    this.#hasClaimed = true;
  }

  /** Stops renewing. A renewal in flight may still take effect. */
  close(): void {
    this.#scope.abort(new MetaMasterError("TermEnded", "This member no longer renews its Lease."));
  }

  /**
   * Stops renewing and clears the holder, so that another member can take the Lease at once. False:
   * it failed within the time of two calls, and the Lease expires by itself.
   */
  async release(): Promise<boolean> {
    this.close();
    await this.#renewal;
    const { clock, logger, leaseMs } = this.#client;
    const { signal } = new AbortController();
    const endMs = clock.monotonicMs() + 2 * callTimeoutMs(leaseMs);
    let last: unknown = this.#lost;
    while (this.#lost === undefined && clock.monotonicMs() < endMs) {
      try {
        if (this.#isUncertain) await this.#reload(signal);
        if (this.#lost !== undefined || this.#stored === undefined) return true;
        await this.#write(released(this.#record, this.#client.attempt().stamp), signal);
        return true;
      } catch (error) {
        last = error;
        await clock.sleep(retryDelayMs(leaseMs) / 2);
      }
    }
    if (this.#lost !== undefined) return true;
    logger.warn(
      { err: last },
      `Can't give the Lease back, it expires by itself: ${messageOf(last)}`,
    );
    return false;
  }

  /** What the Lease alone proves. */
  #deadlines(): Deadlines {
    return deadlinesOf(this.#client.leaseMs, {
      leaseSentMs: this.#renewedMs,
      logSentMs: -Infinity,
    });
  }

  /** Why the Lease is not renewed at the moment. */
  get problem(): Error | undefined {
    const cause = this.lastError ?? this.#lost;
    if (cause === undefined) return undefined;
    if (!this.#hasClaimed || !this.hasRunOut)
      return explained("Can't renew the Lease, retrying", cause);
    return new MetaMasterError(
      "LeaseNotRenewed",
      `The Lease is not renewed, so only the log keeps this member primary: ${messageOf(cause)}`,
      { cause, hint: cause instanceof MetaMasterError ? cause.hint : undefined },
    );
  }

  /** Never rejects. */
  async #renewOnce(): Promise<void> {
    const { signal } = this.#scope;
    const { clock, leaseMs } = this.#client;
    try {
      if (this.#lost !== undefined) await this.#takeBack(signal);
      else if (this.#isUncertain) await this.#reload(signal);
      if (this.#lost === undefined) await this.#renew(signal);
      this.lastError = undefined;
    } catch (error) {
      if (signal.aborted) return;
      this.lastError = error;
      const askedMs =
        error instanceof MetaMasterError ? Number(error.details["retryAfterMs"] ?? 0) : 0;
      const retryAfterMs = Math.min(askedMs, stopAfterMs(leaseMs) * retryAfterOfDeadline);
      this.#notBeforeMs = Math.max(this.#notBeforeMs, clock.monotonicMs() + retryAfterMs);
    }
    this.#client.problems.update();
  }

  async #renew(signal: AbortSignal): Promise<void> {
    for (let tries = 1; tries <= 2; tries++) {
      const attempt = this.#client.attempt();
      try {
        const stored = await this.#write(
          renewed(this.#record, this.#client.leaseMs, attempt.stamp),
          signal,
        );
        this.#confirm(stored, attempt.sentMs);
        return;
      } catch (error) {
        if (!isKind(error, "conflict")) throw error;
        const before = this.#renewedMs;
        await this.#reload(signal);
        // Another member holds it, or an earlier renewal had succeeded after all. Otherwise a
        // person changed the Lease in some other way: try once more.
        if (this.#lost !== undefined || this.#renewedMs > before) return;
      }
    }
  }

  /**
   * The write is sent in the turn that called `renew`, in which the primary still had a proof. A
   * Lease that was won after a gap would prove nothing: another member may have claimed in it.
   */
  async #takeBack(signal: AbortSignal): Promise<void> {
    const { self, leaseMs } = this.#client;
    const other = this.#other;
    if (other === undefined || !afterExpiry(other, { leaseMs, jitter: 0 }).may)
      return await this.#reload(signal);
    const attempt = this.#client.attempt();
    const record = takenBy(self, leaseMs, attempt.stamp, other.stored);
    // Whatever the outcome, the next attempt reads first.
    this.#other = { ...other, lastUnchangedMs: undefined };
    try {
      const stored = await this.#client.write("taking the Lease", other.stored, record, signal);
      this.#confirm(stored, attempt.sentMs);
    } catch (error) {
      if (!isKind(error, "conflict")) throw error;
      await this.#reload(signal);
    }
  }

  async #write(record: StoredLease["record"], signal: AbortSignal): Promise<StoredLease> {
    const from = this.#stored;
    const written = this.#hasClaimed ? { ...record, moveTo: undefined } : record;
    // The stored Lease is unknown until there is an answer.
    this.#isUncertain = true;
    try {
      const stored = await this.#client.write("writing the Lease", from, written, signal);
      this.#isUncertain = false;
      return stored;
    } catch (error) {
      if (!hasCode(error, "KubeNotFound") || from === undefined) throw error;
      // A person deleted the Lease. Create it again: the others still wait for a whole lease.
      this.#stored = undefined;
      return await this.#write(record, signal);
    }
  }

  /** Reads the Lease and finds out whether this run still holds it. */
  async #reload(signal: AbortSignal): Promise<void> {
    const { clock, self } = this.#client;
    const readSentMs = clock.monotonicMs();
    const stored = await this.#client.read(signal);
    this.#isUncertain = false;
    const holder = stored?.record.holder;
    const isOwn = stored !== undefined && holder === holderText(self);
    const sentMs = isOwn ? this.#client.sentMs(stored.record.renewTime) : undefined;
    if (isOwn && sentMs !== undefined) return this.#confirm(stored, sentMs);
    if (this.#lost === undefined && (isOwn || stored === undefined)) {
      this.#stored = stored;
      return;
    }
    const times = { sentMs: readSentMs, readMs: clock.monotonicMs() };
    this.#other = observeLease(this.#other, stored, times);
    const by = holder === undefined || holder === "" ? "no member" : holder;
    this.#lost = new MetaMasterError("LeaseTaken", `The Lease is held by ${by}.`);
  }

  #confirm(stored: StoredLease, sentMs: number): void {
    const nowMs = this.#client.clock.monotonicMs();
    if (nowMs >= this.untilMs) this.#sinceMs = nowMs;
    if (this.#lost !== undefined) this.#client.logger.info({}, "Took the Lease back");
    this.#lost = undefined;
    this.#other = undefined;
    this.#stored = stored;
    this.#record = stored.record;
    this.#renewedMs = Math.max(this.#renewedMs, sentMs);
  }
}
