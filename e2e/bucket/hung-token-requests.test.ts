import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type AddressInfo, type Server, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { SystemRandom } from "../../sidecar/src/base/system/system-random.ts";
import { ManualClock } from "../../sidecar/src/base/testing/test-clock.ts";
import { openBucket, type BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { until } from "../tools/wait.ts";

// Runs the libraries of Google and Azure against a server that accepts connections and never
// answers. The server is also the HTTP proxy, because some token services have a fixed URL.

const GOOGLE = { url: "gs://bucket" };
const AZURE = { url: "az://account.blob.core.windows.net/container" };

let server: Server;
let address: string;
let connections: Socket[];
let folder: string;

beforeEach(async () => {
  connections = [];
  server = createServer((socket) => {
    connections.push(socket);
    socket.on("error", () => undefined).resume();
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  address = `127.0.0.1:${(server.address() as AddressInfo).port}`;

  folder = mkdtempSync(join(tmpdir(), "metamaster-tokens-"));
  writeFileSync(join(folder, "token"), "token");

  for (const name of Object.keys(process.env)) {
    if (/^(AZURE|GOOGLE|CLOUDSDK)_|_PROXY$/i.test(name)) delete process.env[name];
  }
  Object.assign(process.env, {
    HOME: folder,
    HTTPS_PROXY: `http://${address}`,
    GCE_METADATA_HOST: address,
    GOOGLE_CLOUD_PROJECT: "test",
    // On Cloud Run, as everywhere in Google's cloud, metadata requests have no timeout.
    K_SERVICE: "test",
  });
});

afterEach(() => {
  server.close();
  for (const socket of connections) socket.destroy();
  rmSync(folder, { recursive: true });
});

/** Uses the bucket, and checks that its request for a token gets 30 s and is then disconnected. */
async function expectDisconnected(config: BucketConfig): Promise<void> {
  const clock = new ManualClock();
  const bucket = await openBucket(config, {
    clock,
    random: new SystemRandom(),
    onRetry: () => undefined,
    onRejected: () => undefined,
  });
  const outcome = bucket.delete("key", {}).catch(() => "failed");
  const connection = await until("the library asks for a token", () => connections[0]);

  clock.advance(29_000);
  await sleep(200);
  expect(connection.closed).toBe(false);

  clock.advance(1000);
  await until("the connection is closed", () => connection.closed, { timeoutMs: 5000 });
  expect(await outcome).toBe("failed");
  await bucket.close();
}

function serviceAccount(): object {
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  return {
    type: "service_account",
    client_email: "member@example.com",
    private_key: privateKey.export({ type: "pkcs8", format: "pem" }),
  };
}

function user(): object {
  return { type: "authorized_user", client_id: "id", client_secret: "s", refresh_token: "t" };
}

function federation(changes: object = {}): object {
  return {
    type: "external_account",
    audience: "audience",
    subject_token_type: "urn:ietf:params:oauth:token-type:jwt",
    token_url: `http://${address}/token`,
    credential_source: { file: join(folder, "token") },
    ...changes,
  };
}

describe.each<[string, () => object]>([
  ["a service account's token", serviceAccount],
  ["a user's token", user],
  ["a federated token", () => federation()],
  ["a federated token over TLS", () => federation({ token_url: `https://${address}/token` })],
  ["a subject token", () => federation({ credential_source: { url: `http://${address}/` } })],
])("a hung request of Google's library for %s", (_token, credentials) => {
  beforeEach(() => {
    writeFileSync(join(folder, "credentials.json"), JSON.stringify(credentials()));
  });

  test("is disconnected with credentialsDirectory", async () => {
    await expectDisconnected({ ...GOOGLE, credentialsDirectory: folder });
  });

  test("is disconnected with GOOGLE_APPLICATION_CREDENTIALS", async () => {
    process.env["GOOGLE_APPLICATION_CREDENTIALS"] = join(folder, "credentials.json");
    await expectDisconnected(GOOGLE);
  });
});

test("a hung request to Google's metadata server is disconnected", async () => {
  await expectDisconnected(GOOGLE);
});

test("a hung request for the token of an Azure workload identity is disconnected", async () => {
  Object.assign(process.env, {
    AZURE_AUTHORITY_HOST: `https://${address}`,
    AZURE_TENANT_ID: "tenant",
    AZURE_CLIENT_ID: "client",
    AZURE_FEDERATED_TOKEN_FILE: join(folder, "token"),
  });
  await expectDisconnected(AZURE);
});

test("a hung request for the token of an Azure managed identity is disconnected", async () => {
  process.env["AZURE_POD_IDENTITY_AUTHORITY_HOST"] = `http://${address}`;
  await expectDisconnected(AZURE);
});
