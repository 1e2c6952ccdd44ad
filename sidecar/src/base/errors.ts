import { errorCodes, type ErrorCode } from "./error-codes.ts";
import type { ErrorKind } from "./error-codes/catalog.ts";

export type { ErrorCode };

export interface ErrorOptions {
  readonly cause?: unknown;
  /**
   * Replaces the catalog's remedy. Give one only if it has facts of this case, such as a path, or
   * if this case needs another remedy. Empty: the message has the remedy.
   */
  readonly hint?: string | undefined;
  /** Fields for the log line: file, offset, key, slot. Never a secret. */
  readonly details?: Readonly<Record<string, string | number | bigint | boolean | undefined>>;
}

/**
 * The class of all of MetaMaster's errors, which callers tell apart by their code. Its kind and its
 * remedy come from the catalog, `error-codes/`.
 */
export class MetaMasterError extends Error {
  readonly code: ErrorCode;
  readonly kind: ErrorKind;
  /** What the user can do about it. */
  readonly hint: string;
  readonly details: NonNullable<ErrorOptions["details"]>;

  constructor(code: ErrorCode, message: string, options: ErrorOptions = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.name = "MetaMasterError";
    this.code = code;
    this.kind = errorCodes[code].kind;
    this.hint = options.hint ?? errorCodes[code].remedy;
    this.details = options.details ?? {};
  }
}

/** Whether a thrown value is a `MetaMasterError` of this kind, such as `transient`. */
export function isKind(error: unknown, kind: ErrorKind): error is MetaMasterError {
  return error instanceof MetaMasterError && error.kind === kind;
}

/** Whether a thrown value is a `MetaMasterError` with one of these codes. */
export function hasCode(error: unknown, ...codes: ErrorCode[]): error is MetaMasterError {
  return error instanceof MetaMasterError && codes.includes(error.code);
}

/** Formats an error for the user: what happened and what to do, in one line. */
export function messageWithHint(error: unknown): string {
  if (!(error instanceof MetaMasterError)) return messageOf(error);
  const { message, hint } = error;
  if (hint === "") return message;
  return `${message}${/[.?]$/.test(message) ? "" : "."} ${hint}`;
}

/** The text of anything thrown, for messages and logs. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Returns the error code of anything thrown: `Unexpected` unless it is a `MetaMasterError`. */
export function codeOf(error: unknown): ErrorCode {
  return error instanceof MetaMasterError ? error.code : "Unexpected";
}

/** Wraps an error so that its message begins with its consequence, `what`. Code and hint stay. */
export function explained(what: string, cause: unknown): MetaMasterError {
  const hint = cause instanceof MetaMasterError ? cause.hint : "";
  return new MetaMasterError(codeOf(cause), `${what}: ${messageOf(cause)}`, { cause, hint });
}
