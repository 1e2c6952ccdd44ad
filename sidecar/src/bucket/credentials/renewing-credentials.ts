import type { Clock } from "../../base/clock.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { hedge } from "../../base/concurrency/hedge.ts";
import { QUIET_ATTEMPTS } from "../../base/concurrency/retry.ts";
import { messageOf } from "../../base/errors.ts";
import { redact } from "../store-errors.ts";
import { CREDENTIAL_ERRORS, type Reloadable } from "./reload.ts";

/** Long enough for a `credential_process` that starts a program. */
const REPEAT_MS = 2000;
const DEADLINE_MS = 10_000;
/** Neither its own outage nor a missing permission may flood the service that issues credentials. */
const PAUSE_MS = { inBackground: 10_000, afterRejection: 1000 };

/** What a token service, a file or the environment has given. */
export interface Issued<Credentials> {
  readonly credentials: Credentials;
  /** Undefined: they don't expire. */
  readonly expiresWallMs: number | undefined;
}

/** One answer of the SDK. */
interface Version {
  readonly expiresWallMs: number;
  /** Makes the next requests use it. */
  readonly use: () => void;
}

/**
 * Caches the credentials that an SDK finds, in the same way for all stores. They are renewed in the
 * background after half their time, so an outage of the token service matters only once they have
 * expired. They are also renewed when the store rejects them.
 */
export class RenewingCredentials implements Reloadable<Version | undefined> {
  readonly codes = CREDENTIAL_ERRORS;
  readonly #clock: Clock;
  #renew: (() => Promise<unknown>) | undefined;
  #askedMs = -Infinity;
  #inUse: Version | undefined;
  #accepted: Version | undefined;
  /** The renewals that have failed in a row, and the last error. */
  #failed: { readonly count: number; readonly error: unknown } | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get warning(): string | undefined {
    if (this.#failed === undefined || this.#failed.count <= QUIET_ATTEMPTS) return undefined;
    return `Can't renew the bucket's credentials: ${redact(messageOf(this.#failed.error))}. The last ones stay in use until they expire. Check the service that issues them.`;
  }

  /**
   * Returns the function that gets the credentials for a request. `issue` must use a new client of
   * the SDK each time. A client has a cache of its own, and shares one request between all callers:
   * if that request is never answered, no call ever succeeds again.
   */
  from<Credentials>(issue: () => Promise<Issued<Credentials>>): () => Promise<Credentials> {
    const clock = this.#clock;
    let last: { credentials: Credentials; dueWallMs: number; expiresWallMs: number } | undefined;
    let pending: Promise<Credentials> | undefined;
    // An answer after the deadline still serves the next call.
    const ask = async (): Promise<Credentials> => {
      const { credentials, expiresWallMs = Infinity } = await issue();
      const next = { credentials, dueWallMs: (clock.wallMs() + expiresWallMs) / 2, expiresWallMs };
      const version: Version = {
        expiresWallMs,
        use: () => void ([last, this.#inUse] = [next, version]),
      };
      version.use();
      // Otherwise the renewal has succeeded only once the store has accepted its result.
      if (this.#accepted === undefined) this.#failed = undefined;
      return credentials;
    };
    const renew = (): Promise<Credentials> =>
      (pending ??= this.#attempt(ask).finally(() => (pending = undefined)));
    this.#renew = renew;
    return async () => {
      if (last === undefined) return await renew();
      const isDue = this.#failed !== undefined || clock.wallMs() >= last.dueWallMs;
      if (isDue && clock.monotonicMs() - this.#askedMs >= PAUSE_MS.inBackground) {
        // `warning` has the error. The store decides about the old ones: our clock may be wrong.
        const renewal = renew().catch(() => undefined);
        if (this.#failed === undefined && clock.wallMs() >= last.expiresWallMs) await renewal;
      }
      return last.credentials;
    };
  }

  current(): Version | undefined {
    return this.#inUse;
  }

  accepted(used: Version | undefined): void {
    if (used === this.#inUse && used !== this.#accepted)
      [this.#accepted, this.#failed] = [used, undefined];
  }

  async rejected(used = this.#inUse): Promise<boolean> {
    if (used !== this.#inUse) return true;
    const accepted = this.#accepted;
    if (accepted && accepted !== used && this.#clock.wallMs() < accepted.expiresWallMs) {
      // When one source fails, an SDK goes to the next, which may be the identity of the machine.
      accepted.use();
      this.#fail("the store rejects the new ones");
    } else if (this.#clock.monotonicMs() - this.#askedMs >= PAUSE_MS.afterRejection)
      // The caller reports the store's error.
      await this.#renew?.().catch(() => undefined);
    return used !== this.#inUse;
  }

  #fail(error: unknown): void {
    this.#failed = { count: (this.#failed?.count ?? 0) + 1, error };
  }

  async #attempt<Credentials>(ask: () => Promise<Credentials>): Promise<Credentials> {
    const clock = this.#clock;
    try {
      return await withDeadline({ clock, ms: DEADLINE_MS, what: "Getting credentials" }, (signal) =>
        hedge({ clock, signal, delayMs: () => REPEAT_MS }, ask),
      );
    } catch (error) {
      this.#fail(error);
      throw error;
    } finally {
      this.#askedMs = clock.monotonicMs();
    }
  }
}
