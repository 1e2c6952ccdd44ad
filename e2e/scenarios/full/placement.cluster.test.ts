import type { V1PodDisruptionBudget } from "@kubernetes/client-node";
import { expect } from "@jest/globals";
import type { Cluster } from "../../cluster/cluster.ts";
import { deadWebhook } from "../../cluster/dead-webhook.ts";
import { isEvicted } from "../../cluster/eviction.ts";
import type { StoreServer } from "../../servers/server.ts";
import { eventually } from "../../tools/wait.ts";
import { installOperator, MetaCluster } from "../meta-cluster.ts";
import { whileServing } from "../service-client.ts";
import { setUpTestBed } from "../test-bed.ts";

// Where members and primaries run, and when a pod may go. Volumes are local.
const DRAIN = ["--ignore-daemonsets", "--delete-emptydir-data", "--timeout=180s"];
const MEMBERS = "--pod-selector=metamaster.io/cluster=meta";
let cluster: Cluster;
let store: StoreServer;
let meta: MetaCluster;

const scenario = setUpTestBed(3, async (testBed) => {
  ({ cluster, store } = testBed);
  await installOperator(cluster, undefined, ["replicas=1"]);
  const pod = { affinity: { nodeAffinity: {} } };
  meta = await MetaCluster.create(cluster, store, "meta", { pod });
  await meta.apply();
  await meta.untilStable(3);
});

async function standbysOf(of: MetaCluster): Promise<{ name: string; node: string }[]> {
  const primary = await of.primary();
  const pods = [...(await of.pods())].map(([name, { node }]) => ({ name, node }));
  return pods.filter(({ name }) => name !== primary);
}

async function uncordonAll(): Promise<void> {
  await cluster.kubectl(["uncordon", "-l", "kubernetes.io/hostname"]);
}

scenario("rebalancing moves the first primary to the preferred zone", async () => {
  await meta.untilCondition("Spread", "True AsExpected");
  const { name = "", node = "" } = (await standbysOf(meta)).at(-1) ?? {};
  await meta.apply({ primaryPlacement: { preferredZone: "east", rebalance: true } });
  await meta.untilCondition("Spread", "False PoorPlacement", /preferred zone east/);
  await whileServing(meta, "rebalanced", async () => {
    await cluster.kubectl(["label", "node", node, "topology.kubernetes.io/zone=east"]);
    await eventually(`${name} is primary`, async () => (await meta.primary()) === name);
  });
  expect(await meta.get()).toMatchObject({ status: { lastRebalance: { target: name } } });
  await meta.apply();
  await meta.untilStable(3);
});

scenario("a healthy cluster meets its budget, and only one member can be evicted", async () => {
  await eventually("the budget is met", async () => {
    const budgets = (await cluster.api.list("pdb")) as readonly V1PodDisruptionBudget[];
    const counts = budgets.map(({ status }) => [status?.currentHealthy, status?.desiredHealthy]);
    return counts.join(" ") === "3,2";
  });
  const standbys = await standbysOf(meta);
  await cluster.kubectl(["cordon", ...standbys.map(({ node }) => node)]);
  const evicted = await Promise.all(standbys.map(({ name }) => isEvicted(cluster, name)));
  expect(evicted.filter(Boolean)).toHaveLength(1);
  expect(await isEvicted(cluster, await meta.untilPrimary())).toBe(false);
  expect(await meta.untilCondition("Progressing", "True DrainBlocked")).toMatch(/eviction waits/);
  await uncordonAll();
  await meta.untilStable(3);
});

scenario(
  "no pod is deleted while its successor can't start, and a full quota is no obstacle",
  async () => {
    const before = await meta.pods();
    const untilBlocked = async (cause: RegExp): Promise<void> => {
      await eventually(`the status has ${String(cause)}`, async () =>
        cause.test(await meta.message("Progressing")),
      );
      expect(await meta.pods()).toEqual(before);
    };
    await whileServing(meta, "replacement blocked", async () => {
      await cluster.kubectl(["cordon", ...(await standbysOf(meta)).map(({ node }) => node)]);
      await cluster.kubectl(["annotate", "mmc", "meta", "metamaster.io/restarted-at=now"]);
      await untilBlocked(/can use its volume .* is cordoned/);
      await cluster.kubectl(["apply", "-f", "-"], JSON.stringify(deadWebhook));
      await untilBlocked(/failed calling webhook/);
      // Three members and the client.
      await cluster.kubectl(["create", "quota", "pods", "--hard=pods=3"]);
      await cluster.kubectl(["delete", "validatingwebhookconfiguration", "dead"]);
      await untilBlocked(/exceeded quota/);
      await uncordonAll();
      await cluster.kubectl(["patch", "quota", "pods", "-p", '{"spec":{"hard":{"pods":"4"}}}']);
      await eventually("a pod is replaced", async () =>
        [...(await meta.pods())].some(([name, { uid }]) => uid !== before.get(name)?.uid),
      );
      await cluster.kubectl(["delete", "quota", "pods"]);
      await meta.untilStable(3);
    });
  },
);

scenario("two primaries that leave a node at once go to different nodes", async () => {
  const other = await MetaCluster.create(cluster, store, "other");
  await other.apply();
  await other.untilStable(3);
  const { node } = await meta.primaryAndNode();
  const [target] = [...(await other.pods())].find(([, each]) => each.node === node.name) ?? [];
  await other.apply({ switchover: { target } });
  await eventually("both are on one node", async () => (await other.untilStable(3)) === target);
  await cluster.kubectl(["cordon", node.name]);
  const nodes = await eventually("both have left", async () => {
    const found = await Promise.all(
      [meta, other].map(async (each) => (await each.primaryAndNode()).node.name),
    );
    return !found.includes(node.name) && found;
  });
  expect(new Set(nodes).size).toBe(2);
  await uncordonAll();
  await other.delete();
});

scenario("a node with two members and their local volumes can be drained", async () => {
  await meta.untilStable(3);
  await meta.discardQuarantines();
  const [moved, third] = await standbysOf(meta);
  if (moved === undefined || third === undefined) throw new Error("A standby is missing");
  const { node } = await meta.primaryAndNode();
  await cluster.kubectl(["cordon", moved.node, third.node]);
  await cluster.kubectl(["annotate", "pod", moved.name, "metamaster.io/new-volume=true"]);
  expect(await meta.untilCondition("Spread", "False PoorPlacement", /share the node/)).toContain(
    node.name,
  );
  await uncordonAll();
  await meta.untilStable(3);
  await whileServing(
    meta,
    "node with two members drained",
    async () => void (await cluster.kubectl(["drain", node.name, ...DRAIN, MEMBERS])),
    { clientNode: third.node },
  );
  await uncordonAll();
  await meta.untilStable(3);
});
