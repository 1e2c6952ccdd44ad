/**
 * Alibaba OSS has the API of S3, with two differences that concern us. It refuses a bucket's name
 * in the path (alibabacloud.com/help/en/oss/developer-reference/compatibility-with-amazon-s3). It
 * also has a header of its own for a conditional create, and refuses the one of S3
 * (alibabacloud.com/help/en/oss/user-guide/http-status-code-409,
 * github.com/tobi/walgit/issues/67).
 */
import type { S3Client } from "@aws-sdk/client-s3";
import { isHttpRequest } from "./s3-request.ts";

/**
 * Returns whether the endpoint is in Alibaba's domain, as `https://s3.oss-cn-hangzhou.aliyuncs.com`
 * is. A wrong result can't weaken the fence, because the store would then fail the probe.
 */
export function isAlibabaEndpoint(endpoint: string): boolean {
  return new URL(endpoint).hostname.split(".").at(-2) === "aliyuncs";
}

/** Adds a middleware to the client that replaces `If-None-Match` before a request is signed. */
export function useAlibabaCondition(client: S3Client): void {
  client.middlewareStack.add(
    (next) => (args) => {
      const { request } = args;
      if (isHttpRequest(request) && request.headers["if-none-match"] === "*") {
        delete request.headers["if-none-match"];
        request.headers["x-oss-forbid-overwrite"] = "true";
      }
      return next(args);
    },
    { step: "build" },
  );
}
