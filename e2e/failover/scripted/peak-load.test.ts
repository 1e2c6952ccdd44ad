import { execFile } from "node:child_process";
import { chmodSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { afterAll, beforeAll, expect, jest, test } from "@jest/globals";
import type { MemberOptions } from "../../cli/member-process.ts";
import { TestCluster } from "../../cli/test-cluster.ts";
import { FaultProxy } from "../../servers/fault-proxy.ts";
import { StoreServer } from "../../servers/server.ts";
import { newBucket } from "../../servers/stores.ts";
import { freePort } from "../../tools/free-port.ts";
import { slowTest } from "../../tools/slow-test.ts";
import { installKvrocks } from "../kvrocks.ts";
import { ScriptedMember, WITHOUT_PRIVILEGES } from "./scripted-member.ts";

// The rule: we don't blame the master for time that we took. watchers.test.ts has the whole table.

jest.setTimeout(180_000);

const cluster = new TestCluster();
let server: StoreServer;
let proxy: FaultProxy;
let kvrocks: string;

beforeAll(async () => {
  kvrocks = await installKvrocks();
  server = await StoreServer.start("versitygw");
  proxy = await FaultProxy.start(server.port);
  await proxy.set({ kind: "latePuts", delayMs: () => 30 });
}, 900_000);

afterAll(async () => {
  await proxy.stop();
  await server.stop();
});

async function distantStore(): Promise<MemberOptions["store"]> {
  return { ...(await newBucket(server)), endpoint: proxy.endpoint };
}

async function startKvrocks() {
  const port = `${await freePort()}`;
  const more = `durability: OnSync\nexclude: ["**/*.pid"]\nhealth: { tcp: "127.0.0.1:${port}" }`;
  const member = cluster.member("alpha", { store: await distantStore(), lease: "15s", more });
  // With one worker, each health check waits behind all pipelines.
  const options = ["--workers", "1", "--log-dir", "stdout", "--rocksdb.write_options.sync", "yes"];
  const command = [kvrocks, "--dir", member.data, "--port", port, ...options];
  member.startWith([], command, WITHOUT_PRIVILEGES);
  await member.untilRole("Primary");
  return { member, port };
}

test("Kvrocks keeps running while pipelines of synced writes delay its health check", async () => {
  const { member, port } = await startKvrocks();

  const load = ["-q", "-t", "set", "-c", "8", "-P", "16", "-n", "512"];
  await promisify(execFile)("redis-benchmark", ["-p", port, ...load]);

  expect(await member.status()).toMatchObject({ epoch: 1, masterRestarts: 0 });
});

slowTest("Kvrocks keeps running while the barrier of its sync fails again and again", async () => {
  const { member, port } = await startKvrocks();
  const write = () => promisify(execFile)("redis-cli", ["-p", port, "set", "key", "value"]);
  const file = `${member.data}/settings`;
  writeFileSync(file, "replicated");
  await write();

  chmodSync(file, 0);
  const waiting = write();
  await sleep(20_000);
  await member.untilStatusShows(/denied/);
  chmodSync(file, 0o644);

  expect((await waiting).stdout).toBe("OK\n");
  expect(await member.status()).toMatchObject({ epoch: 1, masterRestarts: 0 });
});

slowTest("a hung master is restarted although it still syncs a heartbeat", async () => {
  const options = { durability: "OnSync", store: await distantStore() } as const;
  const member = await ScriptedMember.create(cluster, "alpha", options);
  member.start(...member.command("open:meta heartbeat:0.1"));
  await member.untilServing();

  await expect(fetch(`${member.clientUrl}/hang`)).rejects.toThrow("fetch failed");

  await member.untilLogs(/failed 3 health checks in a row: .* is open but silent/);
});
