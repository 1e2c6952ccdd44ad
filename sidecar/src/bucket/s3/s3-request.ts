/** A request of the AWS SDK. */
interface HttpRequest {
  readonly method: string;
  readonly protocol: string;
  readonly headers: Record<string, string>;
  readonly body?: unknown;
}

/**
 * Returns whether a value in the AWS SDK's middleware is an HTTP request, judged by its `headers`.
 */
export function isHttpRequest(request: unknown): request is HttpRequest {
  return typeof request === "object" && request !== null && "headers" in request;
}

/**
 * The header with the body's hash. If it is set, the SDK doesn't hash the body for the signature.
 */
const PAYLOAD_HASH = "x-amz-content-sha256";

/**
 * Sets the request's `x-amz-content-sha256` header to `sha256`, the hash of its body. Without a
 * hash, an upload over HTTPS is marked as unsigned, because TLS protects the body and hashing it
 * would cost an extra pass. In all other cases the header is removed, so that the SDK computes the
 * hash.
 */
export function setPayloadHash(request: HttpRequest, sha256: string | undefined): void {
  if (sha256 !== undefined) {
    request.headers[PAYLOAD_HASH] = sha256;
  } else if (request.protocol === "https:" && request.body instanceof Uint8Array) {
    request.headers[PAYLOAD_HASH] = "UNSIGNED-PAYLOAD";
  } else {
    delete request.headers[PAYLOAD_HASH];
  }
}
