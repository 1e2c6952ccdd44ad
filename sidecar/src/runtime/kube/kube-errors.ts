import { messageOf, MetaMasterError, type ErrorCode } from "../../base/errors.ts";
import { field } from "../../base/text/json.ts";
import { ruleOf, nameOf, type KubeResource, type KubeVerb } from "./kube-resource.ts";

export interface KubeCall {
  readonly verb: KubeVerb;
  readonly resource: KubeResource;
}

const textMax = 400;
const tlsPattern =
  /^(CERT_|ERR_TLS_|ERR_SSL_|DEPTH_ZERO_|SELF_SIGNED_|UNABLE_TO_(VERIFY|GET_ISSUER)|EPROTO$|HOSTNAME_MISMATCH)/;
const retryAfterMsMax = 60_000;

function describe({ verb, resource }: KubeCall, why: string): string {
  return `Kubernetes: can't ${verb} ${nameOf(resource)}: ${why}`;
}

/** Converts an error response. Its body is a `Status` object, unless a proxy answered. */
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
  const why = `${status}${text === "" ? "" : ` ${text}`}`;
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
      return make("KubeAccessDenied", `Grant the pod's service account ${ruleOf(verb, resource)}.`);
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
 * Whether the API server says that the object does not exist. A proxy, or a server that is
 * starting, may answer any request with a 404, but without this reason.
 */
export function isNotFound(error: unknown): boolean {
  return (
    error instanceof MetaMasterError &&
    error.code === "KubeNotFound" &&
    error.details["reason"] === "NotFound"
  );
}

/** Accepts seconds only. A date would need synchronized clocks. */
function retryAfterMsOf(text: string | undefined): number {
  return /^\d{1,6}$/.test(text ?? "") ? Math.min(Number(text) * 1000, retryAfterMsMax) : 1000;
}

/** Converts an error without a response. */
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

export function timeoutError(call: KubeCall, ms: number): MetaMasterError {
  return new MetaMasterError(
    "KubeTimeout",
    describe(call, `no answer within ${Math.round(ms)} ms`),
  );
}

export function unexpectedResponse(call: KubeCall, why: string): MetaMasterError {
  return new MetaMasterError("KubeAnswerInvalid", describe(call, `the response ${why}`));
}
