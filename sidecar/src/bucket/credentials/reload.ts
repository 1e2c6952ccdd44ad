import { MetaMasterError } from "../../base/errors.ts";
import type { Bucket } from "../bucket.ts";
import { WrappedBucket } from "../wrapped-bucket.ts";

/**
 * One attempt each for the version in use, a newer one, and the last one that the store accepted.
 */
const ATTEMPTS = 3;

/**
 * The source of something that calls to a store need and that may change at any time: the
 * credentials or the CA. `T` identifies one version of it.
 */
export interface Reloadable<T> {
  /** The error codes that an outdated or wrong version can cause. */
  readonly codes: readonly string[];
  /** Returns the version that the next call uses. */
  current(): T | Promise<T>;
  /** Records that a call with this version has succeeded. */
  recordAccepted?(version: T): void;
  /**
   * Reloads the source after `version` was rejected. Returns whether there is another one to try.
   */
  reloadAfterRejection(version: T): Promise<boolean>;
  /** Returns the error with a hint that says where the credentials or the CA come from. */
  explain?(error: MetaMasterError): MetaMasterError;
}

/**
 * Wraps a bucket so that a call that fails because of `source` (the credentials or the CA) reloads
 * it, and is repeated if there is another version. A call gets at most three attempts. Successes
 * are reported to `source`, too.
 */
export function withReload<T>(source: Reloadable<T>, bucket: Bucket): Bucket {
  return new WrappedBucket(bucket, async (_info, call, work) => {
    for (let attempt = 1; ; attempt++) {
      const version = await source.current();
      try {
        const result = await work(call);
        source.recordAccepted?.(version);
        return result;
      } catch (error) {
        if (!(error instanceof MetaMasterError) || !source.codes.includes(error.code)) throw error;
        const hasOther = attempt < ATTEMPTS && (await source.reloadAfterRejection(version));
        if (!hasOther) throw source.explain?.(error) ?? error;
      }
    }
  });
}

/** The error codes that bad credentials can cause. Malformed ones can get status 400. */
export const CREDENTIAL_ERRORS = [
  "BucketAccessDenied",
  "BucketCredentialsExpired",
  "BucketRequestInvalid",
];
