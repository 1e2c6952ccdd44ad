import { MetaMasterError, type ErrorCode, type ErrorOptions } from "../base/errors.ts";

/** Where an error happened. It goes to logs, so it never contains a secret. */
export interface ErrorContext {
  /** The bucket's url, without credentials. */
  readonly url: string;
  readonly operation: Operation;
  readonly key?: string | undefined;
}

export type Operation = "putIfAbsent" | "put" | "get" | "head" | "list" | "delete";

const verbs: Readonly<Record<Operation, string>> = {
  putIfAbsent: "create",
  put: "write",
  get: "read",
  head: "check",
  list: "list",
  delete: "delete",
};

function describe(context: ErrorContext): string {
  const { operation, key, url } = context;
  return key === undefined || key === ""
    ? `${verbs[operation]} ${url}`
    : `${verbs[operation]} ${key} in ${url}`;
}

/** `why` completes the message "Could not read KEY in URL: ...". */
export function bucketError(
  code: ErrorCode,
  context: ErrorContext,
  why: string,
  options: ErrorOptions = {},
): MetaMasterError {
  const { operation, key, url } = context;
  return new MetaMasterError(code, `Could not ${describe(context)}: ${why}`, {
    ...options,
    details: { operation, ...(key === undefined ? {} : { key }), url, ...options.details },
  });
}

export function bucketTimeout(context: ErrorContext, ms: number): MetaMasterError {
  return bucketError("BucketTimeout", context, `no answer within ${Math.round(ms)} ms.`, {
    details: { deadlineMs: Math.round(ms) },
  });
}

export function bucketStalled(context: ErrorContext, ms: number): MetaMasterError {
  return bucketError("BucketTimeout", context, `no progress for ${ms} ms.`, {
    details: { silentMs: ms },
  });
}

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

export function bucketClosed(url: string): MetaMasterError {
  return new MetaMasterError("BucketClosed", `The bucket ${url} is closed.`);
}

export function keysNest(url: string, key: string, cause?: unknown): MetaMasterError {
  return new MetaMasterError(
    "BucketKeyInvalid",
    `Could not create ${key} in ${url}: an object and a folder would have the same name.`,
    { cause, details: { key } },
  );
}
