import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import { openBucket } from "../open.ts";

// The stores' own libraries, with a server that answers as the token services of EKS and GKE do.

/** Both libraries would renew such a token at once. */
const TOKEN_SECONDS = 240;

class SkippingClock extends SystemClock {
  skippedMs = 0;

  override monotonicMs(): number {
    return super.monotonicMs() + this.skippedMs;
  }

  override wallMs(): number {
    return super.wallMs() + this.skippedMs;
  }
}

/** Undefined: the token service fails. */
let issued: string | undefined;
let refusals: number;
let used: string;

const server = createServer(({ url = "", method, headers }, response) => {
  response.setHeader("metadata-flavor", "Google");
  if (method === "DELETE") {
    used = String(headers["x-amz-security-token"] ?? headers.authorization);
    return response.writeHead(204).end();
  }
  if (!url.includes("/token")) return response.end("googleapis.com");
  if (issued === undefined) refusals++;
  const Expiration = new Date(Date.now() + TOKEN_SECONDS * 1000);
  const aws = { AccessKeyId: "a", SecretAccessKey: "s", Token: issued, Expiration };
  const google = { access_token: issued, expires_in: TOKEN_SECONDS, token_type: "Bearer" };
  return response
    .writeHead(issued === undefined ? 503 : 200)
    .end(JSON.stringify({ ...aws, ...google }));
});

afterEach(() => {
  server.closeAllConnections();
  server.close();
});

test.each(["s3", "gs"])("%s keeps its token while the token service fails", async (scheme) => {
  await once(server.listen(0, "127.0.0.1"), "listening");
  const host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  for (const name of Object.keys(process.env)) {
    if (/^(AWS_|GOOGLE_|CLOUDSDK_)/.test(name)) delete process.env[name];
  }
  Object.assign(process.env, {
    HOME: "/nonexistent",
    AWS_CONTAINER_CREDENTIALS_FULL_URI: `http://${host}/token`,
    GCE_METADATA_HOST: host,
    GOOGLE_CLOUD_PROJECT: "test",
    METADATA_SERVER_DETECTION: "assume-present",
  });
  const clock = new SkippingClock();
  const bucket = await openBucket(
    { url: `${scheme}://bucket`, endpoint: `http://${host}`, authenticateCustomEndpoint: true },
    { clock, random: new SystemRandom(), onRetry: () => undefined, onRejected: () => undefined },
  );
  const useUntil = async (isDone: () => boolean): Promise<void> => {
    do {
      await bucket.delete("a", {});
      await sleep(10);
    } while (!isDone());
  };
  issued = "first";
  refusals = 0;
  await bucket.delete("a", {});
  issued = undefined;
  clock.skippedMs = 0.6 * TOKEN_SECONDS * 1000;
  await useUntil(() => refusals > 0);
  expect(used).toContain("first");
  issued = "second";
  await useUntil(() => used.includes("second"));
  await bucket.close();
});
