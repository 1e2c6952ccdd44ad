import { expect } from "@jest/globals";
import { setTimeout as sleep } from "node:timers/promises";
import { RESTARTED_ANNOTATION } from "../../api/src/labels.ts";
import { whileDisconnected, type Cluster } from "../cluster/cluster.ts";
import { isEvicted } from "../cluster/eviction.ts";
import { secretKey, type StoreServer } from "../servers/server.ts";
import { ALL_TESTS } from "../tools/all-tests.ts";
import { eventually } from "../tools/wait.ts";
import { interruptionsOf } from "./client-timeline.ts";
import { killProcesses } from "./kill-processes.ts";
import { recordMeasurement } from "./measurements.ts";
import { sidecarMegabytes } from "./member-measurements.ts";
import { applySecret, installOperator, LEASE_MS, MetaCluster } from "./meta-cluster.ts";
import { readRows } from "./read-rows.ts";
import { whileServing } from "./service-client.ts";
import { setUpTestBed } from "./test-bed.ts";

// One dependency of a running cluster fails: the bucket, the API server, or the primary itself.
const NODES = [1, 2, 3];
const BUCKET_OUTAGE_MS = ALL_TESTS ? 60_000 : 20_000;
const PUT_MS_MAX = 1500;
const IN_TAILS = "in-the-tails";
const UNSHIPPED = "unshipped-row";

let cluster: Cluster;
let store: StoreServer;
let meta: MetaCluster;

const scenario = setUpTestBed(NODES.length, async (testBed) => {
  ({ cluster, store } = testBed);
  await installOperator(cluster);
  meta = await MetaCluster.create(cluster, store, "meta");
  await meta.apply();
  await meta.untilStable(3);
});

scenario("writes continue after the sidecar of the primary is killed", async () => {
  await whileServing(meta, "sidecar killed", async (client) => {
    await killProcesses(cluster, await meta.untilPrimary(), "sidecar");
    await client.untilAcknowledged();
  });
  await meta.untilStable(3);
});

scenario("a frozen primary is replaced, and its unshipped rows are quarantined", async () => {
  const { name, address } = await meta.primaryAndNode();
  await limitBacklogAge("5s");
  await whileServing(meta, "primary frozen", async (client) => {
    // Without the bucket, rows go to the tails up to that limit. Later rows stay on one disk.
    await meta.untilSuccessor();
    await store.kill();
    await put(address, IN_TAILS);
    await eventually("the tails take no more rows", () =>
      put(address, "filler").then(
        () => false,
        () => true,
      ),
    );
    await expect(put(address, UNSHIPPED)).rejects.toThrow();
    const frozen = await cluster.freezePod("default", name);
    try {
      await store.restart();
      await meta.untilOtherPrimary(name);
      await client.untilAcknowledged();
      await sleep(2 * LEASE_MS);
    } finally {
      await frozen.thaw();
    }
    await client.untilAcknowledged();
    await expect(put(address, "after-the-freeze")).rejects.toThrow();
    await meta.untilStable(3);
    const rows = await readRows(meta);
    expect([rows.has(IN_TAILS), rows.has(UNSHIPPED)]).toEqual([true, false]);
  });
  expect(await isQuarantined(name, UNSHIPPED)).toBe(true);
  await limitBacklogAge(undefined);
});

scenario.slow("a primary that alone is without the API server hands over", async () => {
  const { name, node } = await meta.primaryAndNode();
  await whileServing(meta, "primary without API server", async (client) => {
    await whileDisconnected(node, ["api-server"], async () => {
      await meta.untilOtherPrimary(name);
      await client.untilAcknowledged();
    });
  });
  await meta.untilStable(3);
});

scenario(
  "without the bucket, writes continue, a condition says so, and a rollout waits",
  async () => {
    const holders = [await meta.untilStable(3), await meta.untilSuccessor()];
    const before = await meta.pods();
    await whileServing(meta, "bucket down", async (client) => {
      const sinceMs = Date.now();
      await store.kill();
      try {
        const backlog = /only on the disks of the primary and its successor .* Writes continue/;
        await meta.untilCondition("BucketReachable", "False BucketFailing", backlog);
        await cluster.kubectl(["annotate", "mmc", meta.name, `${RESTARTED_ANNOTATION}=now`]);
        await eventually("the rollout waits", async () =>
          (await meta.message("Progressing")).startsWith("Changes wait until the bucket"),
        );
        for (const name of holders) expect(await isEvicted(cluster, name)).toBe(false);
        await sleep(Math.max(0, sinceMs + BUCKET_OUTAGE_MS - Date.now()));
        await client.untilAcknowledged();

        expect(await meta.condition("Ready")).toBe("True AsExpected");
        expect(await meta.pods()).toEqual(before);
        const writes = (await client.writes()).filter(({ atMs }) => atMs >= sinceMs - 1000);
        const gaps = writes.map(({ atMs }, index) => atMs - (writes[index - 1]?.atMs ?? atMs));
        await recordMeasurement("bucket down", { longestGapMs: Math.max(...gaps) });
        expect(interruptionsOf(writes)).toEqual([]);
        expect(Math.max(...gaps)).toBeLessThan(1000);
      } finally {
        await store.restart();
      }
      await eventually("the rollout has begun", async () =>
        [...(await meta.pods())].some(([name, { uid }]) => uid !== before.get(name)?.uid),
      );
      // Going back spares the test the rest of the rollout.
      await cluster.kubectl(["annotate", "mmc", meta.name, `${RESTARTED_ANNOTATION}-`]);
      await meta.untilStable(3);
    });
  },
);

scenario.slow("a successor whose sidecar is killed resumes without the bucket", async () => {
  const primary = await meta.untilStable(3);
  const successor = await meta.untilSuccessor();
  const before = await meta.pods();
  const restarts = await meta.restarts(successor, "metamaster");
  await whileServing(meta, "successor killed without the bucket", async (client) => {
    await store.kill();
    try {
      await meta.untilCondition("BucketReachable", "False BucketFailing", /Writes continue/);
      await killProcesses(cluster, successor, "sidecar");
      // The kubelet would restart a sidecar that has failed its liveness probe for 30 s.
      await sleep(45_000);
      await client.untilAcknowledged();
      expect(await meta.restarts(successor, "metamaster")).toBe(restarts + 1);
      expect(await isEvicted(cluster, successor)).toBe(false);
    } finally {
      await store.restart();
    }
  });
  expect(await meta.untilStable(3)).toBe(primary);
  expect((await meta.pods()).get(successor)?.uid).toBe(before.get(successor)?.uid);
});

scenario("the primary stays while the API server is down for longer than the lease", async () => {
  const before = await lastChanges();
  await whileServing(meta, "API server down", async (client) => {
    await cluster.apiServer.crash();
    await sleep(2 * LEASE_MS);
    await cluster.apiServer.boot();
    await client.untilAcknowledged();
  });
  await meta.untilStable(3);
  expect(await lastChanges()).toEqual(before);
});

scenario.slow("wrong credentials are reported, and the last good ones stay in use", async () => {
  const before = await lastChanges();
  await whileServing(meta, "wrong credentials", async () => {
    await applySecret(cluster, "wrong");
    await untilWarned(true);
    expect(await meta.condition("BucketReachable")).toMatch(/^True/);
    await applySecret(cluster, secretKey);
    await untilWarned(false);
  });
  expect(await lastChanges()).toEqual(before);
});

scenario("the memory of the sidecars is recorded after all these outages", async () => {
  const pods = [...(await meta.pods()).keys()];
  const megabytes = await Promise.all(pods.map((pod) => sidecarMegabytes(meta, pod)));
  await recordMeasurement("sidecars", {
    megabytes: Object.fromEntries(pods.map((pod, index) => [pod, megabytes[index]])),
  });
  expect(megabytes.filter((each) => !(each > 0))).toEqual([]);
});

/**
 * When each member started, and when it entered its role. Asks the members, because the status of
 * pods and resource may be older than an outage of the API server.
 */
async function lastChanges(): Promise<readonly unknown[]> {
  const names = [...(await meta.pods()).keys()].toSorted();
  const members = await Promise.all(names.map((name) => meta.memberStatus(name)));
  return members.map(({ started, roleHistory }) => [started, roleHistory.at(-1)]);
}

/** Sets `barrier.maxBacklogAge`, or removes it, and waits until the members have reloaded it. */
async function limitBacklogAge(maxBacklogAge: string | undefined): Promise<void> {
  const patch = JSON.stringify({ spec: { barrier: { maxBacklogAge: maxBacklogAge ?? null } } });
  await cluster.kubectl(["patch", "mmc", meta.name, "--type=merge", `--patch=${patch}`]);
  await eventually("the members use the limit", async () => {
    const names = [...(await meta.pods()).keys()];
    const members = await Promise.all(names.map((name) => meta.memberStatus(name)));
    return members.every(({ settings }) => settings?.["barrier.maxBacklogAge"] === maxBacklogAge);
  });
}

async function untilWarned(isWarned: boolean): Promise<void> {
  await eventually(
    `Degraded ${isWarned ? "names" : "no longer names"} the credentials`,
    async () => (await meta.message("Degraded")).includes("credentials") === isWarned,
  );
}

async function put(address: string, key: string): Promise<void> {
  const response = await fetch(`${meta.clientUrl(address)}/kv/${key}`, {
    method: "PUT",
    body: key,
    signal: AbortSignal.timeout(PUT_MS_MAX),
  });
  if (response.status !== 200) throw new Error(`Not acknowledged: HTTP ${response.status}`);
}

/** Whether a quarantined file of the member contains this key. */
async function isQuarantined(pod: string, key: string): Promise<boolean> {
  const program = `
    const { readdirSync, readFileSync, statSync } = require("node:fs");
    const root = "/data/.metamaster/quarantine/";
    const files = readdirSync(root, { recursive: true }).filter((name) => statSync(root + name).isFile());
    console.log(files.some((name) => readFileSync(root + name).includes(${JSON.stringify(key)})));`;
  const exec = ["exec", pod, "-c", "metamaster", "--", "/bin/node", "-e", program];
  return (await cluster.kubectl(exec)).trim() === "true";
}
