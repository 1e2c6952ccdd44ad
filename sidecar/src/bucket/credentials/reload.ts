import { MetaMasterError } from "../../base/errors.ts";
import type { Bucket } from "../bucket.ts";
import { WrappedBucket } from "../wrapped-bucket.ts";

/** With the version in use, a newer one, and the last one that the store has accepted. */
const ATTEMPTS = 3;

/** What a store's calls need, and what may change at any time: the credentials, the CA. */
export interface Reloadable<T> {
  /** The errors of a call that may have been rejected because of it. */
  readonly codes: readonly string[];
  /** The version that the next call uses. */
  current(): T | Promise<T>;
  /** A call with this version has succeeded. */
  accepted?(version: T): void;
  /** A call with this version was rejected. Returns whether there is another one to try. */
  rejected(version: T): Promise<boolean>;
  /** Adds to the error where the version comes from. */
  explain?(error: MetaMasterError): MetaMasterError;
}

/** Repeats a call that was rejected if there is another version. */
export function withReload<T>(source: Reloadable<T>, bucket: Bucket): Bucket {
  return new WrappedBucket(bucket, async (_info, call, work) => {
    for (let attempt = 1; ; attempt++) {
      const version = await source.current();
      try {
        const result = await work(call);
        source.accepted?.(version);
        return result;
      } catch (error) {
        if (!(error instanceof MetaMasterError) || !source.codes.includes(error.code)) throw error;
        const hasOther = attempt < ATTEMPTS && (await source.rejected(version));
        if (!hasOther) throw source.explain?.(error) ?? error;
      }
    }
  });
}

/** Malformed credentials can get status 400. */
export const CREDENTIAL_ERRORS = [
  "BucketAccessDenied",
  "BucketCredentialsExpired",
  "BucketRequestInvalid",
];
