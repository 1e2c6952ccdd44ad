import { afterAll, beforeAll, expect } from "@jest/globals";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { eventually } from "../tools/wait.ts";
import { nodeReady, type Cluster, type ClusterNode } from "./cluster.ts";
import { addNode, busyboxRoot, writeImages } from "./image.ts";
import { LocalCluster } from "./local/local.ts";
import { scenariosOn } from "./scenario.ts";

// The faults that the test cluster can cause. Scenarios of different nodes run at the same time.
const IMAGE = "kube.local/smoke:1";
const WAIT = { timeoutMs: 120_000 };
const SETUP_MS_MAX = 50 * 60_000;
/** A busy machine delays the clock pod for less than this time, a frozen node for longer. */
const GAP_S = 10;

let cluster: Cluster;
const scenario = scenariosOn(() => cluster);

beforeAll(async () => {
  cluster = new LocalCluster();
  await cluster.build();
  await cluster.up(3);
  const folder = await mkdtemp(join(tmpdir(), "metamaster-smoke-"));
  try {
    const root = join(folder, "root");
    await busyboxRoot(root);
    await addNode(root);
    const config = { Env: ["PATH=/bin"], Cmd: ["sleep", "1000000"] };
    await writeImages([{ names: [IMAGE], layers: [root], config }], join(folder, "smoke.tar"));
    await cluster.load(join(folder, "smoke.tar"));
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}, SETUP_MS_MAX);

afterAll(async () => {
  await cluster?.down();
}, 120_000);

scenario.concurrent("pods of a disconnected node keep running", async () => {
  const node = cluster.node(1);
  await startClock("disconnected", node);
  await node.disconnect();
  await untilReady(node, "Unknown");
  await node.reconnect();
  await untilReady(node, "True");
  expect(await longestGap("disconnected")).toBeLessThan(GAP_S);

  const address = await fieldOf("disconnected", "{.status.podIP}");
  await node.disconnect("api-server");
  await untilReady(node, "Unknown");
  // The other nodes can still reach it.
  const response = await fetch(`http://${address}:8080/`, { signal: AbortSignal.timeout(5000) });
  expect((await response.text()).trim()).toBe("tick");
  await node.reconnect();
  await untilReady(node, "True");
});

scenario.concurrent("a frozen pod or node continues once it is thawed", async () => {
  const node = cluster.node(2);
  await startClock("clock", node);
  await startClock("frozen-pod", node);
  const pod = await cluster.freezePod("default", "frozen-pod");
  await eventually(
    "the pod is frozen long enough",
    async () => {
      const now = (await ticksOf("clock")).at(-1) ?? 0;
      const last = (await ticksOf("frozen-pod")).at(-1) ?? 0;
      return now - last > GAP_S;
    },
    WAIT,
  );
  await pod.thaw();
  expect(await longestGap("frozen-pod")).toBeGreaterThan(GAP_S);

  await startClock("frozen-node", node);
  await node.freeze();
  await untilReady(node, "Unknown");
  await node.thaw();
  await untilReady(node, "True");
  expect(await longestGap("frozen-node")).toBeGreaterThan(GAP_S);
  for (const name of ["frozen-pod", "frozen-node"]) expect(await restartsOf(name)).toBe(0);
});

scenario.concurrent("pods of a killed node restart with it", async () => {
  const node = cluster.node(3);
  await startClock("killed", node);
  await node.crash();
  await untilReady(node, "Unknown");
  await node.boot();
  await untilReady(node, "True");
  await eventually("the pod has restarted", async () => (await restartsOf("killed")) > 0, WAIT);
});

scenario("pods reach the test process until their node is disconnected from it", async () => {
  const node = cluster.node(2);
  await startClock("caller", node);
  const server = createServer((_request, response) => response.end("hello"));
  server.listen(0, cluster.hostAddress);
  await once(server, "listening");
  try {
    const { port } = server.address() as AddressInfo;
    const url = `http://${cluster.hostAddress}:${port}/`;
    expect(await fetchFrom("caller", url)).toBe("hello");
    await node.disconnect("host");
    await expect(fetchFrom("caller", url)).rejects.toThrow(/aborted due to timeout/);
    await node.reconnect();
    expect(await eventually("a response", () => fetchFrom("caller", url), WAIT)).toBe("hello");
    expect(await nodeReady(cluster, node)).toBe("True");
  } finally {
    server.close();
  }
});

scenario("pods keep running without the API server, which keeps its objects", async () => {
  const node = cluster.node(3);
  await startClock("without-api-server", node);
  await cluster.apiServer.crash();
  await expect(
    cluster.kubectl(["get", "--raw", "/readyz", "--request-timeout=5s"]),
  ).rejects.toThrow(/./);
  await cluster.apiServer.boot();
  await eventually("the API server", () => cluster.kubectl(["get", "--raw", "/readyz"]), WAIT);
  await untilReady(node, "True");
  expect(await longestGap("without-api-server")).toBeLessThan(GAP_S);
});

/**
 * Starts a pod that prints the uptime of the machine five times a second and has an HTTP server. It
 * is never evicted.
 */
async function startClock(name: string, node: ClusterNode): Promise<void> {
  const script =
    "mkdir /tmp/w; cd /tmp/w; echo tick > index.html; httpd -p 8080; while :; do cut -d' ' -f1 /proc/uptime; sleep 0.2; done";
  const pod = {
    apiVersion: "v1",
    kind: "Pod",
    metadata: { name },
    spec: {
      nodeName: node.name,
      terminationGracePeriodSeconds: 0,
      tolerations: [{ operator: "Exists" }],
      containers: [
        { name: "main", image: IMAGE, imagePullPolicy: "Never", command: ["sh", "-c", script] },
      ],
    },
  };
  // The default service account may not exist yet.
  await eventually(
    `the pod ${name}`,
    () => cluster.kubectl(["apply", "-f", "-"], JSON.stringify(pod)),
    { timeoutMs: 30_000 },
  );
  await cluster.kubectl(["wait", "--for=condition=Ready", `pod/${name}`, "--timeout=60s"]);
}

async function ticksOf(name: string): Promise<number[]> {
  return (await cluster.kubectl(["logs", name])).trim().split("\n").map(Number);
}

/** Waits for another tick. Returns the longest time between two ticks in seconds. */
async function longestGap(name: string): Promise<number> {
  const before = await ticksOf(name);
  const ticks = await eventually(
    `another tick of ${name}`,
    async () => {
      const now = await ticksOf(name);
      return now.length > before.length ? now : undefined;
    },
    WAIT,
  );
  return Math.max(...ticks.slice(1).map((tick, index) => tick - (ticks[index] ?? 0)));
}

async function untilReady(node: ClusterNode, status: "True" | "Unknown"): Promise<void> {
  await eventually(
    `${node.name} is Ready=${status}`,
    async () => (await nodeReady(cluster, node)) === status,
    WAIT,
  );
}

/** Sends a request from a pod. Debian's static busybox has no working wget. */
async function fetchFrom(pod: string, url: string): Promise<string> {
  const program = `fetch("${url}", { signal: AbortSignal.timeout(3000) }).then(async (response) => console.log(await response.text()))`;
  return (await cluster.kubectl(["exec", pod, "--", "node", "-e", program])).trim();
}

async function restartsOf(pod: string): Promise<number> {
  return Number(await fieldOf(pod, "{.status.containerStatuses[0].restartCount}"));
}

async function fieldOf(pod: string, path: string): Promise<string> {
  return await cluster.kubectl(["get", "pod", pod, "-o", `jsonpath=${path}`]);
}
