import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import { http } from "../../base/system/node-http.ts";
import { UnexpectedResponse } from "../store-errors.ts";

/** A response that the AWS SDK has not read yet. */
interface HttpResponse {
  readonly statusCode: number;
  readonly body: IncomingMessage;
}

/**
 * Returns whether a value in the AWS SDK's middleware is a response with Node's stream as its body.
 */
export function isHttpResponse(response: unknown): response is HttpResponse {
  return (
    typeof response === "object" &&
    response !== null &&
    "body" in response &&
    response.body instanceof http.IncomingMessage
  );
}

/**
 * Reads the successful response to a PUT request to its end. Throws `UnexpectedResponse` unless it
 * has an ETag and no body, as S3 sends it. The SDK would also accept the maintenance page of a
 * proxy, or an error document that ends in a line break.
 */
export async function confirmPut({ body }: HttpResponse): Promise<void> {
  let text = "";
  body.on("data", (chunk: Buffer) => {
    text ||= chunk.toString().trim();
  });
  // The connection is free for the next put only after the response has ended.
  await once(body, "end");
  if (text !== "") throw new UnexpectedResponse(`has a body: ${text.slice(0, 200)}`);
  if (!body.headers.etag) throw new UnexpectedResponse("has no ETag");
}
