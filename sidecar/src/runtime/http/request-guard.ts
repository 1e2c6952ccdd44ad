import { randomBytes, timingSafeEqual } from "node:crypto";
import type { IncomingMessage } from "node:http";
import { TLSSocket } from "node:tls";
import { STATUS_TOKEN_HEADER } from "../../../../api/src/status-token.ts";
import { MetaMasterError } from "../../base/errors.ts";
import { isLoopback } from "../config/address.ts";

/** The access that an HTTP call requires. `Token` includes `SameMachine`. */
type Need = "SameMachine" | "Token";

/** Who can connect to a listener. Calls from anywhere can only read. */
export type Access =
  /** `statusToken` is the credential over plain HTTP. Only a member in a pod has one. */
  | { readonly from: "Anywhere"; readonly statusToken?: string | undefined }
  /** Only the member's user and root can read the token, see `memberEndpoint`. */
  | { readonly from: "SameMachine"; readonly token: string };

/** Who may make a call. With no field set, other machines may make it if they have a credential. */
export interface Restriction {
  /** The access that a caller needs. Undefined if other machines may make the call too. */
  readonly needs?: Need;
  /** Set if the kubelet makes this call, which therefore never needs a credential. */
  readonly isProbe?: true;
  /** Set if the call needs no credential over plain HTTP. */
  readonly isPublic?: true;
}

const TOKEN_BYTES = 32;

/** Generates a random token for a server on the loopback address. */
export function makeToken(): string {
  return randomBytes(TOKEN_BYTES).toString("hex");
}

/**
 * Throws `HttpForbidden` if an HTTP call lacks the access that its route needs. Other machines may
 * only read. Without a credential they get the probes, and over plain HTTP also roles and metrics.
 *
 * It also refuses calls that a web page makes through a browser on this machine. A page can send a
 * POST to loopback, but then the browser adds `Origin`. It can also resolve its own host name to
 * 127.0.0.1 (DNS rebinding), but then `Host` has that name.
 */
export function checkRequest(
  request: IncomingMessage,
  { needs, isProbe, isPublic }: Restriction,
  access: Access,
): void {
  if (access.from === "Anywhere") {
    if (needs !== undefined) {
      throw forbidden(
        "this address is read-only",
        "Call the member at `http.address`, from its own machine or pod.",
      );
    }
    if (isProbe === true || isTrusted(request, access)) return;
    if (request.socket instanceof TLSSocket) throw clientCertificateError(request);
    if (isPublic === true) return;
    throw forbidden(
      "without a credential, other machines can read only roles, probes and metrics",
      "Run `metamaster status` on the member's machine, or `kubectl metamaster status`. Other callers need a client certificate (docs/reference/http.md#https).",
    );
  }

  const { headers } = request;
  const { host = "", origin } = headers;
  if (!isLoopback(hostName(host))) {
    throw forbidden(`the Host header must be a loopback address, not ${JSON.stringify(host)}`);
  }
  if (needs !== undefined && origin !== undefined) {
    throw forbidden("this call is not accepted from web pages (it has an Origin header)");
  }
  if (needs === "Token" && !hasToken(request, access.token)) {
    throw forbidden(
      "this call needs the member's token",
      "Use the command line as the member's user or as root, with the member's own data directory and not a copy. It sends the token from `<dataDirectory>/.metamaster/http.json`.",
    );
  }
}

/** Returns whether a request has `token` in its `Authorization` header. */
export function hasToken({ headers }: IncomingMessage, token: string): boolean {
  return isEqualInConstantTime(headers.authorization ?? "", `Bearer ${token}`);
}

/**
 * Returns whether a caller may see file names and errors. A caller from another machine needs a
 * credential for that: a certificate of the configured CA with HTTPS, and otherwise the status
 * token.
 */
export function isTrusted({ socket, headers }: IncomingMessage, access: Access): boolean {
  if (access.from === "SameMachine") return true;
  if (socket instanceof TLSSocket) {
    // In some versions of Node.js, a resumed session counts as authorized without a certificate.
    return socket.authorized && socket.getPeerX509Certificate() !== undefined;
  }

  const given = headers[STATUS_TOKEN_HEADER];
  const { statusToken } = access;
  if (typeof given !== "string" || statusToken === undefined) return false;
  return isEqualInConstantTime(given, statusToken);
}

/** Builds the `HttpForbidden` error for a missing or invalid client certificate. */
function clientCertificateError({ socket }: IncomingMessage): MetaMasterError {
  const isGiven = socket instanceof TLSSocket && socket.getPeerX509Certificate() !== undefined;
  return forbidden(
    isGiven
      ? `the client certificate is not valid here (${String(socket.authorizationError)})`
      : "this call needs a client certificate",
    "Use a certificate for client authentication that the CA in the member's `ca.crt` has signed.",
  );
}

/**
 * Returns whether two texts are equal. It takes the same time wherever they differ, so that the
 * token can't be guessed byte by byte.
 */
function isEqualInConstantTime(given: string, expected: string): boolean {
  const a = Buffer.from(given);
  const b = Buffer.from(expected);
  return a.length === b.length && timingSafeEqual(a, b);
}

/**
 * Returns the host in a `Host` header, in lower case and without port or brackets: `::1` for
 * `[::1]:8401`. Returns "" for a malformed header.
 */
function hostName(host: string): string {
  const [, bracketed, plain] = /^(?:\[([^\]]*)\]|([^:]*))(?::\d{1,5})?$/.exec(host) ?? [];
  return (bracketed ?? plain ?? "").toLowerCase();
}

function forbidden(
  message: string,
  hint = "Call it from this machine by its loopback address.",
): MetaMasterError {
  return new MetaMasterError("HttpForbidden", `Refused: ${message}.`, { hint });
}
