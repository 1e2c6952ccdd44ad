import { afterAll, expect } from "@jest/globals";
import { setTimeout as sleep } from "node:timers/promises";
import { whileDisconnected, type Cluster } from "../../cluster/cluster.ts";
import { KubectlPlugin } from "../../cluster/kubectl-plugin.ts";
import { eventually } from "../../tools/wait.ts";
import { signalProcesses } from "../kill-processes.ts";
import { installOperator, MetaCluster, OPERATOR_NAMESPACE, operatorNode } from "../meta-cluster.ts";
import { whileServing, type ServiceClient } from "../service-client.ts";
import { setUpTestBed } from "../test-bed.ts";

// States that the members don't leave by themselves. Node 3 has the operator and the client.
/** A primary that alone is without the bucket would be replaced by then. */
const OUTAGE_MS = 90_000;
/** The same for the pod network, whose failure a standby reports later. */
const CUT_MS = 60_000;
const GOAL = { goalMs: 90_000 };
const HOSTNAME = "kubernetes.io/hostname";
let cluster: Cluster;
let meta: MetaCluster;
let plugin: KubectlPlugin;

const scenario = setUpTestBed(3, async (testBed) => {
  ({ cluster } = testBed);
  const third = cluster.node(3).name;
  const selector = `nodeSelector.${HOSTNAME.replace(".", "\\.")}=${third}`;
  await installOperator(cluster, undefined, ["replicas=1", selector]);
  const matchExpressions = [{ key: HOSTNAME, operator: "NotIn", values: [third] }];
  const required = { nodeSelectorTerms: [{ matchExpressions }] };
  meta = await MetaCluster.create(cluster, testBed.store, "meta", {
    replicas: 2,
    pod: {
      affinity: { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: required } },
    },
  });
  await meta.apply();
  plugin = await KubectlPlugin.open(cluster.kubeconfig);
  await meta.untilStable(2);
});
afterAll(async () => await plugin?.close());

/** Checks why the operator has replaced a primary, and lets it replace the next one at once. */
async function forgetReplacement(symptom: string): Promise<void> {
  await meta.untilStable(2);
  expect(await meta.get()).toMatchObject({ status: { replacement: { symptom } } });
  const patch = ["--subresource=status", "--type=merge", '--patch={"status":{"replacement":null}}'];
  await eventually("the status has no replacement", async () => {
    await cluster.kubectl(["patch", "mmc", meta.name, ...patch]);
    await sleep(2000);
    return !JSON.stringify((await meta.get())["status"]).includes('"replacement"');
  });
}

scenario("a master that pauses is not Ready, and stays", async () => {
  const name = await meta.primary();
  await whileServing(meta, "master hangs until it is reported", async () => {
    await signalProcesses(cluster, name, "SIGSTOP", "master");
    expect(await meta.untilCondition("Ready", "False MasterNotReady")).toMatch(/doesn't accept/);
    await signalProcesses(cluster, name, "SIGCONT", "master");
    await meta.untilCondition("Ready", "True AsExpected", /follows? it/);
  });
  expect(await meta.untilStable(2)).toBe(name);
});

scenario("the primary stays while no member reaches the bucket", async () => {
  await meta.untilSuccessor();
  const before = await meta.pods();
  await whileServing(meta, "bucket away for 90 s", () =>
    whileDisconnected(cluster.node(1), ["host"], () =>
      whileDisconnected(cluster.node(2), ["host"], () => sleep(OUTAGE_MS)),
    ),
  );
  await meta.untilStable(2);
  expect(await meta.pods()).toEqual(before);
});

scenario("the successor takes over if only the primary can't reach the bucket", async () => {
  await meta.untilSuccessor();
  const { name, node } = await meta.primaryAndNode();
  await whileServing(meta, "only the primary without the bucket", async (client) => {
    await whileDisconnected(node, ["host"], async () => {
      await meta.untilOtherPrimary(name);
      await client.untilAcknowledged();
    });
  });
  await meta.untilStable(2);
  expect(await meta.get()).not.toHaveProperty("status.replacement");
});

scenario(
  "a frozen master is restarted in place, by the default health check of OnReply",
  async () => {
    const name = await meta.primary();
    const freeze = async (client: ServiceClient): Promise<void> => {
      // Only after its first minute is a master known to have served.
      await sleep(CUT_MS);
      await signalProcesses(cluster, name, "SIGSTOP", "master");
      await client.untilAcknowledged();
    };
    await whileServing(meta, "master frozen", freeze, GOAL);
    expect(await meta.untilStable(2)).toBe(name);
    expect(await meta.get()).not.toHaveProperty("status.replacement");
  },
);

scenario("the primary stays if the standby or the operator has no pod network", async () => {
  const { name, node } = await meta.primaryAndNode();
  const standby = cluster.node(node.name === cluster.node(1).name ? 2 : 1);
  for (const each of [standby, cluster.node(3)]) {
    await whileDisconnected(each, ["pods"], () => sleep(CUT_MS));
    expect(await meta.untilStable(2)).toBe(name);
  }
  expect(await meta.get()).not.toHaveProperty("status.replacement");
});

scenario("the operator replaces one primary without a pod network, a person the next", async () => {
  const first = await meta.primaryAndNode();
  const untilReplaced = async (client: ServiceClient): Promise<void> => {
    await meta.untilOtherPrimary(first.name);
    await client.untilAcknowledged();
  };
  await whileServing(
    meta,
    "only the primary without the pod network",
    (client) => whileDisconnected(first.node, ["pods"], () => untilReplaced(client)),
    { goalMs: 20_000, checksOutage: true },
  );
  await meta.untilStable(2);
  const second = await meta.primaryAndNode();
  await whileDisconnected(second.node, ["pods"], async () => {
    const advice = /pod network.*ten minutes.*run: kubectl metamaster (switchover .*)$/;
    const message = await meta.untilCondition("Ready", "Unknown NotObserved", advice);
    await sleep(CUT_MS);
    expect((await meta.primaryAndNode()).name).toBe(second.name);
    const command = advice.exec(message)?.[1]?.split(" ") ?? [];
    expect(await plugin.run(...command)).toMatchObject({ code: 0 });
  });
  expect(await meta.primary()).toBe(first.name);
  await forgetReplacement("Unreachable");
});

scenario("all members get new tokens after their ServiceAccount was deleted", async () => {
  const before = await meta.pods();
  await whileServing(meta, "ServiceAccount deleted", async () => {
    await cluster.kubectl(["delete", "serviceaccount", "meta"]);
    await eventually("all pods are replaced", async () =>
      [...(await meta.pods())].every(([name, { uid }]) => uid !== before.get(name)?.uid),
    );
    await meta.untilStable(2);
  });
});

scenario(
  "the operator's replica on a third node takes over, and replaces the primary",
  async () => {
    const { name, node } = await meta.primaryAndNode();
    const nodes = [node.name, cluster.node(3).name];
    const term =
      "affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0]";
    const values = [`key=${HOSTNAME}`, "operator=In", `values={${nodes.join()}}`];
    await installOperator(cluster, undefined, [
      "replicas=2",
      ...values.map((each) => `${term}.${each}`),
    ]);
    const inNamespace = (...args: string[]): Promise<string> =>
      cluster.kubectl(["-n", OPERATOR_NAMESPACE, ...args]);
    const isPlaced = async (): Promise<boolean> => {
      const leader = await operatorNode(cluster).catch(() => undefined);
      const all = await inNamespace("get", "pods", "-o=jsonpath={.items[*].spec.nodeName}");
      if (leader === undefined || all.split(" ").length !== 2) return false;
      if (leader === node.name && nodes.every((each) => all.includes(each))) return true;
      await inNamespace("delete", "pods", `--field-selector=spec.nodeName=${leader}`);
      await inNamespace("wait", "--for=condition=Ready", "pods", "--all", "--timeout=60s");
      return false;
    };
    await eventually("the operator's leader is on the primary's node", isPlaced);
    await meta.untilStable(2);
    // The leader must have reached the standby once.
    await sleep(10_000);
    const disconnect = (client: ServiceClient): Promise<void> =>
      whileDisconnected(node, ["pods"], async () => {
        await meta.untilOtherPrimary(name);
        await client.untilAcknowledged();
      });
    await whileServing(meta, "two members, operator without the pod network", disconnect, GOAL);
    await forgetReplacement("Unreachable");
  },
);
