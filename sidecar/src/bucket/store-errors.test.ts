import { describe, expect, test } from "@jest/globals";
import { failureOf, redact, storeError } from "./store-errors.ts";

const context = { url: "s3://b/p/", operation: "get" as const, key: "k" };

describe("storeError", () => {
  test("says what happened, where and what to do, without the client's request", () => {
    const thrown = Object.assign(new Error("The key is wrong"), {
      name: "InvalidAccessKeyId",
      $metadata: { httpStatusCode: 403, requestId: "r1" },
      $response: {
        headers: { authorization: "AWS4-HMAC-SHA256 Credential=AKIA/..., Signature=0123" },
      },
    });
    const error = storeError(failureOf(thrown), context);
    expect(error.message).toBe(
      "Could not read k in s3://b/p/: 403 InvalidAccessKeyId: The key is wrong",
    );
    expect(error.hint).toContain("s3:GetObject");
    expect(error.details).toMatchObject({
      status: 403,
      storeCode: "InvalidAccessKeyId",
      requestId: "r1",
      key: "k",
    });
    expect(Object.keys(Object(error.cause))).not.toContain("$response");
  });

  test.each([
    ["CERT_HAS_EXPIRED", "BucketTlsInvalid", "invalid"],
    ["DEPTH_ZERO_SELF_SIGNED_CERT", "BucketTlsInvalid", "invalid"],
    ["UNABLE_TO_VERIFY_LEAF_SIGNATURE", "BucketTlsInvalid", "invalid"],
    ["ERR_TLS_CERT_ALTNAME_INVALID", "BucketTlsInvalid", "invalid"],
    ["ECONNRESET", "BucketUnavailable", "transient"],
    ["EPIPE", "BucketUnavailable", "transient"],
    ["ENOTFOUND", "BucketUnavailable", "transient"],
    ["ETIMEDOUT", "BucketTimeout", "transient"],
    ["SomethingNew", "BucketUnavailable", "transient"],
  ])("%s without a response is %s (%s)", (code, ours, kind) => {
    const error = storeError(failureOf(Object.assign(new Error("x"), { code })), context);
    expect([error.code, error.kind]).toEqual([ours, kind]);
  });

  test.each([
    ["Error", "Region is missing", "BucketRequestInvalid", "bucket.region"],
    ["Error", 'Region not accepted: region="a b"', "BucketRequestInvalid", "bucket.region"],
    ["Error", "Could not load the default credentials.", "BucketAccessDenied", "credentials"],
    ["ERR_OSSL_UNSUPPORTED", "DECODER routines::unsupported", "BucketAccessDenied", "credentials"],
    [
      "ERR_INVALID_CHAR",
      'Invalid character in header content ["authorization"]',
      "BucketAccessDenied",
      "credentials",
    ],
  ])("%s (%s) is no reason to retry", (code, message, ours, hint) => {
    const error = storeError({ status: undefined, code, message }, context);
    expect([error.code, error.kind]).toEqual([ours, "invalid"]);
    expect(error.hint).toContain(hint);
  });

  test.each([
    [404, "XAdminUserNotFound", "BucketAccessDenied", "credentials"],
    [403, "RequestTimeTooSkewed", "BucketUnavailable", "clock"],
    [400, "ExpiredToken", "BucketCredentialsExpired", "expired"],
    [400, "RequestTimeout", "BucketUnavailable", "retries"],
    [501, "NotImplemented", "BucketRequestInvalid", "lacks a feature"],
    [400, "AuthorizationHeaderMalformed", "BucketRequestInvalid", "region"],
  ])("%i %s is %s with a hint about %s", (httpStatusCode, name, ours, hint) => {
    const thrown = Object.assign(new Error("the region 'us-east-1' is wrong"), {
      name,
      $metadata: { httpStatusCode },
    });
    const error = storeError(failureOf(thrown), context);
    expect(error.code).toBe(ours);
    expect(error.hint).toContain(hint);
  });

  test.each([
    ["s3://b/p/", /s3:PutObject.*x-amz-server-side-encryption/],
    ["gs://b/p/", /storage\.objects\.create/],
    ["az://a.blob.core.windows.net/c/p/", /Storage Blob Data Contributor/],
    ["other://b/p/", /credentials/],
  ])("denied access to %s gets no advice that is meant for another store", (url, advice) => {
    const failure = { status: 403, code: "AccessDenied", message: "" };
    const { hint } = storeError(failure, { url, operation: "putIfAbsent" });
    expect(hint).toMatch(advice);
    expect(/s3:|x-amz/.test(hint)).toBe(url.startsWith("s3:"));
  });

  test("redact removes tokens, signatures and the user part of URLs", () => {
    const text = redact(
      'GET http://u:pw1@h/?X-Amz-Signature=sig2&X-Amz-Security-Token=tok3 Bearer tok4 {"access_token":"tok5"} secret=six',
    );
    for (const secret of ["pw1", "sig2", "tok3", "tok4", "tok5", "six"]) {
      expect(text).not.toContain(secret);
    }
    expect(redact("x".repeat(2_000))).toHaveLength(500);
    const verify = "UNABLE_TO_VERIFY_LEAF_SIGNATURE: unable to verify\n    at a line of a stack";
    expect(redact(verify)).toBe(verify);
    expect(redact("X-Amz-Signature: abc, AWS_SECRET_ACCESS_KEY=abc, TOKEN: abc")).not.toContain(
      "abc",
    );
  });
});
