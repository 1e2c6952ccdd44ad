import { messageOf, MetaMasterError, type ErrorCode } from "../../base/errors.ts";
import { field } from "../../base/text/json.ts";
import { rbacRuleOf, nameOf, type KubeResource, type KubeVerb } from "./kube-resource.ts";

/** What a request to the Kubernetes API tried to do, for its error message. */
export interface KubeCall {
  readonly verb: KubeVerb;
  readonly resource: KubeResource;
}

const textMax = 400;
const tlsPattern =
  /^(CERT_|ERR_TLS_|ERR_SSL_|DEPTH_ZERO_|SELF_SIGNED_|UNABLE_TO_(VERIFY|GET_ISSUER)|EPROTO$|HOSTNAME_MISMATCH)/;
const retryAfterMsMax = 60_000;

/** Returns the message for a failed call, such as "Kubernetes: can't get pod a/b: 404". */
function describe({ verb, resource }: KubeCall, why: string): string {
  return `Kubernetes: can't ${verb} ${nameOf(resource)}: ${why}`;
}

/**
 * Converts an HTTP error response to an error whose code matches the status, such as `KubeConflict`
 * for 409. `body` is a Kubernetes `Status` object, unless a proxy answered. `retryAfter` is the
 * Retry-After header.
 */
export function responseError(
  call: KubeCall,
  status: number,
  body: unknown,
  retryAfter: string | undefined,
): MetaMasterError {
  const said = field(body, "message");
  const text = (typeof said === "string" ? said : "")
    .replaceAll(/\s+/g, " ")
    .trim()
    .slice(0, textMax);
  const why = text === "" ? String(status) : `${status} ${text}`;

  const reason = field(body, "reason");
  const ofApi = typeof reason === "string" ? { reason } : {};
  const make = (code: ErrorCode, hint?: string, details = {}): MetaMasterError =>
    new MetaMasterError(code, describe(call, why), {
      hint,
      details: { status, ...ofApi, ...details },
    });

  const { verb, resource } = call;
  switch (status) {
    case 401:
      return make("KubeTokenRejected");
    case 403:
      return make(
        "KubeAccessDenied",
        `Grant the pod's service account ${rbacRuleOf(verb, resource)}.`,
      );
    case 404:
      return make("KubeNotFound");
    case 409:
      return make("KubeConflict");
    case 410:
      return make("KubeWatchExpired");
    case 408:
    case 504:
      return make("KubeTimeout");
    case 429:
      return make("KubeThrottled", undefined, { retryAfterMs: retryAfterMsOf(retryAfter) });
  }
  if (status >= 500) return make("KubeUnavailable");
  return make("KubeRequestInvalid");
}

/**
 * Returns whether the API server itself says that the object does not exist. A proxy, or a server
 * that is starting, may answer any request with a 404, but without the reason `NotFound`.
 */
export function isNotFound(error: unknown): boolean {
  return (
    error instanceof MetaMasterError &&
    error.code === "KubeNotFound" &&
    error.details["reason"] === "NotFound"
  );
}

/**
 * Converts a Retry-After header to milliseconds, at most one minute. Returns one second unless the
 * header is a number of seconds, because a date would need synchronized clocks.
 */
function retryAfterMsOf(text: string | undefined): number {
  return /^\d{1,6}$/.test(text ?? "") ? Math.min(Number(text) * 1000, retryAfterMsMax) : 1000;
}

/**
 * Converts a network error to `KubeTlsInvalid` or `KubeUnavailable`. Returns a `MetaMasterError`
 * unchanged.
 */
export function connectionError(call: KubeCall, error: unknown): MetaMasterError {
  if (error instanceof MetaMasterError) return error;

  const found = field(error, "code");
  const code = typeof found === "string" ? found : "";
  const text = messageOf(error).replaceAll(/\s+/g, " ").slice(0, textMax);
  if (tlsPattern.test(code)) {
    return new MetaMasterError("KubeTlsInvalid", describe(call, `${code} ${text}`));
  }
  return new MetaMasterError("KubeUnavailable", describe(call, text === "" ? code : text));
}

/** Builds the `KubeTimeout` error for a call that got no answer within `ms`. */
export function timeoutError(call: KubeCall, ms: number): MetaMasterError {
  return new MetaMasterError(
    "KubeTimeout",
    describe(call, `no answer within ${Math.round(ms)} ms`),
  );
}

/** Builds a `KubeAnswerInvalid` error. `why` continues the words "the response". */
export function unexpectedResponse(call: KubeCall, why: string): MetaMasterError {
  return new MetaMasterError("KubeAnswerInvalid", describe(call, `the response ${why}`));
}
