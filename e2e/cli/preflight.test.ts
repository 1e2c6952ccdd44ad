import { existsSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { describeStore } from "../servers/describe-store.ts";
import { accessKey, secretKey, StoreServer } from "../servers/server.ts";
import { newBucket } from "../servers/stores.ts";
import { variants } from "../tools/all-tests.ts";
import { slowTest } from "../tools/slow-test.ts";
import type { MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

// `metamaster preflight` succeeds if a member could initialize its cluster, and otherwise reports
// why within 30 s, without touching the data directory. The dimensions are the credentials, the
// endpoint, the bucket and the content of the prefix.

const cluster = new TestCluster();

interface Setup {
  readonly url: string;
  readonly endpoint: string;
  /** The files of the mounted Secret. */
  readonly secret: Readonly<Record<string, string>>;
}

/** Writes a configuration like that of a pod, whose other files and variables the Job lacks. */
function job({ url, endpoint, secret }: Setup): MemberProcess {
  const environment = { AWS_ACCESS_KEY_ID: undefined, AWS_SECRET_ACCESS_KEY: undefined };
  const member = cluster.member("job", { environment });
  const credentialsDirectory = join(member.directory, "secret");
  mkdirSync(credentialsDirectory);
  for (const [name, value] of Object.entries(secret)) {
    writeFileSync(join(credentialsDirectory, name), value);
  }
  const config = {
    cluster: "test",
    dataDirectory: member.data,
    bucket: { url, endpoint, credentialsDirectory },
    bootstrap: { type: "Adopt", needsPermit: true },
    settingsFile: "settings.json",
    watchdogSocket: "/run/metamaster/watchdog.sock",
    http: { remoteAddress: "*:8400", tlsDirectory: "/missing" },
  };
  writeFileSync(member.config, JSON.stringify(config));
  return member;
}

async function expectError(setup: Setup, code: string, message: RegExp): Promise<void> {
  const member = job(setup);
  const startMs = performance.now();
  const { err } = await member.cli("preflight", "--output=json");

  expect(performance.now() - startMs).toBeLessThan(30_000);
  expect(JSON.parse(/^\{$[^]*^\}$/m.exec(err)?.[0] ?? "{}")).toMatchObject({
    error: { code, message: expect.stringMatching(message) },
  });
  expect(existsSync(member.data)).toBe(false);
}

describeStore("versitygw", "metamaster preflight", () => {
  let server: StoreServer;
  const silent = createServer((socket) => socket.on("error", () => undefined).resume());

  beforeAll(async () => {
    server = await StoreServer.start("versitygw");
    await new Promise<void>((resolve) => silent.listen(0, "127.0.0.1", resolve));
  });
  afterAll(async () => {
    silent.close();
    await server?.stop();
  });

  async function goodSetup(): Promise<Setup> {
    const { url } = await newBucket(server);
    const secret = { AWS_ACCESS_KEY_ID: accessKey, AWS_SECRET_ACCESS_KEY: secretKey };
    return { url, endpoint: server.endpoint, secret };
  }

  test("accepts an empty prefix", async () => {
    const setup = await goodSetup();
    const member = job(setup);
    const { code, out, err } = await member.cli("preflight", "--output=json");
    expect([code, err]).toEqual([0, ""]);
    expect(JSON.parse(out)).toEqual({ cluster: "test", url: setup.url });
    expect(existsSync(member.data)).toBe(false);
  });

  type Mistake = [what: string, change: (good: Setup) => Partial<Setup>, string, RegExp];
  const quick: Mistake[] = [
    [
      "a wrong key",
      ({ secret }) => ({ secret: { ...secret, AWS_SECRET_ACCESS_KEY: "wrong" } }),
      "BucketAccessDenied",
      /403/,
    ],
    ["a missing Secret", () => ({ secret: {} }), "BucketAccessDenied", /is missing/],
    ["a missing bucket", () => ({ url: "s3://no-such/prefix" }), "BucketNotFound", /no-such/],
  ];
  const slow: Mistake[] = [
    ["a closed port", () => ({ endpoint: "http://127.0.0.1:1" }), "BucketUnavailable", /REFUSED/],
    [
      "an endpoint that never answers",
      () => ({ endpoint: `http://127.0.0.1:${(silent.address() as AddressInfo).port}` }),
      "BucketTimeout",
      /Gave up/,
    ],
  ];
  test.each(variants(quick, slow))("reports %s", async (_what, change, code, message) => {
    const good = await goodSetup();
    await expectError({ ...good, ...change(good) }, code, message);
  });

  slowTest(
    "refuses a prefix with a cluster, which `probe` only reports, or with its remains",
    async () => {
      const bucket = join(cluster.root, "bucket");
      const member = cluster.member("alpha");
      expect((await member.cli("probe")).out).toMatch(/bucket is safe to use\n$/);
      member.startKeyValueMaster();
      await member.untilRole("Primary");
      await member.end();

      expect(await member.cli("probe")).toMatchObject({
        code: 0,
        out: expect.stringContaining("holds the cluster test. A new cluster needs another prefix."),
      });
      expect((await member.cli("preflight")).err).toContain("ClusterExists");
      rmSync(join(bucket, "cluster.json"));
      expect((await member.cli("preflight")).err).toContain("ClusterMissing");
    },
  );
});
