import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { createServer, type Server } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, expect, jest, test } from "@jest/globals";
import { CertificateAuthority } from "../cluster/local/certificates.ts";
import { HttpTransport } from "../../sidecar/src/base/http-transport.ts";
import { binaryPath } from "../servers/catalog.ts";
import { describeStore } from "../servers/describe-store.ts";
import { ForwardProxy } from "../servers/forward-proxy.ts";
import { GuardedProcess } from "../servers/guarded-process.ts";
import { accessKey, azuriteLaunch } from "../servers/server.ts";
import { listenLocally } from "../tools/local-server.ts";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(120_000);

const POD_TOKEN = "token-of-the-pod";
const cluster = new TestCluster();

/** Azurite checks the times, the issuer and the audience, but no signature. */
function accessToken(): string {
  const now = Math.floor(Date.now() / 1000);
  const times = { iat: now - 60, nbf: now - 60, exp: now + 3600 };
  const claims = { ...times, iss: "https://sts.windows.net/t/", aud: "https://storage.azure.com" };
  const parts = [{ alg: "HS256", typ: "JWT" }, claims, "unsigned"];
  return parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
}

/** Exchanges the token of a pod for an access token, like Microsoft Entra ID. */
function tokenService(identity: { key: Buffer; cert: Buffer }, onToken: () => void): Server {
  const answer = (url: string, form?: URLSearchParams): [number, object] => {
    if (form === undefined) {
      const endpoints = { token_endpoint: `${url}/token`, authorization_endpoint: `${url}/login` };
      return [200, { ...endpoints, issuer: `${url}/v2.0`, jwks_uri: `${url}/keys` }];
    }
    const isKnown =
      form.get("client_assertion") === POD_TOKEN &&
      form.get("client_id") === "client" &&
      form.get("scope")?.includes("https://storage.azure.com/.default") === true;
    if (!isKnown) return [401, { error: "invalid_client", error_description: "Unknown subject." }];
    onToken();
    return [200, { token_type: "Bearer", expires_in: 3600, access_token: accessToken() }];
  };
  return createServer(identity, (request, response) => {
    void text(request).then((body) => {
      const form = request.method === "POST" ? new URLSearchParams(body) : undefined;
      const [status, json] = answer(`https://${request.headers.host}/tenant`, form);
      return response
        .writeHead(status, { "content-type": "application/json" })
        .end(JSON.stringify(json));
    });
  });
}

describeStore("azurite", "a workload identity of AKS", () => {
  let azurite: GuardedProcess;
  let entra: Server;
  let tokens = 0;
  let environment: NodeJS.ProcessEnv;
  let store: { url: string; endpoint: string; caFile: string };
  let tokenFile: string;

  beforeAll(async () => {
    const folder = mkdtempSync(join(tmpdir(), "metamaster-azure-"));
    const authority = new CertificateAuthority(folder);
    await authority.create();
    await authority.issue("store", "/CN=store", ["IP:127.0.0.1", "DNS:*.proxied.test"]);
    const key = authority.path("store.key");
    const cert = authority.path("store.crt");
    const caFile = authority.path("ca.crt");
    const { args, env = {} } = azuriteLaunch("127.0.0.1", "0", folder);
    const oauth = ["--disableProductStyleUrl", "--oauth", "basic", "--key", key, "--cert", cert];
    azurite = await GuardedProcess.start([binaryPath("azurite"), ...args, ...oauth], env, folder);
    let endpoint: string | undefined;
    while ((endpoint = /listens on (https:\S+)\n/.exec(azurite.output)?.[1]) === undefined) {
      if (!azurite.running) throw new Error(`Azurite has ended: ${azurite.output}`);
      await sleep(30);
    }
    const transport = new HttpTransport({ ca: readFileSync(caFile, "utf8"), maxSockets: 1 });
    const created = await transport.send({
      method: "PUT",
      url: new URL(`${endpoint}/${accessKey}/meta?restype=container`),
      headers: { authorization: `Bearer ${accessToken()}` },
      signal: AbortSignal.timeout(30_000),
    });
    await text(created);
    transport.close();
    entra = tokenService({ key: readFileSync(key), cert: readFileSync(cert) }, () => tokens++);
    store = { url: `az://${accessKey}.blob.core.windows.net/meta`, endpoint, caFile };
    tokenFile = join(folder, "token");
    environment = {
      // The webhook of AKS sets these four.
      AZURE_AUTHORITY_HOST: `https://${await listenLocally(entra)}/`,
      AZURE_TENANT_ID: "tenant",
      AZURE_CLIENT_ID: "client",
      AZURE_FEDERATED_TOKEN_FILE: tokenFile,
      AZURE_STORAGE_KEY: undefined,
      NODE_EXTRA_CA_CERTS: caFile,
    };
  });
  afterAll(async () => {
    entra?.close();
    await azurite?.stop("remove");
  });

  test("passes the probe, and its token is used again", async () => {
    writeFileSync(tokenFile, POD_TOKEN);
    const result = await cluster.member("alpha", { store, environment }).cli("probe");
    expect(result).toMatchObject({ code: 0, out: expect.stringContaining("is safe to use") });
    // One, unless the machine is busy and a slow request is repeated.
    expect(tokens).toBeLessThan(10);
  });

  test("gets its token and reaches the store through an HTTP proxy", async () => {
    writeFileSync(tokenFile, POD_TOKEN);
    const proxy = new ForwardProxy();
    await proxy.start(cluster.root);
    const hidden = (name: string, url = ""): string => {
      proxy.hosts.set(`${name}.proxied.test`, Number(new URL(url).port));
      return url.replace("127.0.0.1", `${name}.proxied.test`);
    };
    const member = cluster.member("alpha", {
      store: { ...store, endpoint: hidden("store", store.endpoint) },
      environment: {
        ...environment,
        AZURE_AUTHORITY_HOST: hidden("entra", environment["AZURE_AUTHORITY_HOST"]),
        HTTPS_PROXY: proxy.url,
      },
    });
    const result = await member.cli("probe").finally(() => proxy.stop());
    expect(result).toMatchObject({ code: 0, out: expect.stringContaining("is safe to use") });
    expect(proxy.requested).toEqual(new Set(proxy.hosts.keys()));
  });

  test("that is rejected is reported with the reason and without its token", async () => {
    writeFileSync(tokenFile, "token-of-a-stranger");
    const { code, err } = await cluster.member("alpha", { store, environment }).cli("probe");
    expect([code, err]).toEqual([4, expect.stringMatching(/Entra ID.*Unknown subject/s)]);
    expect(err).not.toContain("token-of-a-stranger");
  });

  test("sends no token without TLS", async () => {
    const plain = { url: store.url, endpoint: store.endpoint.replace("https:", "http:") };
    const { code, err } = await cluster.member("alpha", { store: plain, environment }).cli("probe");
    expect([code, err]).toEqual([4, expect.stringContaining("needs an https:// endpoint")]);
  });
});
