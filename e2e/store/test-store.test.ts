import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, jest, test } from "@jest/globals";
import { TestCluster } from "../cli/test-cluster.ts";
import { describeStore } from "../servers/describe-store.ts";
import { secretKey, StoreServer } from "../servers/server.ts";
import { newBucket, open } from "../servers/stores.ts";
import { killTree } from "../tools/processes.ts";
import { until } from "../tools/wait.ts";

jest.setTimeout(300_000);

const cluster = new TestCluster();

class Run {
  readonly child: ChildProcess;
  readonly code: Promise<unknown>;
  out = "";

  constructor([program = "", ...args]: readonly string[], environment: NodeJS.ProcessEnv) {
    const env = { ...process.env, ...environment };
    this.child = spawn(program, args, { env, stdio: ["ignore", "pipe", "inherit"] });
    this.child.stdout?.on("data", (bytes: Buffer) => (this.out += bytes.toString()));
    this.code = once(this.child, "close").then(([code]: unknown[]) => code);
    cluster.endsWithTest(this);
  }

  async end(): Promise<void> {
    if (this.child.exitCode === null && this.child.signalCode === null) killTree(this.child.pid!);
    await this.code;
  }
}

const MAIN = [process.execPath, "e2e/store/main.ts"];

describeStore("versitygw", "make test-store", () => {
  let server: StoreServer;
  beforeAll(async () => {
    server = await StoreServer.start("versitygw");
  });
  afterAll(() => server?.stop());

  test("passes, and leaves the bucket as it was", async () => {
    const { url, endpoint } = await newBucket(server);
    const whole = await open({ url: url.replace("/some/prefix", ""), endpoint });
    for (const key of [
      "some/prefix/cluster.json",
      "some/prefix/metamaster-test-0/a",
      "some/other",
    ]) {
      await whole.putIfAbsent(key, Buffer.from("a user's object"), {});
    }
    const before = await whole.list("", {});
    const make = ["make", "--no-print-directory", "--assume-old=build", "test-store"];
    const variables = [`BUCKET=${url}/`, `ENDPOINT=${endpoint}`, "REGION=us-east-1"];
    // As in the shell of a user who runs a cluster there.
    const run = new Run([...make, ...variables], { METAMASTER_BUCKET_URL: url });
    expect([await run.code, run.out]).toEqual([0, expect.stringMatching(/\nPASSED: .*\n$/)]);
    expect(run.out).toMatch(/^Tests: +(\d\d) passed, \1 total$/m);
    expect(run.out).toMatch(/^All \d{3,} acknowledged rows are there/m);
    expect(await whole.list("", {})).toEqual(before);
    await whole.close();
  });

  test.each([
    ["no URL", { BUCKET: "" }, /BUCKET is missing/],
    ["a wrong URL", { BUCKET: "my-bucket" }, /"my-bucket" is invalid/],
    ["a missing bucket", { BUCKET: "s3://absent/prefix" }, /Create the bucket/],
    ["a wrong secret", { AWS_SECRET_ACCESS_KEY: "wrong" }, /Check the credentials/],
  ])("explains %s", async (_, environment, advice) => {
    const { url, endpoint } = await newBucket(server);
    const run = new Run(MAIN, { BUCKET: url, ENDPOINT: endpoint, ...environment });
    expect([await run.code, run.out]).toEqual([1, expect.stringMatching(advice)]);
    expect(run.out).toMatch(/\nFAILED: Access.*\n$/);
    expect(run.out).not.toContain(secretKey);
  });
});

test("after Ctrl-C it fails, and removes its files from a folder", async () => {
  writeFileSync(join(cluster.root, "mine"), "");
  const run = new Run(MAIN, { BUCKET: `file://${cluster.root}` });
  await until("the contract tests run", () => run.out.includes("== Contract tests"));
  run.child.kill("SIGINT");
  expect([await run.code, run.out]).toEqual([1, expect.stringMatching(/\nFAILED: Contract.*\n$/)]);
  expect(readdirSync(cluster.root)).toEqual(["mine"]);
});
