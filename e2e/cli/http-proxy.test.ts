import { mkdirSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { afterAll, afterEach, beforeAll, beforeEach, expect, jest, test } from "@jest/globals";
import type { ServerName } from "../servers/catalog.ts";
import { describeStore } from "../servers/describe-store.ts";
import { ForwardProxy, PROXY_PASSWORD } from "../servers/forward-proxy.ts";
import { accessKey, secretKey, StoreServer } from "../servers/server.ts";
import { newBucket } from "../servers/stores.ts";
import { listenLocally } from "../tools/local-server.ts";
import type { MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(120_000);

const STORE = "store.proxied.test";
const TOKENS = "tokens.proxied.test";
const SAFE = { code: 0, out: expect.stringContaining("is safe to use") };
const cluster = new TestCluster();
let proxy: ForwardProxy;
let tokensAddress: string;

/** Answers like AWS STS at `/`, and otherwise like Google's token service and metadata server. */
const tokens = createServer((request, response) => {
  request.resume();
  const credentials = `<AccessKeyId>${accessKey}</AccessKeyId><SecretAccessKey>${secretKey}</SecretAccessKey><Expiration>2099-01-01T00:00:00Z</Expiration>`;
  const name = "AssumeRoleWithWebIdentity";
  if (request.url === "/") {
    response.end(
      `<${name}Response><${name}Result><Credentials>${credentials}</Credentials></${name}Result></${name}Response>`,
    );
  } else {
    response
      .writeHead(200, { "content-type": "application/json", "metadata-flavor": "Google" })
      .end(JSON.stringify({ access_token: "token", token_type: "Bearer", expires_in: 3600 }));
  }
});

beforeAll(async () => void (tokensAddress = await listenLocally(tokens)));
afterAll(() => void tokens.close());
beforeEach(async () => {
  proxy = new ForwardProxy();
  await proxy.start(cluster.root);
  proxy.hosts.set(TOKENS, Number(tokensAddress.split(":")[1]));
  writeFileSync(join(cluster.root, "token"), "token-of-the-pod");
});
afterEach(() => proxy.stop());

type MemberOf = (endpoint: string, more?: NodeJS.ProcessEnv) => Promise<MemberProcess>;

/** `endpoint` "direct" is the store's own address on loopback. */
function withStore(name: ServerName, tests: (memberOf: MemberOf) => void): void {
  describeStore(name, `${name} behind an HTTP proxy`, () => {
    let server: StoreServer;
    beforeAll(async () => void (server = await StoreServer.start(name)));
    afterAll(async () => await server?.stop());
    tests(async (endpoint, more) => {
      proxy.hosts.set(STORE, Number(new URL(server.endpoint).port));
      const { url } = await newBucket(server);
      const store = { url, endpoint: endpoint === "direct" ? server.endpoint : endpoint };
      const proxies = { HTTP_PROXY: proxy.url, HTTPS_PROXY: proxy.url };
      const environment = { ...proxies, NODE_EXTRA_CA_CERTS: proxy.caFile, ...more };
      return cluster.member("alpha", { store, environment });
    });
  });
}

withStore("versitygw", (memberOf) => {
  test("gets requests and its tokens through the proxy", async () => {
    const member = await memberOf(`https://${STORE}`, {
      AWS_ACCESS_KEY_ID: undefined,
      AWS_SECRET_ACCESS_KEY: undefined,
      AWS_ROLE_ARN: "arn:aws:iam::1:role/member",
      AWS_WEB_IDENTITY_TOKEN_FILE: join(cluster.root, "token"),
      AWS_ENDPOINT_URL_STS: `https://${TOKENS}`,
    });
    expect(await member.cli("probe")).toMatchObject(SAFE);
    expect(proxy.requested).toEqual(new Set([STORE, TOKENS]));
  });

  test("can also be reached without TLS", async () => {
    expect(await (await memberOf(`http://${STORE}`)).cli("probe")).toMatchObject(SAFE);
  });

  test("says that the proxy refuses, without its password", async () => {
    const member = await memberOf(`https://${STORE}`, {
      HTTPS_PROXY: proxy.url.replace("user", "other"),
    });
    member.start("sleep", "600");
    await member.untilLogs(/ERR_PROXY_TUNNEL: .* 407/);
    expect(member.output).not.toContain(PROXY_PASSWORD);
  });

  test("is not reached through a proxy that isn't a URL", async () => {
    const member = await memberOf("direct", { HTTPS_PROXY: `user:${PROXY_PASSWORD}@proxy:3128` });
    const { err } = await member.cli("probe");
    expect(err).toContain("HTTPS_PROXY is not the URL of an HTTP proxy");
    expect(err).not.toContain(PROXY_PASSWORD);
  });
});

withStore("fake-gcs-server", (memberOf) => {
  test.each([
    ["gets requests and its tokens through the proxy", true],
    ["and its tokens are reached directly on loopback", false],
  ])("%s", async (_what, isProxied) => {
    const folder = join(cluster.root, "credentials");
    mkdirSync(folder);
    const credentials = {
      type: "external_account",
      audience:
        "//iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/p/providers/q",
      subject_token_type: "urn:ietf:params:oauth:token-type:jwt",
      token_url: isProxied ? `https://${TOKENS}/token` : `http://${tokensAddress}/token`,
      credential_source: { file: join(cluster.root, "token") },
    };
    writeFileSync(join(folder, "credentials.json"), JSON.stringify(credentials));
    const more = { METAMASTER_BUCKET_CREDENTIALS_DIRECTORY: folder };
    const member = await memberOf(isProxied ? `https://${STORE}` : "direct", more);
    expect((await member.cli("snapshot", "list")).err).toContain("holds no cluster");
    expect([...proxy.requested].toSorted()).toEqual(isProxied ? [STORE, TOKENS] : []);
  });
});
