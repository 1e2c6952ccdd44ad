import { MetaMasterError, type ErrorCode, type ErrorOptions } from "../base/errors.ts";

/** The bucket call in which an error happened. It is logged, so it never contains a secret. */
export interface ErrorContext {
  /** The bucket's url, without credentials. */
  readonly url: string;
  readonly operation: Operation;
  readonly key?: string | undefined;
}

/** The name of a method of `Bucket` that sends requests to the store. */
export type Operation = "putIfAbsent" | "put" | "get" | "head" | "list" | "delete";

const verbs: Readonly<Record<Operation, string>> = {
  putIfAbsent: "create",
  put: "write",
  get: "read",
  head: "check",
  list: "list",
  delete: "delete",
};

/** Describes a call for an error message, such as "read KEY in URL". */
function describeCall(context: ErrorContext): string {
  const { operation, key, url } = context;
  return key === undefined || key === ""
    ? `${verbs[operation]} ${url}`
    : `${verbs[operation]} ${key} in ${url}`;
}

/**
 * Builds the error for a failed bucket call, with `context` in its details. `why` completes the
 * message "Could not read KEY in URL: ...".
 */
export function bucketError(
  code: ErrorCode,
  context: ErrorContext,
  why: string,
  options: ErrorOptions = {},
): MetaMasterError {
  const { operation, key, url } = context;
  return new MetaMasterError(code, `Could not ${describeCall(context)}: ${why}`, {
    ...options,
    details: { operation, ...(key === undefined ? {} : { key }), url, ...options.details },
  });
}

/** Builds the `BucketTimeout` error for a call that got no answer within `ms` milliseconds. */
export function bucketTimeout(context: ErrorContext, ms: number): MetaMasterError {
  return bucketError("BucketTimeout", context, `no answer within ${Math.round(ms)} ms.`, {
    details: { deadlineMs: Math.round(ms) },
  });
}

/** Builds the `BucketTimeout` error for a transfer that made no progress for `ms` milliseconds. */
export function bucketStalled(context: ErrorContext, ms: number): MetaMasterError {
  return bucketError("BucketTimeout", context, `no progress for ${ms} ms.`, {
    details: { silentMs: ms },
  });
}

/**
 * Builds the `BucketSlowBody` error for a download that is too slow. `got` is the number of bytes
 * that arrived within `ms` milliseconds, and `of` is the number that was expected.
 */
export function bucketSlowBody(
  context: ErrorContext,
  got: number,
  of: number,
  ms: number,
): MetaMasterError {
  return bucketError(
    "BucketSlowBody",
    context,
    `only ${got} of ${of} bytes arrived within ${Math.round(ms)} ms.`,
    { details: { got, of, deadlineMs: Math.round(ms) } },
  );
}

/** Builds the `ObjectTooLarge` error for a read that would return more than `maxBytes`. */
export function objectTooLarge(
  url: string,
  key: string,
  size: number,
  maxBytes: number,
): MetaMasterError {
  return new MetaMasterError(
    "ObjectTooLarge",
    `The object ${key} in ${url} has at least ${size} bytes, but MetaMaster writes at most ${maxBytes} there.`,
    { details: { key, size, maxBytes } },
  );
}

/** Builds the `BucketClosed` error for a call that is made after the bucket was closed. */
export function bucketClosed(url: string): MetaMasterError {
  return new MetaMasterError("BucketClosed", `The bucket ${url} is closed.`);
}

/**
 * Builds the `BucketKeyInvalid` error for a key that can't be created because an object and a
 * folder would have the same name, as with the keys `a` and `a/b`.
 */
export function keyFolderConflict(url: string, key: string, cause?: unknown): MetaMasterError {
  return new MetaMasterError(
    "BucketKeyInvalid",
    `Could not create ${key} in ${url}: an object and a folder would have the same name.`,
    { cause, details: { key } },
  );
}
