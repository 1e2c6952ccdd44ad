import { globSync } from "node:fs";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, jest, test } from "@jest/globals";
import { fenceKey } from "../../sidecar/src/bucket/fence-check.ts";
import { BucketUnsafe, probeBucket } from "../../sidecar/src/bucket/probe.ts";
import { listKeys, put, tryPut } from "../cli/key-value.ts";
import { KV_MASTER, type MemberProcess } from "../cli/member-process.ts";
import { TestCluster } from "../cli/test-cluster.ts";
import { open, bucketDeps, useTestCredentials } from "../servers/stores.ts";
import { variants } from "../tools/all-tests.ts";
import { freePort } from "../tools/free-port.ts";
import { until } from "../tools/wait.ts";
import { FlawedStore, type Flaw } from "./flawed-store.ts";

// The members may be slow on a busy machine.
jest.setTimeout(120_000);

describe("the conformance check", () => {
  let store: FlawedStore | undefined;
  afterEach(() => store?.stop());

  async function failedSteps(flaw: Flaw): Promise<string[]> {
    useTestCredentials();
    store = new FlawedStore(flaw);
    const bucket = await open({ url: "s3://bucket/p", endpoint: await store.start() });
    const error: unknown = await probeBucket(
      bucket,
      bucketDeps,
      new AbortController().signal,
    ).catch((thrown: unknown) => thrown);
    await bucket.close();
    if (error instanceof BucketUnsafe) {
      return error.report.steps.filter(({ ok }) => !ok).map(({ name }) => name);
    }
    if (error instanceof Error) throw error;
    return [];
  }

  test("accepts a store without a flaw", async () => {
    expect(await failedSteps("none")).toEqual([]);
  });

  test("refuses a store that ignores If-None-Match", async () => {
    expect(await failedSteps("ignores the condition")).toEqual([
      "a create of an existing key is rejected",
      "exactly one of several concurrent creates succeeds",
    ]);
  });

  test("refuses a store that answers a range across the end with the whole object", async () => {
    await expect(failedSteps("ignores a range across the end")).rejects.toThrow(
      "the store ignores range requests",
    );
  });

  test("refuses a store where several concurrent creates win", async () => {
    expect(await failedSteps("several winners under concurrency")).toEqual([
      "exactly one of several concurrent creates succeeds",
    ]);
  });
});

/** Waits until barriers wait only for the tails, which they do after the first piece. */
async function untilTailsCount(primary: MemberProcess, url: string): Promise<void> {
  await primary.untilLogs("The successor is");
  await put(url, "first piece", "1");
}

/** The objects with which the members test the store. */
const FENCE_KEYS = new Set(["alpha", "beta"].map((member) => `p/${fenceKey(member)}`));

describe("a store that becomes unsafe", () => {
  const cluster = new TestCluster();
  let store: FlawedStore;

  beforeEach(() => {
    store = new FlawedStore("none");
  });
  afterEach(async () => {
    await store.stop();
  });

  function member(name: string, endpoint: string): MemberProcess {
    useTestCredentials();
    return cluster.member(name, { lease: "60s", store: { url: "s3://bucket/p", endpoint } });
  }

  test.each(["a new member", "the last primary"])(
    "makes %s exit before it writes to the log",
    async (who) => {
      const endpoint = await store.start();
      const first = member("alpha", endpoint);
      first.startKeyValueMaster();
      await put(await first.masterUrl(), "a", "1");
      await first.stop();
      const before = store.keys("p/log/");
      expect(before.length).toBeGreaterThan(1);
      store.flaw = "ignores the condition";
      const next = who === "a new member" ? member("beta", endpoint) : first;
      next.startKeyValueMaster();
      expect((await next.ended)?.code).toBe(4);
      expect(next.output).toContain("is not safe to use");

      expect(store.keys("p/log/")).toEqual(before);
    },
  );

  /** Starts a member, and returns it with the URL at which clients reach its master. */
  async function start(
    name: string,
    role: string,
    { endpoint, durability, waitFor }: Record<"endpoint" | "durability" | "waitFor", string>,
  ): Promise<[MemberProcess, string]> {
    useTestCredentials();
    const port = await freePort();
    const listen = durability === "OnReply" ? await freePort() : port;
    const more = [
      `durability: ${durability}`,
      `barrier: { waitFor: ${waitFor} }`,
      waitFor === "Standby" ? `peer: { address: "127.0.0.1:0", node: ${name} }` : "",
      listen === port
        ? ""
        : `proxy: [{ listen: "127.0.0.1:${listen}", master: "127.0.0.1:${port}" }]`,
    ].join("\n");
    const started = cluster.member(name, {
      lease: "4s",
      store: { url: "s3://bucket/p", endpoint },
      more,
    });
    // Without the sidecar's URL, the master doesn't call the barrier itself.
    const wrapper = listen === port ? [] : ["env", "METAMASTER_URL="];
    started.start(
      ...wrapper,
      process.execPath,
      KV_MASTER,
      "--db",
      started.database,
      "--port",
      `${port}`,
    );
    await started.untilRole(role);
    await started.untilLogs("passed its conformance check");
    return [started, `http://127.0.0.1:${listen}`];
  }

  test.each(
    variants(
      [["OnReply", "Standby"]],
      [
        ["OnReply", "Bucket"],
        ["Async", "Standby"],
        ["Async", "Bucket"],
      ],
    ),
  )(
    "under a primary with %s and waitFor %s stops all writes, until it is repaired",
    async (durability = "", waitFor = "") => {
      const settings = { endpoint: await store.start(), durability, waitFor };
      const [alpha, url] = await start("alpha", "Primary", settings);
      const [beta] = await start("beta", "Standby", settings);
      await alpha.masterUrl();
      if (waitFor === "Standby") await untilTailsCount(alpha, url);
      await put(url, "before", "1");

      store.flaw = "ignores the condition";
      await alpha.untilProblem("Shipping", "BucketUnsafe", /versioning/);
      expect(await tryPut(url, "during", "1")).not.toBe(200);
      const entries = store.keys("p/log/");
      await alpha.untilProblem("Log", "BucketUnsafe", /versioning/);
      // With tails, the primary leads by its successor's answers.
      if (waitFor === "Bucket") {
        await alpha.untilProblem("Master", "MasterPaused", /paused since/);
        await beta.untilProblem("Follow", "BucketUnsafe", /versioning/);
      }
      await until("both members have tested the store", () =>
        [...FENCE_KEYS].every((key) => store.overwritten.has(key)),
      );
      expect(store.keys("p/log/")).toEqual(entries);

      store.flaw = "none";
      // As after an outage, the old primary goes first, because the log may lack its writes.
      const primary = await cluster.leadingPrimary();
      expect(primary.name).toBe("alpha");
      expect(await listKeys(await primary.masterUrl())).toContain("before");
      // A primary with tails has led all along, and refuses barriers until it has seen the repair.
      await alpha.untilNoError();
      await put(await primary.masterUrl(), "after", "1");
      await beta.untilNoError();
      expect(store.overwritten).toEqual(FENCE_KEYS);
    },
  );

  test.each(variants(["Bucket"], ["Standby"]))(
    "gets no entry from a standby with waitFor %s, because the frozen primary would overwrite it",
    async (waitFor) => {
      const settings = { endpoint: await store.start(), durability: "Async", waitFor };
      const [alpha, url] = await start("alpha", "Primary", settings);
      const [beta] = await start("beta", "Standby", settings);
      await alpha.masterUrl();
      if (waitFor === "Standby") await untilTailsCount(alpha, url);
      await put(url, "before", "1");

      alpha.signal("SIGSTOP");
      store.flaw = "ignores the condition";
      await beta.untilProblem("Follow", "BucketUnsafe", /versioning/);
      expect(beta.output).not.toMatch(/Claimed epoch|Released epoch/);
      alpha.signal("SIGCONT");
      await alpha.untilProblem("Log", "BucketUnsafe", /versioning/);
      // With tails, the primary leads by its successor's answers.
      if (waitFor === "Bucket") await alpha.untilProblem("Master", "MasterPaused", /paused since/);
      await alpha.untilStatusShows(/no longer safe to use/);

      store.flaw = "none";
      expect(await listKeys(await (await cluster.leadingPrimary()).masterUrl())).toContain(
        "before",
      );
      // A successor repeats its test PUT request, with a key that only its own process uses.
      const others = [...store.overwritten].filter((key) => !/\/standbys\/\d+\/_\w{32}$/.test(key));
      expect(new Set(others)).toEqual(FENCE_KEYS);
      expect(await beta.cli("verify")).toMatchObject({
        code: 0,
        err: expect.not.stringContaining("probe/"),
      });
    },
  );

  test("behind a proxy's limit of 1 MB fails the probe, which explains the limit", async () => {
    store.bodyBytesMax = 1 << 20;
    const { code, err } = await member("alpha", await store.start()).cli("probe");
    expect(code).toBe(4);
    expect(err).toMatch(/413 Request Entity Too Large[^]*client_max_body_size/);
    expect(err).not.toMatch(/XML|credentials/);
    expect(store.keys("")).toEqual([]);
  });
});

describe("an imitation of Alibaba OSS", () => {
  const cluster = new TestCluster();
  const store = new FlawedStore("none", "Alibaba");
  afterEach(() => store.stop());

  test("carries a cluster through a failover and a restore, and fails the probe once it has versioning", async () => {
    useTestCredentials();
    const { port } = new URL(await store.start());
    const options = {
      store: { url: "s3://bucket/p", endpoint: `http://oss.aliyuncs.localhost:${port}` },
      environment: { NODE_OPTIONS: `--import=${join(import.meta.dirname, "loopback-names.js")}` },
    };
    const alpha = await cluster.start("alpha", "Primary", options);
    const beta = await cluster.start("beta", "Standby", options);
    await put(await alpha.masterUrl(), "before", "1");
    await alpha.end();
    expect(await listKeys(await beta.masterUrl())).toEqual(["before"]);

    // The new master has turned the WAL into a table, and a restore reads across its end.
    expect(await beta.cli("checkpoint")).toMatchObject({ code: 0 });
    const restored = join(cluster.root, "restored");
    expect(await beta.cli("restore", `--to=${restored}`)).toMatchObject({ code: 0 });
    expect(globSync("**/*.sst", { cwd: restored })).not.toEqual([]);

    store.flaw = "ignores the condition";
    const { code, err } = await beta.cli("probe");
    expect([code, err]).toEqual([4, expect.stringMatching(/not safe to use[^]*versioning/)]);
  });
});
