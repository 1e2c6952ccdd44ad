import type { Clock } from "../../base/clock.ts";
import { MetaMasterError } from "../../base/errors.ts";
import { LastGood } from "../../base/last-good.ts";
import type { CredentialFiles, CredentialsDirectory } from "./credentials-directory.ts";
import { CREDENTIAL_ERRORS, type Reloadable } from "./reload.ts";

/** The files are read again after this time, or at once if the store rejects the credentials. */
const MAX_AGE_MS = 1000;
/**
 * New credentials may need a moment to become valid, so rejected ones are tried again. The pause
 * doubles, because each try can interrupt an upload.
 */
const RETRY_MS = { min: 10_000, max: 3_600_000 };

/** A new object whenever other credentials come into use. */
interface InUse<T> {
  readonly credentials: T;
}

/**
 * The credentials in `bucket.credentialsDirectory`. Those that the store has accepted last stay in
 * use while the files are missing, invalid, or hold others that it rejects.
 */
export class FileCredentials<T> implements Reloadable<InUse<T> | undefined> {
  readonly codes = CREDENTIAL_ERRORS;
  readonly #path: string;
  readonly #clock: Clock;
  readonly #files: LastGood<T>;
  #inUse: InUse<T> | undefined;
  #accepted: T | undefined;
  /** What the files hold, if the store has rejected it. */
  #rejected: { readonly credentials: T; readonly pauseMs: number; untilMs: number } | undefined;

  /** `parse` throws `NoCredentials`. */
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

  get warning(): string | undefined {
    if (this.#rejected === undefined) return this.#files.warning;
    return `The store rejects the new credentials in ${this.#path}. The last good version stays in use until this process ends. Correct the files before a restart.`;
  }

  /** For the next request. Returns the same object until they change. Throws `NoCredentials`. */
  async get(): Promise<T> {
    return this.#choose(await this.#files.current()).credentials;
  }

  /** Undefined: there are none yet. The call reports that. */
  current(): Promise<InUse<T> | undefined> {
    return this.#files.current().then(
      (newest) => this.#choose(newest),
      () => undefined,
    );
  }

  accepted(used: InUse<T> | undefined): void {
    // Otherwise the request may have been signed with others.
    if (used === undefined || used !== this.#inUse) return;
    this.#accepted = used.credentials;
    if (this.#rejected?.credentials === used.credentials) this.#rejected = undefined;
  }

  async rejected(used: InUse<T> | undefined): Promise<boolean> {
    const newest = await this.#files.reload().catch(() => undefined);
    if (newest === undefined) return false;
    const nowMs = this.#clock.monotonicMs();
    if (newest !== used?.credentials) {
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

  explain(error: MetaMasterError): MetaMasterError {
    const { code, message, hint, details, cause } = error;
    if (code === "BucketRequestInvalid") return error;
    const source = `The credentials come from ${this.#path}; MetaMaster reloads the files when they change.`;
    return new MetaMasterError(code, message, { cause, hint: `${hint} ${source}`, details });
  }

  #choose(newest: T): InUse<T> {
    if (this.#rejected?.credentials !== newest) this.#rejected = undefined;
    const isAvoided = this.#clock.monotonicMs() < (this.#rejected?.untilMs ?? -Infinity);
    const credentials = isAvoided ? (this.#accepted ?? newest) : newest;
    if (this.#inUse?.credentials !== credentials) this.#inUse = { credentials };
    return this.#inUse;
  }
}
