import { MetaMasterError, type ErrorKind, type ErrorOptions } from "../base/errors.ts";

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
  code: string,
  kind: ErrorKind,
  context: ErrorContext,
  why: string,
  options: ErrorOptions = {},
): MetaMasterError {
  const { operation, key, url } = context;
  return new MetaMasterError(code, kind, `Could not ${describe(context)}: ${why}`, {
    ...options,
    details: { operation, ...(key === undefined ? {} : { key }), url, ...options.details },
  });
}

export function bucketTimeout(context: ErrorContext, ms: number, cause?: unknown): MetaMasterError {
  return bucketError(
    "BucketTimeout",
    "transient",
    context,
    `no answer within ${Math.round(ms)} ms.`,
    {
      cause,
      hint: "MetaMaster retries. If this persists, check that this machine can reach the store and that the store is not overloaded.",
      details: { deadlineMs: Math.round(ms) },
    },
  );
}

export function bucketStalled(context: ErrorContext, ms: number): MetaMasterError {
  return bucketError("BucketTimeout", "transient", context, `no progress for ${ms} ms.`, {
    hint: "MetaMaster retries. If this persists, check that this machine can reach the store and that the store is not overloaded.",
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
    "transient",
    context,
    `only ${got} of ${of} bytes arrived within ${Math.round(ms)} ms.`,
    {
      hint: "MetaMaster retries. If this persists, check the network to the store: it is too slow or loses packets.",
      details: { got, of, deadlineMs: Math.round(ms) },
    },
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
    "corrupt",
    `The object ${key} in ${url} has at least ${size} bytes, but MetaMaster writes at most ${maxBytes} there.`,
    {
      hint: "Another program wrote it, or it is damaged. Check the object before you continue.",
      details: { key, size, maxBytes },
    },
  );
}

export function bucketClosed(url: string): MetaMasterError {
  return new MetaMasterError("BucketClosed", "invalid", `The bucket ${url} is closed.`, {
    hint: "This is harmless while a member stops. Otherwise it is a bug in MetaMaster: please report it with the log.",
  });
}

export function keysNest(url: string, key: string, cause?: unknown): MetaMasterError {
  return new MetaMasterError(
    "BucketKeyInvalid",
    "invalid",
    `Could not create ${key} in ${url}: an object and a folder would have the same name.`,
    { cause, hint: "Give MetaMaster a prefix of its own in the bucket.", details: { key } },
  );
}
