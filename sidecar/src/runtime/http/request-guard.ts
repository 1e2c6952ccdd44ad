import { timingSafeEqual } from "node:crypto";
import type { IncomingMessage } from "node:http";
import { TLSSocket } from "node:tls";
import { MetaMasterError } from "../../base/errors.ts";
import { isLoopback } from "../config/address.ts";

/** The access that an HTTP call requires. `Token` includes `SameMachine`. */
export type Need = "SameMachine" | "Token";

/** Who can connect to a listener. Calls from anywhere can only read. */
export type Access =
  | { readonly from: "Anywhere" }
  /** Only the member's user and root can read the token, see `memberEndpoint`. */
  | { readonly from: "SameMachine"; readonly token: string };

/**
 * Throws `HttpForbidden` if an HTTP call lacks the access that its route needs. Other machines may
 * only read, and over HTTPS they need a client certificate for everything but probes.
 *
 * It also refuses calls that a web page makes through a browser on this machine. A page can send a
 * POST to loopback, but then the browser adds `Origin`. It can also resolve its own host name to
 * 127.0.0.1 (DNS rebinding), but then `Host` has that name.
 */
export function checkRequest(
  request: IncomingMessage,
  { needs, isProbe }: { readonly needs?: Need; readonly isProbe?: true },
  access: Access,
): void {
  if (access.from === "Anywhere") {
    if (needs !== undefined) {
      throw forbidden(
        "this address is read-only",
        "Call the member at `http.address`, from its own machine or pod.",
      );
    }
    if (isProbe !== true && !isCertified(request)) throw clientCertificateError(request);
    return;
  }

  const { headers } = request;
  const { host = "", origin, authorization = "" } = headers;
  if (!isLoopback(hostName(host))) {
    throw forbidden(`the Host header must be a loopback address, not ${JSON.stringify(host)}`);
  }
  if (needs !== undefined && origin !== undefined) {
    throw forbidden("this call is not accepted from web pages (it has an Origin header)");
  }
  if (needs === "Token" && !isEqualInConstantTime(authorization, `Bearer ${access.token}`)) {
    throw forbidden(
      "this call needs the member's token",
      "Use the command line as the member's user or as root, with the member's own data directory and not a copy. It sends the token from `<dataDirectory>/.metamaster/http.json`.",
    );
  }
}

/**
 * Whether the caller has a certificate of the configured CA. Always true without HTTPS. A resumed
 * session can count as authorized without one in some versions of Node.js, so the certificate
 * itself must be there.
 */
export function isCertified({ socket }: IncomingMessage): boolean {
  if (!(socket instanceof TLSSocket)) return true;
  return socket.authorized && socket.getPeerX509Certificate() !== undefined;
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
