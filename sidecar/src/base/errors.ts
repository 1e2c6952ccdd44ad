import { errorCodes, type ErrorCode } from "./error-codes.ts";
import type { ErrorKind } from "./error-codes/catalog.ts";

export type { ErrorCode };

/** The optional parts of a `MetaMasterError`. */
export interface ErrorOptions {
  readonly cause?: unknown;
  /**
   * Advice that replaces the catalog's remedy. Give it only if it adds facts of this case, such as
   * a path, or if this case needs another remedy. Pass "" if the message already says what to do.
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
  const sentence = /[.?]$/.test(message) ? message : `${message}.`;
  return `${sentence} ${hint}`;
}

/** Returns the message of an `Error`, or any other thrown value as a string. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Returns the error code of anything thrown: `Unexpected` unless it is a `MetaMasterError`. */
export function codeOf(error: unknown): ErrorCode {
  return error instanceof MetaMasterError ? error.code : "Unexpected";
}

/**
 * Wraps `cause` in a new error with the same code and hint. The new message begins with `what`,
 * which states the consequence of the failure.
 */
export function errorWithContext(what: string, cause: unknown): MetaMasterError {
  const hint = cause instanceof MetaMasterError ? cause.hint : "";
  return new MetaMasterError(codeOf(cause), `${what}: ${messageOf(cause)}`, { cause, hint });
}
