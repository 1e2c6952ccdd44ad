import type { Clock } from "../../base/clock.ts";
import { MetaMasterError } from "../../base/errors.ts";
import { LastGood } from "../../base/last-good.ts";
import type { CredentialFiles, CredentialsDirectory } from "./credentials-directory.ts";
import { CREDENTIAL_ERRORS, type Reloadable } from "./reload.ts";

/** The files are read again after this time, or at once if the store rejects the credentials. */
const MAX_AGE_MS = 1000;
/**
 * The range of the pause after which rejected credentials are tried again, because new ones may
 * need a moment to become valid. The pause doubles, because each try can interrupt an upload.
 */
const RETRY_MS = { min: 10_000, max: 3_600_000 };

/**
 * The credentials in use. Every switch creates a new object, so comparing two objects shows whether
 * there was a switch during a call.
 */
interface InUse<T> {
  readonly credentials: T;
}

/**
 * Provides the credentials in `bucket.credentialsDirectory`, and follows changes of the files. The
 * last good credentials stay in use while the files are missing or invalid, or while the store
 * rejects the new credentials in them.
 */
export class FileCredentials<T> implements Reloadable<InUse<T> | undefined> {
  readonly codes = CREDENTIAL_ERRORS;
  readonly #path: string;
  readonly #clock: Clock;
  readonly #files: LastGood<T>;
  #inUse: InUse<T> | undefined;
  /** The credentials that the store accepted last. */
  #accepted: T | undefined;
  /**
   * The credentials in the files if the store has rejected them, and until when they are avoided.
   */
  #rejected: { readonly credentials: T; readonly pauseMs: number; untilMs: number } | undefined;

  /** Reads no file yet. `parse` must throw `NoCredentials` if the files are invalid. */
  constructor(
    directory: CredentialsDirectory,
    parse: (directory: CredentialsDirectory, files: CredentialFiles) => T,
    clock: Clock,
  ) {
    this.#path = directory.path;
    this.#clock = clock;
    const read = async (): Promise<T> => parse(directory, await directory.read());
    const what = "The bucket's credentials";
    this.#files = new LastGood({ clock, maxAgeMs: MAX_AGE_MS, what, read });
  }

  /** Returns a warning if the files have become unusable or the store rejects their new content. */
  get warning(): string | undefined {
    if (this.#rejected === undefined) return this.#files.warning;
    return `The store rejects the new credentials in ${this.#path}. The last good version stays in use until this process exits. Correct the files before a restart.`;
  }

  /**
   * Chooses and returns the credentials for the next request, and reads the files again if that is
   * due. The result is the same object until the credentials change. Throws `NoCredentials` if the
   * files have never been usable.
   */
  async get(): Promise<T> {
    return this.#choose(await this.#files.current()).credentials;
  }

  /**
   * Chooses the credentials for the next call, like `get`, and returns their version. Returns
   * undefined if the files have never been usable, which the call itself will then report.
   */
  current(): Promise<InUse<T> | undefined> {
    return this.#files.current().then(
      (newest) => this.#choose(newest),
      () => undefined,
    );
  }

  /**
   * Records that the store has accepted `used`, which makes them the credentials to fall back on
   * and clears their rejection. Does nothing if the credentials were switched during the call.
   */
  recordAccepted(used: InUse<T> | undefined): void {
    // After a switch, the request may have been signed with other credentials.
    if (used === undefined || used !== this.#inUse) return;
    this.#accepted = used.credentials;
    if (this.#rejected?.credentials === used.credentials) this.#rejected = undefined;
  }

  /**
   * Reloads the files after the store has rejected `used`, and returns whether there are other
   * credentials to try. If the files still hold the rejected credentials, it switches to the last
   * accepted ones for a pause that doubles each time.
   */
  async reloadAfterRejection(used: InUse<T> | undefined): Promise<boolean> {
    const newest = await this.#files.reload().catch(() => undefined);
    if (newest === undefined) return false;

    const nowMs = this.#clock.monotonicMs();
    if (newest !== used?.credentials) {
      // The files hold other credentials. Try them now, even if they were rejected earlier.
      if (this.#rejected !== undefined) this.#rejected.untilMs = nowMs;
      return true;
    }

    if (this.#accepted === undefined || this.#accepted === newest) return false;
    // Several calls can report the same rejection.
    if (used === this.#inUse) {
      const pauseMs = Math.min(RETRY_MS.max, 2 * (this.#rejected?.pauseMs ?? RETRY_MS.min / 2));
      this.#rejected = { credentials: newest, pauseMs, untilMs: nowMs + pauseMs };
      this.#choose(newest);
    }
    return true;
  }

  /**
   * Returns a copy of the error whose hint also gives the directory of the credentials.
   * `BucketRequestInvalid` is returned unchanged.
   */
  explain(error: MetaMasterError): MetaMasterError {
    const { code, message, hint, details, cause } = error;
    if (code === "BucketRequestInvalid") return error;
    const source = `The credentials come from ${this.#path}; MetaMaster reloads the files when they change.`;
    return new MetaMasterError(code, message, { cause, hint: `${hint} ${source}`, details });
  }

  /**
   * Sets and returns the credentials in use: `newest`, or the last accepted ones while `newest` is
   * avoided after a rejection. Forgets the rejection if the files have changed since.
   */
  #choose(newest: T): InUse<T> {
    if (this.#rejected?.credentials !== newest) this.#rejected = undefined;
    const isAvoided = this.#clock.monotonicMs() < (this.#rejected?.untilMs ?? -Infinity);
    const credentials = isAvoided ? (this.#accepted ?? newest) : newest;
    if (this.#inUse?.credentials !== credentials) this.#inUse = { credentials };
    return this.#inUse;
  }
}
