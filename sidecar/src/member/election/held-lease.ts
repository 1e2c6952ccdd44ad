import {
  errorWithContext,
  hasCode,
  isKind,
  messageOf,
  MetaMasterError,
} from "../../base/errors.ts";
import type { StoredLease } from "./lease-store.ts";
import { deadlinesOf, stopAfterMs, type Deadlines } from "./deadlines.ts";
import type { LeaseClient } from "./lease-client.ts";
import { mayTakeAfterExpiry, observeLease, type LeaseObservation } from "./lease-observation.ts";
import { holderText, released, renewed, takenBy, wallMsOf } from "./lease-record.ts";
import { retryDelayMs, callTimeoutMs } from "./lease-times.ts";
import { Scope } from "../../base/concurrency/scope.ts";

/**
 * The longest pause that the API server can ask for (Retry-After), as a fraction of the renew
 * deadline.
 */
const retryAfterOfDeadline = 1 / 5;

/**
 * Renews and releases a Lease that this sidecar process (this "run") has won. A renewal counts from
 * the moment its request was SENT, once an answer or a later read confirms it.
 *
 * If the Lease is lost, further renewals only read it, and take it back once it has expired. In the
 * meantime, a primary stays alive through its log entries (rule 8 in docs/protocol.md).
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
  /** What this run has read from the Lease while it is lost. */
  #other: LeaseObservation | undefined;
  #hasClaimed = false;
  /** The error of the last renewal, or undefined if it had none. */
  lastError: unknown;

  /**
   * Starts from the write that won the Lease, which was sent at `sentMs`. `onChange` is called
   * after each attempt to renew.
   */
  constructor(client: LeaseClient, stored: StoredLease, sentMs: number, onChange: () => void) {
    this.#client = client;
    this.#stored = stored;
    this.#record = stored.record;
    this.#renewedMs = sentMs;
    this.#sinceMs = client.clock.monotonicMs();
    this.#onChange = onChange;
  }

  /** Returns when the last confirmed renewal was sent, in monotonic milliseconds. */
  get renewedMs(): number {
    return this.#renewedMs;
  }

  /** Returns the time that the last confirmed renewal wrote into the Lease, in ms since 1970. */
  get renewedWallMs(): number {
    return wallMsOf(this.#record.renewTime);
  }

  /**
   * Returns the renew deadline: the monotonic time until which the Lease alone lets this run lead.
   */
  get untilMs(): number {
    return this.#deadlines().stopMs;
  }

  /** Returns whether the renew deadline has passed without a confirmed renewal. */
  get hasRunOut(): boolean {
    return this.#client.clock.monotonicMs() >= this.untilMs;
  }

  /**
   * Returns whether the Lease has run out and the last attempt to renew it failed with an error.
   */
  get isCutOff(): boolean {
    return this.hasRunOut && this.lastError !== undefined;
  }

  /** Returns the monotonic time since which this run has held the Lease without a gap. */
  get sinceMs(): number {
    return this.#sinceMs;
  }

  /** Returns a `LeaseTaken` error while the Lease is known to have another holder, or no holder. */
  get lost(): MetaMasterError | undefined {
    return this.#lost;
  }

  /** Returns the monotonic time at which the next renewal is due, or Infinity during a renewal. */
  get dueMs(): number {
    if (this.#renewal !== undefined) return Infinity;
    return Math.max(this.#deadlines().renewLeaseMs, this.#notBeforeMs);
  }

  /** Returns whether `close` or `release` has stopped the renewals. */
  get isClosed(): boolean {
    return this.#scope.signal.aborted;
  }

  /**
   * Starts a renewal in the background, unless one is running or the renewals were stopped. If the
   * Lease is lost, the attempt only reads it, or takes it back once it has expired.
   */
  renew(): void {
    if (this.#renewal !== undefined || this.isClosed) return;
    this.#notBeforeMs = this.#client.clock.monotonicMs() + retryDelayMs(this.#client.leaseMs);
    this.#renewal = this.#renewOnce().finally(() => {
      this.#renewal = undefined;
      this.#onChange();
    });
  }

  /**
   * Records that this run has claimed, so that later writes remove the move request from the Lease.
   * The cluster is here now, and a leftover request would pull it back after its next move.
   */
  markClaimed(): void {
    this.#hasClaimed = true;
  }

  /** Stops renewing. A renewal in flight may still take effect. */
  close(): void {
    this.#scope.abort(new MetaMasterError("TermEnded", "This member no longer renews its Lease."));
  }

  /**
   * Stops renewing and clears the holder, so that another member can take the Lease at once.
   * Returns true if this run no longer holds it. If retries fail for two call timeouts, it logs a
   * warning and returns false, and the Lease expires by itself.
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
        await this.#write(released(this.#record, this.#client.registerWrite().stamp), signal);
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

  /** Returns the deadlines that follow from the Lease alone, without the log. */
  #deadlines(): Deadlines {
    return deadlinesOf(this.#client.leaseMs, {
      leaseSentMs: this.#renewedMs,
      logSentMs: -Infinity,
    });
  }

  /**
   * Returns an error that says why the Lease is not being renewed, or undefined if renewals work.
   */
  get problem(): Error | undefined {
    const cause = this.lastError ?? this.#lost;
    if (cause === undefined) return undefined;
    if (!this.#hasClaimed || !this.hasRunOut) {
      return errorWithContext("Can't renew the Lease, retrying", cause);
    }
    return new MetaMasterError(
      "LeaseNotRenewed",
      `The Lease is not renewed, so only the log keeps this member primary: ${messageOf(cause)}`,
      { cause, hint: cause instanceof MetaMasterError ? cause.hint : undefined },
    );
  }

  /**
   * Makes one attempt to renew the Lease, or to take it back if it is lost, and updates the
   * reported problems. Never rejects: a failure goes to `lastError`, and its Retry-After delays the
   * next attempt.
   */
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

  /**
   * Writes a renewal and records it. After a conflict, it reads the Lease, and tries once more if
   * that is still needed. Throws other errors of the API server.
   */
  async #renew(signal: AbortSignal): Promise<void> {
    for (let tries = 1; tries <= 2; tries++) {
      const attempt = this.#client.registerWrite();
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
   * Takes a lost Lease back if earlier reads show that it has expired, and otherwise reads it
   * again.
   *
   * Nothing may be awaited between `renew` and this write, because the primary is only known to
   * lead at the time of that call. A Lease that was won after a gap in its leadership would prove
   * nothing, because another member may have claimed in the gap.
   */
  async #takeBack(signal: AbortSignal): Promise<void> {
    const { self, leaseMs } = this.#client;
    const other = this.#other;
    if (other === undefined || !mayTakeAfterExpiry(other, { leaseMs, jitter: 0 }).may) {
      return await this.#reload(signal);
    }

    const attempt = this.#client.registerWrite();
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

  /**
   * Writes `record` to the Lease, and creates the Lease again if it was deleted. After a claim, it
   * leaves out the move request. If it throws, the stored Lease counts as unknown until the next
   * read.
   */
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

  /**
   * Reads the Lease, and records whether this run still holds it. This confirms a write whose
   * answer was lost, or sets `lost` if the holder has changed.
   */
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

  /**
   * Records that the write sent at `sentMs` has succeeded, which extends the Lease and clears
   * `lost`. If the Lease had run out, `sinceMs` starts again.
   */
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
