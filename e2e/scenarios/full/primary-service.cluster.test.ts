import { expect } from "@jest/globals";
import { loadavg } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { nodeReady, type Cluster } from "../../cluster/cluster.ts";
import { deadWebhook } from "../../cluster/dead-webhook.ts";
import { eventually } from "../../tools/wait.ts";
import { recordMeasurement } from "../measurements.ts";
import { installOperator, MASTER_PORT, MetaCluster, type PrimaryPod } from "../meta-cluster.ts";
import { untilEndpoints } from "../primary-endpoints.ts";
import { whileServing, type ServiceClient } from "../service-client.ts";
import { setUpTestBed } from "../test-bed.ts";

// The Service leads to the primary, and only there. No operator runs.
const TOKEN = "/var/run/secrets/kubernetes.io/serviceaccount/token";
const UNREADY = "/tmp/unready";
const GOAL_MS = 1000;
/**
 * Begins a connection every 50 ms, so that a lost one delays no other. Prints when the last failed
 * one began, or 0 if none has failed in 20 s.
 */
const PROBE = `
let [lastMs, good] = [0, 0];
const begin = () => {
  if (good > (lastMs > 0 ? 100 : 400)) { console.log(lastMs); process.exit(); }
  const atMs = Date.now();
  const socket = require("node:net").connect(${MASTER_PORT}, process.argv[1]);
  const end = (isOpen) => { [lastMs, good] = isOpen ? [lastMs, good + 1] : [Math.max(lastMs, atMs), 0]; socket.destroy(); };
  socket.setTimeout(900, () => end(false)).on("error", () => end(false)).on("connect", () => end(true));
};
setInterval(begin, 50);`;
const options = { withoutOperator: true };

let cluster: Cluster;
let meta: MetaCluster;
/** Its master's container starts only on the primary. */
let late: MetaCluster;

const scenario = setUpTestBed(2, async (testBed) => {
  cluster = testBed.cluster;
  await installOperator(cluster, undefined, ["replicas=1"]);
  const readinessProbe = {
    exec: { command: ["sh", "-c", `test ! -e ${UNREADY}`] },
    periodSeconds: 2,
    timeoutSeconds: 5,
    failureThreshold: 1,
  };
  meta = await MetaCluster.create(cluster, testBed.store, "meta", {
    replicas: 2,
    master: { readinessProbe, volumeMounts: [{ name: "tmp", mountPath: "/tmp" }] },
    pod: { volumes: [{ name: "tmp", emptyDir: {} }] },
  });
  late = await MetaCluster.create(cluster, testBed.store, "late", {
    replicas: 2,
    spec: { gate: "HoldStart" },
  });
  await meta.apply();
  await late.apply();
  await meta.untilStable(2);
  await late.untilStable(2);
  const operator = ["-n", "metamaster-system"];
  await cluster.kubectl(["scale", "deployment", ...operator, "--all", "--replicas=0"]);
  await cluster.kubectl(["wait", ...operator, "--for=delete", "pod", "--all", "--timeout=60s"]);
});

function inMaster(pod: string, script: string): Promise<string> {
  return cluster.kubectl(["exec", pod, "-c", "master", "--", "sh", "-c", script]);
}

/** Records the time from the new master's readiness until no new connection fails. */
async function measureSwitch(of: MetaCluster, name: string, fault: Fault): Promise<PrimaryPod> {
  const old = await of.primaryAndNode();
  const path = "jsonpath={.spec.clusterIP}";
  const address = await cluster.kubectl(["get", "service", `${of.name}-primary`, "-o", path]);
  const body = async (client: ServiceClient): Promise<void> => {
    const exec = ["exec", `${of.name}-client`, "--", "/bin/node", "-e", PROBE, address];
    const [lastFailed] = await Promise.all([
      cluster.kubectl(exec),
      client.untilAcknowledged().then(() => fault(old)),
    ]);
    const primary = await of.untilOtherPrimary(old.name);
    await untilEndpoints(of, [primary]);
    expect((await of.labelledPrimaries()).map((each) => each.name)).toEqual([primary]);
    const { roleHistory } = await of.memberStatus(primary);
    const readyMs = Date.parse(roleHistory.findLast(({ role }) => role === "Primary")?.since ?? "");
    const ms = Math.max(0, Number(lastFailed) - readyMs);
    await recordMeasurement(`Service: ${name}`, { goalMs: GOAL_MS, ms, load: loadavg()[0] });
  };
  await whileServing(of, name, (client) => withDeadWebhook(() => body(client)), options);
  return old;
}

type Fault = (primary: PrimaryPod) => Promise<unknown>;

const deletePod: Fault = ({ name }) => cluster.kubectl(["delete", "pod", name, "--wait=false"]);

async function withDeadWebhook(body: () => Promise<void>): Promise<void> {
  await cluster.kubectl(["apply", "-f", "-"], JSON.stringify(deadWebhook));
  try {
    const change = ["annotate", "--dry-run=server", "pod", "meta-0", "a=b"];
    await eventually("pods can't be changed", () =>
      cluster.kubectl(change).then(
        () => false,
        () => true,
      ),
    );
    await body();
  } finally {
    await cluster.kubectl(["delete", "-f", "-"], JSON.stringify(deadWebhook));
  }
}

scenario("the master has no token, but can read the sidecar's as the same user", async () => {
  expect(await inMaster("meta-0", `test -e ${TOKEN} || echo none`)).toBe("none\n");
  // SECURITY.md says so.
  const through = `for f in /proc/[0-9]*/root${TOKEN}; do test -r $f && echo readable; done; true`;
  expect(await inMaster("meta-0", through)).toContain("readable");
  const asMember = ["--as", "system:serviceaccount:default:meta"];
  await expect(cluster.kubectl(["get", "pods", ...asMember])).rejects.toThrow("Forbidden");
  const image = ["set", "image", "pod/meta-0", "master=x", ...asMember];
  await expect(cluster.kubectl(image)).rejects.toThrow(/forbidden/i);
});

scenario("the master's readiness probe decides, and a deleted slice or label returns", async () => {
  const { name } = await meta.primaryAndNode();
  // Finds the pod as `kubectl port-forward` does.
  const through = ["exec", "service/meta-primary", "--", "sh", "-c", "echo $HOSTNAME"];
  expect(await cluster.kubectl(through)).toBe(`${name}\n`);
  await inMaster(name, `echo > ${UNREADY}`);
  await untilEndpoints(meta, []);
  await inMaster(name, `rm ${UNREADY}`);
  await untilEndpoints(meta, [name]);
  await cluster.kubectl(["delete", "endpointslices", "-l", "metamaster.io/cluster=meta"]);
  await untilEndpoints(meta, [name]);
  const other = name === "meta-0" ? "meta-1" : "meta-0";
  await cluster.kubectl(["label", "pod", name, "metamaster.io/serving-", "metamaster.io/cluster-"]);
  await cluster.kubectl(["label", "pod", other, "metamaster.io/serving=true"]);
  await eventually("the labels are corrected", async () => {
    const selector = "metamaster.io/cluster=meta,metamaster.io/serving";
    const serving = ["get", "pods", "-l", selector, "-o", "name"];
    return (await cluster.kubectl(serving)) === `pod/${name}\n`;
  });
  await untilEndpoints(meta, [name]);
});

scenario("a primary whose node is not Ready stays in the Service", async () => {
  const { name, node } = await meta.primaryAndNode();
  const body = async (client: ServiceClient): Promise<void> => {
    await node.stopKubelet();
    try {
      await eventually(`${node.name} is not Ready`, async () => {
        return (await nodeReady(cluster, node)) !== "True";
      });
      await cluster.kubectl(["wait", "--for=condition=Ready=false", "pod", name]);
      await sleep(2000);
      await client.untilAcknowledged();
      await untilEndpoints(meta, [name]);
    } finally {
      await node.startKubelet();
    }
  };
  await whileServing(meta, "node not Ready", body, { ...options, goalMs: 0 });
});

scenario("with HoldStart, the Service follows while a webhook for pods is down", async () => {
  await measureSwitch(late, "HoldStart, pod deleted, webhook down", deletePod);
});

scenario("a deleted primary is replaced while a webhook for pods is down", async () => {
  const { name } = await measureSwitch(meta, "pod deleted, webhook down", deletePod);
  await eventually(`${name} is a standby`, async () => {
    return (await meta.memberStatus(name)).roleHistory.at(-1)?.role === "Standby";
  });
});

scenario("a crashed node leaves the Service while a webhook for pods is down", async () => {
  await measureSwitch(meta, "node crashed, webhook down", ({ node }) => node.crash());
});
