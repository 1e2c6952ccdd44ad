import { messageOf, MetaMasterError, type ErrorCode } from "../../base/errors.ts";
import { redact } from "../../bucket/store-errors.ts";

/** The body of every answer that is not 2xx. docs/reference/errors.md lists the codes. */
export interface ProblemBody {
  readonly code: string;
  readonly kind: string;
  readonly message: string;
  readonly hint: string;
  readonly details?: Readonly<Record<string, string | number | boolean>>;
}

const statusByCode: Readonly<Partial<Record<ErrorCode, number>>> = {
  AlreadyPrimary: 409,
  DeadlineExceeded: 504,
  HttpBodyTooLarge: 413,
  HttpForbidden: 403,
  HttpNotFound: 404,
  HttpRequestInvalid: 400,
  NotHalted: 409,
  ResumeReasonMismatch: 400,
  SwitchoverRefused: 409,
  TargetNotReached: 400,
  TargetTooOld: 410,
};

const statusByKind: Readonly<Record<string, number>> = {
  transient: 503,
  conflict: 409,
  fenced: 409,
};

/** Turns anything thrown into the status and the body of an HTTP error response. */
export function toProblem(thrown: unknown): {
  readonly status: number;
  readonly body: ProblemBody;
} {
  const error =
    thrown instanceof MetaMasterError
      ? thrown
      : new MetaMasterError("Unexpected", messageOf(thrown));
  const { code, kind, hint } = error;
  const details = plainDetails(error);
  return {
    status: statusByCode[code] ?? statusByKind[kind] ?? 500,
    body: {
      code,
      kind,
      message: redact(error.message),
      hint,
      ...(Object.keys(details).length === 0 ? {} : { details }),
    },
  };
}

/**
 * Prepares an error's details for JSON: a bigint becomes text, and undefined values are left out.
 */
export function plainDetails({
  details,
}: MetaMasterError): Record<string, string | number | boolean> {
  const plain: Record<string, string | number | boolean> = {};
  for (const [name, value] of Object.entries(details)) {
    if (value !== undefined) plain[name] = typeof value === "bigint" ? value.toString() : value;
  }
  return plain;
}

/** Builds the error for an HTTP request with an invalid method, parameter or body. */
export function requestInvalid(message: string): MetaMasterError {
  return new MetaMasterError("HttpRequestInvalid", message);
}
