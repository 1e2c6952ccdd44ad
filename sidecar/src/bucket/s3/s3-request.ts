/** A request of the AWS SDK. */
interface HttpRequest {
  readonly method: string;
  readonly protocol: string;
  readonly headers: Record<string, string>;
  readonly body?: unknown;
}

export function isHttpRequest(request: unknown): request is HttpRequest {
  return typeof request === "object" && request !== null && "headers" in request;
}

/** With this header the SDK does not hash the body for the signature. */
const PAYLOAD_HASH = "x-amz-content-sha256";

/**
 * `sha256`: of the body; undefined: with HTTP the SDK computes it. With HTTPS the signature doesn't
 * cover the body then: TLS protects it, and a pass over it only for the signature would cost more.
 */
export function setPayloadHash(request: HttpRequest, sha256: string | undefined): void {
  if (sha256 !== undefined) request.headers[PAYLOAD_HASH] = sha256;
  else if (request.protocol === "https:" && request.body instanceof Uint8Array)
    request.headers[PAYLOAD_HASH] = "UNSIGNED-PAYLOAD";
  else delete request.headers[PAYLOAD_HASH];
}
