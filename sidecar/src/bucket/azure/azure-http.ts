import type { IncomingMessage } from "node:http";
import { toHttpHeadersLike } from "@azure/core-http-compat";
import { createHttpHeaders } from "@azure/core-rest-pipeline";
import type { HttpOperationResponse, IHttpClient, WebResource } from "@azure/storage-blob";
import type { HttpRequest, HttpTransport } from "../../base/http-transport.ts";
import { readText } from "../../base/text/read-text.ts";
import { failureOf, StoreRejection, UnexpectedResponse } from "../store-errors.ts";

/**
 * The largest XML response that we read. A listing of 1,000 of the longest names has about 2 MB.
 */
const TEXT_BYTES_MAX = 8 << 20;
const METHODS: readonly HttpRequest["method"][] = ["GET", "HEAD", "PUT", "DELETE"];

/**
 * Returns an HTTP client for Azure's SDK that sends its requests over `transport`, with `token` as
 * the bearer token if it is given. Our transport follows a change of the CA and reports the
 * progress of an upload. Every failure becomes a `StoreRejection`. The SDK doesn't know that error,
 * so it never repeats a request or follows a redirect.
 */
export function azureHttpClient(transport: HttpTransport, token?: string): IHttpClient {
  const authorization = token === undefined ? {} : { authorization: `Bearer ${token}` };
  return {
    sendRequest: async (request) => {
      try {
        const own = requestOf(request);
        const headers = { ...own.headers, ...authorization };
        return await responseOf(request, await transport.send({ ...own, headers }));
      } catch (error) {
        throw error instanceof StoreRejection ? error : new StoreRejection(failureOf(error));
      }
    },
  };
}

/** Converts a request of Azure's SDK into one for our transport. Throws if that is not possible. */
function requestOf(request: WebResource): HttpRequest {
  const { abortSignal: signal, onUploadProgress } = request;
  const method = METHODS.find((each) => each === request.method);
  const given: unknown = request.body ?? "";
  const body = typeof given === "string" ? Buffer.from(given) : given;
  if (method === undefined || !(signal instanceof AbortSignal) || !Buffer.isBuffer(body)) {
    throw new Error(`Azure's SDK made an unexpected ${request.method} request.`);
  }
  return {
    method,
    url: new URL(request.url),
    headers: request.headers.toJson(),
    body: [body],
    signal,
    onProgress: onUploadProgress && (() => onUploadProgress({ loadedBytes: 0 })),
  };
}

/**
 * Converts Node's response into one for Azure's SDK. The body of a download stays a stream, and any
 * other body is read as text. Throws `StoreRejection` for a status of 300 or more, and
 * `UnexpectedResponse` for a download without ETag or length.
 */
async function responseOf(
  request: WebResource,
  answer: IncomingMessage,
): Promise<HttpOperationResponse> {
  const status = answer.statusCode ?? 0;
  const own = createHttpHeaders();
  for (const [name, value] of Object.entries(answer.headers)) own.set(name, String(value));
  const head = { request, status, headers: toHttpHeadersLike(own) };

  if (status >= 300) throw rejectionOf(answer, await textOf(answer));
  if (request.streamResponseStatusCodes?.has(status) !== true) {
    return { ...head, bodyAsText: await textOf(answer) };
  }
  if (own.has("etag") && own.has("content-length")) return { ...head, readableStreamBody: answer };
  // The SDK would throw, and leave the connection open.
  answer.destroy();
  throw new UnexpectedResponse("has no ETag or no length");
}

/** Reads the body of a response as text. Throws `UnexpectedResponse` if it exceeds 8 MiB. */
async function textOf(answer: IncomingMessage): Promise<string> {
  const text = await readText(answer, TEXT_BYTES_MAX);
  if (text === undefined) throw new UnexpectedResponse("is too long");
  return text;
}

/**
 * Builds the error for a failed request from the headers and the XML body (`text`) of its response.
 */
function rejectionOf({ statusCode, headers }: IncomingMessage, text: string): StoreRejection {
  const element = (name: string): string | undefined =>
    new RegExp(`<${name}>([^<\n]*)`).exec(text)?.[1];
  // This detail never goes into a message, because it can contain a signature.
  const detail = element("AuthenticationErrorDetail") ?? "";
  const cause = CAUSES.find(({ pattern }) => pattern.test(detail));
  return new StoreRejection({
    status: statusCode,
    code: cause?.code ?? headers["x-ms-error-code"]?.toString() ?? element("Code") ?? "HttpError",
    message: cause?.message ?? element("Message") ?? text.slice(0, 200),
    requestId: headers["x-ms-request-id"]?.toString(),
  });
}

/**
 * Authentication failures that only their detail text identifies, because Azure gives them the same
 * code as a wrong key. Each gets the code of S3, which store-errors.ts knows.
 */
const CAUSES = [
  {
    pattern: /date header too old/i,
    code: "RequestTimeTooSkewed",
    message: "The date of the request is too old.",
  },
  {
    pattern: /specified (key )?time frame|signed expiry time|token is expired/i,
    code: "ExpiredToken",
    message: "The SAS or token has expired, or is not valid yet.",
  },
] as const;
