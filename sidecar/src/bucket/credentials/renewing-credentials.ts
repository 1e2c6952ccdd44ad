import type { Clock } from "../../base/clock.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { hedge } from "../../base/concurrency/hedge.ts";
import { QUIET_ATTEMPTS } from "../../base/concurrency/retry.ts";
import { messageOf } from "../../base/errors.ts";
import { redact } from "../store-errors.ts";
import { CREDENTIAL_ERRORS, type Reloadable } from "./reload.ts";

/**
 * The time after which an unanswered request for credentials is sent again. It is long enough for a
 * `credential_process` that starts a program.
 */
const REPEAT_MS = 2000;
const DEADLINE_MS = 10_000;
/**
 * The least time between two renewals, so that we don't flood the service that issues credentials
 * during its outage or while a permission is missing.
 */
const PAUSE_MS = { inBackground: 10_000, afterRejection: 1000 };

/** Credentials from a token service, a file or the environment, with their expiry. */
export interface Issued<Credentials> {
  readonly credentials: Credentials;
  /** When they expire, in milliseconds since 1970, or undefined if they never do. */
  readonly expiresWallMs: number | undefined;
}

/** One set of credentials that the SDK has returned. */
interface Version {
  readonly expiresWallMs: number;
  /** Makes the next requests use these credentials. */
  readonly use: () => void;
}

/**
 * Caches the credentials that an SDK finds, in the same way for all stores. They are renewed in the
 * background after half their lifetime, so an outage of the token service matters only once they
 * have expired. They are also renewed when the store rejects them.
 */
export class RenewingCredentials implements Reloadable<Version | undefined> {
  readonly codes = CREDENTIAL_ERRORS;
  readonly #clock: Clock;
  #renew: (() => Promise<unknown>) | undefined;
  /** When the last renewal succeeded or failed, on the monotonic clock. */
  #askedMs = -Infinity;
  #inUse: Version | undefined;
  #accepted: Version | undefined;
  /** The renewals that have failed in a row, and the last error. */
  #failed: { readonly count: number; readonly error: unknown } | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Returns a warning if several renewals in a row have failed, and otherwise undefined. */
  get warning(): string | undefined {
    if (this.#failed === undefined || this.#failed.count <= QUIET_ATTEMPTS) return undefined;
    return `Can't renew the bucket's credentials: ${redact(messageOf(this.#failed.error))}. The last ones stay in use until they expire. Check the service that issues them.`;
  }

  /**
   * Makes `issue` the source of new credentials, and returns the function that gets the credentials
   * for a request. That function calls `issue` on first use, caches the result, and renews it when
   * it is due. While renewals fail, it returns the last credentials, even if they have expired.
   *
   * `issue` must use a new client of the SDK each time. A client has a cache of its own, and shares
   * one request between all callers. If that request were never answered, no call would succeed
   * again.
   */
  from<Credentials>(issue: () => Promise<Issued<Credentials>>): () => Promise<Credentials> {
    const clock = this.#clock;
    let last: { credentials: Credentials; dueWallMs: number; expiresWallMs: number } | undefined;
    let pending: Promise<Credentials> | undefined;

    // `ask` stores its result itself, so an answer after the deadline still serves the next call.
    const ask = async (): Promise<Credentials> => {
      const { credentials, expiresWallMs = Infinity } = await issue();
      const next = { credentials, dueWallMs: (clock.wallMs() + expiresWallMs) / 2, expiresWallMs };
      const version: Version = {
        expiresWallMs,
        use: () => {
          last = next;
          this.#inUse = version;
        },
      };
      version.use();
      // Once the store has accepted any credentials, a renewal counts as successful only when the
      // store accepts its result, too.
      if (this.#accepted === undefined) this.#failed = undefined;
      return credentials;
    };
    const renew = (): Promise<Credentials> => {
      pending ??= this.#attempt(ask).finally(() => {
        pending = undefined;
      });
      return pending;
    };
    this.#renew = renew;

    return async () => {
      if (last === undefined) return await renew();
      const isDue = this.#failed !== undefined || clock.wallMs() >= last.dueWallMs;
      if (isDue && clock.monotonicMs() - this.#askedMs >= PAUSE_MS.inBackground) {
        // `warning` reports a failure. We then keep sending the old credentials and let the store
        // decide whether they have expired, because our clock may be wrong.
        const renewal = renew().catch(() => undefined);
        if (this.#failed === undefined && clock.wallMs() >= last.expiresWallMs) await renewal;
      }
      return last.credentials;
    };
  }

  /** Returns the version of the credentials in use, or undefined if none have been issued yet. */
  current(): Version | undefined {
    return this.#inUse;
  }

  /**
   * Records that the store has accepted `used`. If that version is new and still in use, it becomes
   * the one to fall back on, and the count of failed renewals is reset.
   */
  recordAccepted(used: Version | undefined): void {
    if (used === this.#inUse && used !== this.#accepted) {
      this.#accepted = used;
      this.#failed = undefined;
    }
  }

  /**
   * Looks for other credentials after the store has rejected `used`, and returns whether there are
   * some to try. It falls back on earlier accepted credentials that have not expired. Without those
   * it renews the credentials, at most once per second.
   */
  async reloadAfterRejection(used = this.#inUse): Promise<boolean> {
    if (used !== this.#inUse) return true;

    const accepted = this.#accepted;
    if (accepted && accepted !== used && this.#clock.wallMs() < accepted.expiresWallMs) {
      // When one source fails, an SDK goes to the next, which may be the identity of the machine.
      accepted.use();
      this.#recordFailure("the store rejects the new ones");
    } else if (this.#clock.monotonicMs() - this.#askedMs >= PAUSE_MS.afterRejection) {
      // If the renewal fails, the caller reports the store's error instead.
      await this.#renew?.().catch(() => undefined);
    }
    return used !== this.#inUse;
  }

  /** Counts a failed renewal, and keeps its error for `warning`. */
  #recordFailure(error: unknown): void {
    this.#failed = { count: (this.#failed?.count ?? 0) + 1, error };
  }

  /**
   * Gets credentials from `ask` within 10 s, and calls it again in parallel if it takes over 2 s.
   * Records when the attempt ended. A failure is counted and thrown.
   */
  async #attempt<Credentials>(ask: () => Promise<Credentials>): Promise<Credentials> {
    const clock = this.#clock;
    try {
      return await withDeadline({ clock, ms: DEADLINE_MS, what: "Getting credentials" }, (signal) =>
        hedge({ clock, signal, delaysMs: [REPEAT_MS, REPEAT_MS] }, ask),
      );
    } catch (error) {
      this.#recordFailure(error);
      throw error;
    } finally {
      this.#askedMs = clock.monotonicMs();
    }
  }
}
