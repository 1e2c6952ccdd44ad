import { renameSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, jest, test } from "@jest/globals";
import { type ServerName } from "../servers/catalog.ts";
import { describeStore } from "../servers/describe-store.ts";
import { FaultProxy } from "../servers/fault-proxy.ts";
import { StoreServer } from "../servers/server.ts";
import { newBucket } from "../servers/stores.ts";
import { listKeys, put, tryPut } from "./key-value.ts";
import { type MemberOptions } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";
import { ALL_TESTS, variants } from "../tools/all-tests.ts";
import { until } from "../tools/wait.ts";

jest.setTimeout(300_000);

const cluster = new TestCluster();

/** A put waits for its acknowledgement as long as the bucket is unavailable. */
const PUT_MS_MAX = 200_000;
/** More than a memtable of 64 MiB, so that the master deletes a WAL that was never shipped. */
const ROWS = 80;
const BIG = "0123456789".repeat(100_000);

interface TestBucket {
  readonly options: Partial<MemberOptions>;
  readonly takeDown: () => Promise<void>;
  readonly bringBack: () => Promise<void>;
  /** The error in `status` during the outage. */
  readonly errorShown: RegExp;
  readonly close: () => Promise<void>;
}

function folder(): TestBucket {
  const bucket = join(cluster.root, "bucket");
  return {
    options: { bucket },
    takeDown: async () => renameSync(bucket, `${bucket}.away`),
    bringBack: async () => renameSync(`${bucket}.away`, bucket),
    errorShown:
      /^error +[Ss]lot \d+ is not in the bucket yet: The bucket folder \S+ does not exist\. Check that its file system is mounted/m,
    close: async () => undefined,
  };
}

async function server(name: ServerName): Promise<TestBucket> {
  const running = await StoreServer.start(name);
  const proxy = await FaultProxy.start(running.port);
  const { url } = await newBucket(running);
  return {
    options: { store: { url, endpoint: proxy.endpoint } },
    takeDown: () => proxy.set({ kind: "reset" }),
    bringBack: () => proxy.set({ kind: "none" }),
    errorShown: new RegExp(
      `^error +[Ss]lot \\d+ is not in the bucket yet: .*${url.split("/")[2]}`,
      "m",
    ),
    close: async () => {
      await proxy.stop();
      await running.stop();
    },
  };
}

/** Waits for a primary of a later epoch than 1 and lists its rows. */
async function keysOfNextPrimary(): Promise<readonly string[]> {
  const primary = await cluster.laterPrimary();
  return await listKeys(await primary.masterUrl());
}

async function prepare(open: () => Promise<TestBucket>): Promise<TestBucket> {
  const bucket = await open();
  cluster.endsWithTest({ end: bucket.close });
  return bucket;
}

function testLongOutage(open: () => Promise<TestBucket>): void {
  test("after an outage that exceeds wal.maxRetained, a checkpoint makes every row durable", async () => {
    const bucket = await prepare(open);
    const more = "wal:\n  maxRetained: 16MiB\n";
    // The master must keep writing during the outage.
    const options = { ...bucket.options, more, lease: "5m" };
    const alpha = await cluster.start("alpha", "Primary", options);
    const url = await alpha.masterUrl();
    await put(url, "before", "1");
    await bucket.takeDown();
    const names = Array.from({ length: ROWS }, (_, row) => `row${String(row).padStart(3, "0")}`);
    let answered = 0;
    const puts = names.map(async (name) => {
      const status = await tryPut(url, name, BIG, PUT_MS_MAX);
      answered += 1;
      return status;
    });
    await alpha.untilStatusShows(bucket.errorShown);
    await alpha.untilLogs(/wal.maxRetained is reached, \d+ WALs were removed/);
    expect((await alpha.status())?.["role"]).toBe("Primary");
    expect(answered).toBe(0);
    await bucket.bringBack();
    // Barriers that timed out failed their puts, so the test repeats those.
    const statuses = await Promise.all(puts);
    for (const [row, name] of names.entries()) if (statuses[row] !== 200) await put(url, name, BIG);
    await alpha.untilLogs(/"reason":"Gap".*"msg":"A checkpoint is durable/);
    expect(alpha.output).not.toContain("The master failed");
    await alpha.untilNoError();
    const beta = await cluster.start("beta", "Standby", options);
    await alpha.stop();
    expect(await keysOfNextPrimary()).toEqual(["before", ...names]);
    expect(await beta.cli("verify", "--deep")).toMatchObject({ code: 0 });
  });
}

function testOutage(open: () => Promise<TestBucket>): void {
  test("with a successor, writes continue, and the status reports their backlog", async () => {
    const bucket = await prepare(open);
    const alpha = await cluster.start("alpha", "Primary", bucket.options);
    await cluster.start("beta", "Standby", bucket.options);
    await alpha.untilStatusShows(/^successor +beta, whose disk/m);
    const url = await alpha.masterUrl();
    await bucket.takeDown();
    await put(url, "during", "1");
    await alpha.untilStatusShows(/^BACKLOG +The bucket takes no writes, .* Writes continue/m);
    await put(url, "later", "1");
    expect(await alpha.cli("status")).toMatchObject({ code: 13 });
    await bucket.bringBack();
    await alpha.untilNoError();
    await alpha.stop();
    expect(await keysOfNextPrimary()).toEqual(["during", "later"]);
  });

  test("without a successor, the primary after an outage has every acknowledged row", async () => {
    const bucket = await prepare(open);
    const options = { ...bucket.options, hasPeer: false };
    const alpha = await cluster.start("alpha", "Primary", options);
    const beta = await cluster.start("beta", "Standby", options);
    const url = await alpha.masterUrl();
    await put(url, "before", "1");
    await bucket.takeDown();
    const during = tryPut(url, "during", "1", PUT_MS_MAX);
    await alpha.untilProblem("Master", "MasterPaused", /could not renew its lease in time/);
    await alpha.untilStatusShows(/The master has been paused since/);
    // The proxy resets its clients after a lease.
    expect(await during).toBe(0);
    await beta.untilStatusShows(/^error +\S/m);
    expect((await beta.status())?.["role"]).toBe("Standby");
    await bucket.bringBack();
    await alpha.untilLogs("The master continues");
    await until("the proxy listens again", async () => (await tryPut(url, "after", "1")) === 200);
    await alpha.stop();
    expect(await keysOfNextPrimary()).toEqual(expect.arrayContaining(["before", "after"]));
  });
}

describe("a bucket folder disappears", () => {
  if (ALL_TESTS) testLongOutage(async () => folder());
  testOutage(async () => folder());
});

for (const name of variants<ServerName>(["versitygw"], ["fake-gcs-server"])) {
  describeStore(name, `${name} is unreachable`, () => {
    if (ALL_TESTS) testLongOutage(() => server(name));
    testOutage(() => server(name));
  });
}
