import { afterAll, expect } from "@jest/globals";
import { once } from "node:events";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import type { Status } from "../../../crds/src/index.ts";
import { whileDisconnected, type Cluster } from "../../cluster/cluster.ts";
import { newBucket } from "../../servers/stores.ts";
import { eventually } from "../../tools/wait.ts";
import { installOperator, MetaCluster, OPERATOR_NAMESPACE, operatorNode } from "../meta-cluster.ts";
import { whileServing, type ServiceClient } from "../service-client.ts";
import { setUpTestBed } from "../test-bed.ts";

// The operator's own steps cause no outage: rollouts, switchovers and replaced primaries.

/** The operator would have acted by then. */
const WATCH_MS = 45_000;
/** A successor would have replaced a primary that alone lacks the bucket by then. */
const SUCCESSOR_WATCH_MS = 90_000;
const GOAL = { goalMs: 90_000 };
/** Replicated files say on which pod alone the master starts, and how long it works before. */
const masterModule = `
  import { existsSync, readFileSync } from "node:fs";
  import { hostname } from "node:os";
  const read = (name) => existsSync("/data/" + name) ? readFileSync("/data/" + name, "utf8").trim() : "";
  if (!["", hostname()].includes(read("only"))) process.exit(7);
  for (const endMs = Date.now() + Number(read("load-ms")); Date.now() < endMs; ) {
    for (const nextMs = Date.now() + 5000; Date.now() < nextMs; );
    console.error("Loading", process.cpuUsage());
  }`;
let cluster: Cluster;
let meta: MetaCluster;
let storeEndpoint: string;
/** The answer to each put; undefined: the store answers. */
let refusal: number | undefined;

const proxy = createServer((incoming, answer) => {
  const { method, headers, url = "" } = incoming;
  if (method === "PUT" && refusal !== undefined) {
    answer.statusCode = refusal;
    incoming.resume().on("end", () => answer.end());
    return;
  }
  const forwarded = request(`${storeEndpoint}${url}`, { method, headers }, (stored) =>
    stored.pipe(answer.writeHead(stored.statusCode ?? 500, stored.headers)),
  );
  incoming.pipe(forwarded).on("error", () => answer.destroy());
});
afterAll(() => proxy.close().closeAllConnections());

const scenario = setUpTestBed(2, async (testBed) => {
  ({ cluster } = testBed);
  storeEndpoint = testBed.store.endpoint;
  await once(proxy.listen(0, cluster.hostAddress), "listening");
  const endpoint = `http://${cluster.hostAddress}:${(proxy.address() as AddressInfo).port}`;
  await installOperator(cluster, undefined, ["replicas=1"]);
  meta = await MetaCluster.create(cluster, testBed.store, "meta", {
    replicas: 2,
    masterModule,
    // On a busy machine it would get less than the 5 % of a core that count as progress.
    master: { resources: { requests: { cpu: "500m" } } },
    bucket: { ...(await newBucket(testBed.store)), endpoint },
    spec: {
      health: { tcp: "127.0.0.1:8080", startupTimeout: "20s" },
      update: { minReady: "2s" },
    },
  });
  await meta.apply();
  await meta.untilStable(2);
});

const status = async (): Promise<Status> => (await meta.get())["status"] as Status;

async function writeFile(name: string, text: string): Promise<void> {
  const command = ["sh", "-c", `echo ${text} > /data/${name}`];
  await cluster.kubectl(["exec", await meta.primary(), "-c", "master", "--", ...command]);
}

async function switchOver(): Promise<void> {
  const primary = await meta.primary();
  const target = primary === "meta-0" ? "meta-1" : "meta-0";
  await meta.apply({ switchover: { target, requestedAt: new Date().toISOString() } });
  await meta.untilOtherPrimary(primary);
}

/** Checks that the primary stays while all puts fail, and is replaced if only its own do. */
async function expectReplacedOnlyIfAlone(what: string, watchMs: number): Promise<void> {
  const before = await meta.pods();
  const { name, node } = await meta.primaryAndNode();
  const refuse = async (client: ServiceClient): Promise<void> => {
    for (const code of [403, 503]) {
      await meta.untilCondition("AcknowledgedWritesDurable", "True AsExpected");
      refusal = code;
      await sleep(watchMs);
      const message = await meta.message("BucketReachable").finally(() => (refusal = undefined));
      expect(await meta.pods()).toEqual(before);
      expect(message).not.toContain("kubectl delete pod");
      await client.untilAcknowledged();
      expect(await meta.untilStable(2)).toBe(name);
    }
    await whileDisconnected(node, ["host"], async () => {
      await meta.untilOtherPrimary(name);
      await client.untilAcknowledged();
    });
  };
  await whileServing(meta, `${what}: puts of all refused twice, then of the primary`, refuse, GOAL);
}

scenario("the successor replaces the primary only if its own puts succeed", async () => {
  await meta.untilSuccessor();
  await expectReplacedOnlyIfAlone("with tails", SUCCESSOR_WATCH_MS);
  await meta.untilStable(2);
  expect((await status()).replacement).toBeUndefined();
});

scenario(
  "the operator replaces a primary without tails only if a standby's puts succeed",
  async () => {
    await meta.apply({ barrier: { waitFor: "Bucket" } });
    await meta.untilStable(2);
    await expectReplacedOnlyIfAlone("without tails", WATCH_MS);
    await meta.untilStable(2);
    expect((await status()).replacement).toMatchObject({ symptom: "NoBucket" });
    await meta.apply({ barrier: { waitFor: "Standby" } });
    await meta.untilStable(2);
  },
);

scenario("a primary that only the operator on its node reaches is replaced", async () => {
  await meta.untilStable(2);
  if ((await meta.primaryAndNode()).node.name !== (await operatorNode(cluster))) await switchOver();
  await meta.untilStable(2);
  await meta.untilSuccessor();
  const patch = ["--subresource=status", "--type=merge", '--patch={"status":{"replacement":null}}'];
  await eventually("the operator may replace the next primary", async () => {
    await cluster.kubectl(["patch", "mmc", meta.name, ...patch]);
    await sleep(2000);
    return (await status()).replacement === undefined;
  });
  const { name, node, address } = await meta.primaryAndNode();
  const cut = (client: ServiceClient): Promise<void> =>
    whileDisconnected(node, [`pods=${address}`], async () => {
      await meta.untilCondition("Ready", "Unknown NotObserved", /no standby on another node/);
      await meta.untilOtherPrimary(name);
      await client.untilAcknowledged();
    });
  // A standby reports after five detection times that it can't connect.
  const options = { ...GOAL, disagreementMsMax: 40_000 };
  await whileServing(meta, "only the primary's pod without other nodes", cut, options);
});

scenario("a restart keeps a canary whose start has grown to 40 s", async () => {
  const primary = await meta.untilStable(2);
  const { uid } = (await meta.pods()).get(primary) ?? {};
  await writeFile("load-ms", "40000");
  const restart = async (): Promise<void> => {
    await cluster.kubectl(["annotate", "mmc", meta.name, "metamaster.io/restarted-at=now"]);
    await eventually(
      "the canary has a verdict",
      async () =>
        (await status()).rollout?.state === "Failed" ||
        (await meta.pods()).get(primary)?.uid !== uid,
    );
    expect(await meta.untilStable(2)).not.toBe(primary);
  };
  await whileServing(meta, "restart with a start of 40 s", restart, GOAL);
  expect((await status()).rollout).toBeUndefined();
});

scenario("a drain makes one switchover to a standby whose master can't start", async () => {
  await meta.untilStable(2);
  const { name, node } = await meta.primaryAndNode();
  await writeFile("load-ms", "0");
  await writeFile("only", name);
  const drain = async (client: ServiceClient): Promise<void> => {
    await cluster.kubectl(["cordon", node.name]);
    await meta.untilCondition("Progressing", "True ChangeBlocked", /has failed.*is cordoned/);
    await client.untilAcknowledged();
    const { epoch } = await status();
    await cluster.kubectl(["delete", "pods", "--all", "-n", OPERATOR_NAMESPACE]);
    await sleep(WATCH_MS);
    expect(await status()).toMatchObject({ primary: name, epoch });
    await writeFile("only", "");
    await switchOver();
  };
  await whileServing(meta, "drain with a standby that can't start", drain, GOAL);
});
