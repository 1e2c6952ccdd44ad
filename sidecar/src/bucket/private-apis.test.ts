import { createServer } from "node:http";
import { afterEach, beforeEach, expect, jest, test } from "@jest/globals";
import { gcpMetadata } from "google-auth-library";
import { listenLocally } from "../../../e2e/tools/local-server.ts";
import { SystemClock } from "../base/system/system-clock.ts";
import { SystemRandom } from "../base/system/system-random.ts";
import { openBucket, type BucketConfig } from "./open.ts";

// Checks undocumented behavior of the stores' SDKs that docs/private-apis.md lists.

let endpoint: string;
let status: number;
/** The authorization header of each DELETE request. */
let authorizations: (string | undefined)[];

/** Answers DELETE requests with `status`, and other requests like Google's metadata server. */
const server = createServer(({ method, url = "", headers }, response) => {
  if (method === "DELETE") {
    authorizations.push(headers.authorization);
    return response.writeHead(status, { location: `${endpoint}/elsewhere` }).end();
  }
  const token = JSON.stringify({ access_token: "token", expires_in: 3600, token_type: "Bearer" });
  response.setHeader("metadata-flavor", "Google");
  return response.end(url.includes("/token") ? token : "googleapis.com");
});

beforeEach(async () => {
  endpoint = `http://${await listenLocally(server)}`;
  status = 204;
  authorizations = [];
  jest.replaceProperty(process, "env", {
    HOME: "/nonexistent",
    AWS_EC2_METADATA_DISABLED: "true",
    AZURE_STORAGE_KEY: "a2V5",
    GCE_METADATA_HOST: endpoint,
    GOOGLE_CLOUD_PROJECT: "test",
    METADATA_SERVER_DETECTION: "ping-only",
  });
});

afterEach(() => {
  jest.restoreAllMocks();
  gcpMetadata.resetIsAvailableCache();
  gcpMetadata.setGCPResidency();
  server.closeAllConnections();
  server.close();
});

async function deleteObject(config: BucketConfig): Promise<void> {
  const bucket = await openBucket(
    { endpoint, ...config },
    {
      clock: new SystemClock(),
      random: new SystemRandom(),
      onRetry: () => undefined,
      onRejected: () => undefined,
    },
  );
  try {
    await bucket.delete("a", {});
  } finally {
    await bucket.close();
  }
}

test("the AWS SDK's error for an invalid region is recognized", async () => {
  await expect(deleteObject({ url: "s3://bucket", region: "a b" })).rejects.toMatchObject({
    code: "BucketRequestInvalid",
    hint: expect.stringContaining("bucket.region"),
  });
});

test("Google's SDK reports a custom endpoint, which gets no credentials", async () => {
  await deleteObject({ url: "gs://bucket" });
  expect(authorizations).toEqual([undefined]);
});

test("Google's missing credentials are recognized, and found once the metadata server answers", async () => {
  const config = { url: "gs://bucket", authenticateCustomEndpoint: true };
  // On a machine in Google's cloud, the library would assume that the metadata server is there.
  gcpMetadata.setGCPResidency(false);
  process.env["GCE_METADATA_HOST"] = "127.0.0.1:1";
  await expect(deleteObject(config)).rejects.toMatchObject({ code: "BucketAccessDenied" });

  process.env["GCE_METADATA_HOST"] = endpoint;
  await deleteObject(config);
  expect(authorizations).toEqual(["Bearer token"]);
});

test.each([307, 503])(
  "Azure's SDK passes on our error for status %i after one request",
  async (given) => {
    status = given;
    const deleted = deleteObject({ url: "az://account.blob.core.windows.net/container" });
    await expect(deleted).rejects.toMatchObject({ details: { status } });
    expect(authorizations).toHaveLength(1);
  },
);
