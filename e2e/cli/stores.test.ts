import { copyFileSync, cpSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, afterEach, beforeAll, beforeEach, expect, jest, test } from "@jest/globals";
import type { ServerName } from "../servers/catalog.ts";
import { describeStore, sampledStores } from "../servers/describe-store.ts";
import { accessKey, accountKey, secretKey, StoreServer } from "../servers/server.ts";
import { newBucket } from "../servers/stores.ts";
import { TlsProxy } from "../servers/tls-proxy.ts";
import { variants } from "../tools/all-tests.ts";
import { listKeys, put, tryPut, untilSameFiles } from "./key-value.ts";
import { MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(120_000);

/** Secrets other than that of the store. They must not appear in any output either. */
const OTHER_SECRETS = ["an-invalid-secret", "pa55word"];

/** The output of all commands. */
let printed: string[];

beforeEach(() => {
  printed = [];
});

// This hook must run before that of the cluster, which deletes the logs.
afterEach(async () => {
  await cluster.end();
  const all = [...printed, ...cluster.members.map((member) => logOf(member))].join("\n");
  for (const secret of [secretKey, accountKey, ...OTHER_SECRETS]) expect(all).not.toContain(secret);
  expect(all).not.toMatch(/Signature=|AWS4-HMAC|X-Amz-Signature|SharedKey /);
});

const cluster = new TestCluster();

function logOf({ log, directory }: MemberProcess): string {
  return readdirSync(directory).includes("log") ? readFileSync(log, "utf8") : "";
}

async function cli(
  member: MemberProcess,
  ...args: string[]
): Promise<{ readonly code: number | null; all: string }> {
  const { code, out, err } = await member.cli(...args);
  const all = `${out}\n${err}`;
  printed.push(all);
  return { code, all };
}

/** Checks that several commands fail with this exit code, the cause and the remedy. */
async function expectFailure(
  member: MemberProcess,
  code: number,
  what: RegExp,
  remedy: RegExp,
): Promise<void> {
  const readers = [
    ["log", "list"],
    ["restore", "--to", join(cluster.root, "to")],
  ];
  for (const args of variants([["probe"], ["run", "--", "true"]], readers)) {
    const result = await cli(member, ...args);
    expect([args, result.code, result.all]).toEqual([args, code, expect.stringMatching(what)]);
    expect(result.all).toMatch(remedy);
    expect(result.all).not.toMatch(/\n {4}at |node:internal/);
  }
}

for (const name of sampledStores) {
  describeStore(name, `the command line with ${name}`, () => testStore(name));
}

function testStore(name: ServerName): void {
  let server: StoreServer;
  beforeAll(async () => {
    server = await StoreServer.start(name);
  }, 60_000);
  afterAll(() => server?.stop(), 60_000);

  const store = async (): Promise<{ url: string; endpoint: string }> => {
    const { url } = await newBucket(server);
    return { url, endpoint: server.endpoint };
  };

  test("covers a failover, a restart of the old primary, a restore and a verification", async () => {
    const options = { store: await store(), more: "logging:\n  level: Debug\n" };
    const alpha = cluster.member("alpha", options);
    const beta = cluster.member("beta", options);
    expect(await cli(alpha, "probe")).toMatchObject({
      code: 0,
      all: expect.stringContaining("is safe to use"),
    });
    alpha.startKeyValueMaster();
    await alpha.untilRole("Primary");
    for (let i = 0; i < 10; i++) await put(await alpha.masterUrl(), `key${i}`, `value${i}`);
    beta.startKeyValueMaster();
    await beta.untilRole("Standby");
    expect(await cli(alpha, "checkpoint")).toMatchObject({ code: 0 });
    await put(await alpha.masterUrl(), "last", "before the kill");
    await alpha.end();
    await beta.untilRole("Primary");
    await put(await beta.masterUrl(), "next", "after it");
    alpha.startKeyValueMaster();
    await alpha.untilRole("Standby");
    await untilSameFiles(alpha, beta);
    expect(await listKeys(await beta.masterUrl())).toHaveLength(12);

    expect(await cli(beta, "verify", "--deep")).toMatchObject({
      code: 0,
      all: expect.stringContaining("no problems: "),
    });
    expect(await cli(beta, "log", "list", "--from", "0", "--limit", "1000")).toMatchObject({
      code: 0,
      all: expect.stringMatching(/claim +beta/),
    });
    for (const args of [["status"], ["config", "explain"], ["snapshot", "list"]]) {
      expect(await cli(beta, ...args)).toMatchObject({ code: 0 });
    }
    const target = join(cluster.root, "restored");
    expect(await cli(beta, "restore", "--to", target)).toMatchObject({ code: 0 });
    const gamma = cluster.member("gamma", {
      bucket: join(cluster.root, "another"),
      more: "bootstrap: { type: Adopt }\n",
    });
    cpSync(target, gamma.data, { recursive: true });
    gamma.startKeyValueMaster();
    await gamma.untilRole("Primary");
    expect(await listKeys(await gamma.masterUrl())).toHaveLength(12);
  });

  test("names a missing bucket", async () => {
    const { url, endpoint } = await store();
    const absent = cluster.member("absent", {
      store: { url: url.replace("/mm-", "/no-"), endpoint },
    });
    await expectFailure(
      absent,
      4,
      /NoSuchBucket|404/,
      /what to do: Create the bucket, or correct its name/,
    );
  });

  // A killed Azurite forgets its newest containers. azure.test.ts has the credentials.
  if (name === "azurite") return;

  test("reports an unreachable endpoint and continues once the store is up", async () => {
    const { url } = await store();
    const early = cluster.member("early", { store: { url, endpoint: server.endpoint } });
    await server.kill();
    early.startKeyValueMaster();
    await early.untilLogs(/retrying: .*ECONNREFUSED/);
    await server.restart();
    await early.untilRole("Primary");
    await put(await early.masterUrl(), "key", "value");
  });

  if (name === "fake-gcs-server") return;

  test.each([
    ["a wrong secret", { AWS_SECRET_ACCESS_KEY: OTHER_SECRETS[0] }, /403/, /Check the credentials/],
    ["an unknown key", { AWS_ACCESS_KEY_ID: "unknownkey" }, /403/, /Check the credentials/],
  ])("reports %s", async (_what, environment, what, remedy) => {
    await expectFailure(
      cluster.member("alpha", { store: await store(), environment }),
      4,
      what,
      remedy,
    );
  });

  // The other errors don't come from the store, so one store is enough.
  if (name !== "versitygw") return;

  test("names an invalid endpoint and hides its password", async () => {
    const { url, endpoint } = await store();
    const secret = cluster.member("secret", {
      store: { url, endpoint: endpoint.replace("//", "//user:pa55word@") },
    });
    await expectFailure(secret, 2, /endpoint .*is invalid/, /without credentials/);
    expect((await cli(secret, "config", "explain")).all).toContain("***@");
  });

  test("reports missing credentials", async () => {
    const environment = { AWS_ACCESS_KEY_ID: undefined, AWS_SECRET_ACCESS_KEY: undefined };
    await expectFailure(
      cluster.member("alpha", { store: await store(), environment }),
      4,
      /Could not load credentials/,
      /the files in `bucket.credentialsDirectory`, or where the store.s SDK finds them/,
    );
  });

  test("names missing credential files and reads changed ones without a restart", async () => {
    const credentialsDirectory = join(cluster.root, "credentials");
    const environment = {
      AWS_ACCESS_KEY_ID: undefined,
      AWS_SECRET_ACCESS_KEY: undefined,
      METAMASTER_BUCKET_CREDENTIALS_DIRECTORY: credentialsDirectory,
    };
    // The lease is longer than the time without valid credentials.
    const member = cluster.member("alpha", { store: await store(), environment, lease: "60s" });
    const failed = await cli(member, "probe");
    expect(failed).toMatchObject({
      code: 4,
      all: expect.stringMatching(/AWS_ACCESS_KEY_ID in \S+ is missing/),
    });
    expect(failed.all).toContain(`The credentials come from ${credentialsDirectory}`);
    mkdirSync(credentialsDirectory);
    writeFileSync(join(credentialsDirectory, "AWS_ACCESS_KEY_ID"), `${accessKey}\n`);
    writeFileSync(join(credentialsDirectory, "AWS_SECRET_ACCESS_KEY"), secretKey);
    member.startKeyValueMaster();
    await member.untilRole("Primary");
    const url = await member.masterUrl();
    await put(url, "a", "1");
    // A kubelet replaces both files together.
    writeFileSync(join(credentialsDirectory, "AWS_SECRET_ACCESS_KEY"), OTHER_SECRETS[0] ?? "");
    writeFileSync(join(credentialsDirectory, "AWS_ACCESS_KEY_ID"), accessKey);
    await member.untilStatusShows(/rejects the new credentials/);
    await put(url, "c", "3");
    writeFileSync(join(credentialsDirectory, "AWS_SECRET_ACCESS_KEY"), secretKey);
    writeFileSync(join(credentialsDirectory, "AWS_ACCESS_KEY_ID"), `${accessKey}\n`);
    await put(url, "b", "2");
  });

  test("needs the CA of a TLS endpoint and reloads it when the file changes", async () => {
    const proxy = await TlsProxy.start(server.port, join(cluster.root, "tls"));
    try {
      const { url } = await store();
      const { endpoint, caFile } = proxy;
      const unknown = cluster.member("unknown", { store: { url, endpoint } });
      await expectFailure(unknown, 4, /unable to verify the first certificate/, /caFile/);
      const trusting = cluster.member("trusting", {
        store: { url, endpoint, caFile },
        // The master must outlast the time without a valid CA.
        lease: "5m",
      });
      expect(await cli(trusting, "probe")).toMatchObject({ code: 0 });
      trusting.startKeyValueMaster();
      await trusting.untilRole("Primary");
      const master = await trusting.masterUrl();
      await put(master, "key", "value");
      // The store gets a certificate of another CA, and the file of the CA follows later.
      const ca = await proxy.rotate(join(cluster.root, "tls2"));
      proxy.breakConnections();
      // An idle primary with this lease appends nothing for minutes.
      const during = tryPut(master, "during", "value");
      await trusting.untilProblem("Log", "BucketTlsInvalid", /CA comes from/);
      copyFileSync(ca, caFile);
      await during;
      await put(master, "key2", "value");
    } finally {
      await cluster.end();
      await proxy.stop();
    }
  });
}
