import type { V1PodDisruptionBudget } from "@kubernetes/client-node";
import { beforeAll, describe, expect } from "@jest/globals";
import type { Cluster } from "../cluster/cluster.ts";
import { isEvicted } from "../cluster/eviction.ts";
import { KubectlPlugin } from "../cluster/kubectl-plugin.ts";
import { SCENARIO_MS_MAX } from "../cluster/scenario.ts";
import type { StoreServer } from "../servers/server.ts";
import { ALL_TESTS } from "../tools/all-tests.ts";
import { eventually } from "../tools/wait.ts";
import { backupSpec, outputOf, untilRun } from "./backups/backup-runs.ts";
import { drainScenarios } from "./drains.ts";
import { heldProcessScenarios } from "./held-processes.ts";
import { installOperator, MetaCluster } from "./meta-cluster.ts";
import { passwordScenarios } from "./passwords.ts";
import { missingRows } from "./read-rows.ts";
import { whileServing, writeRows, type ServiceClient } from "./service-client.ts";
import { setUpTestBed } from "./test-bed.ts";

// What an administrator does to a healthy cluster: scale, drain, delete and reinstall.
let cluster: Cluster;
let store: StoreServer;
let meta: MetaCluster;

const scenario = setUpTestBed(3, async (testBed) => {
  ({ cluster, store } = testBed);
  await installOperator(cluster);
});

// They share this Kubernetes cluster, because starting another one takes a minute.
describe("with probes on the master's container,", () =>
  heldProcessScenarios(scenario, () => ({ cluster, store })));

// These have only slow scenarios, and Jest refuses a hook in a block without tests.
if (ALL_TESTS) {
  describe("in a drain,", () => drainScenarios(scenario, () => ({ cluster, store })));

  describe("after a change of a Secret,", () =>
    passwordScenarios(scenario, () => ({ cluster, store })));
}

describe("with default settings,", () => {
  beforeAll(async () => {
    meta = await MetaCluster.create(cluster, store, "meta");
    await meta.apply();
    await meta.untilStable(3);
  }, SCENARIO_MS_MAX);

  scenario("no row is lost while the cluster scales from 3 to 2, 1, 0 and back to 3", async () => {
    const scaleIn = async (client: ServiceClient): Promise<void> => {
      for (const replicas of [2, 1]) {
        const before = await meta.pods();
        const oldPrimary = await meta.untilPrimary();
        await scale(replicas);
        const primary = await meta.untilStable(replicas);
        for (const [name, { uid }] of await meta.pods()) {
          // A switchover replaces the pod of the old primary.
          const wasReplaced = name === oldPrimary && name !== primary;
          if (!wasReplaced) expect([name, uid]).toEqual([name, before.get(name)?.uid]);
        }
        await client.untilAcknowledged();
      }
      await scale(0);
      await eventually("all pods are deleted", async () => (await meta.pods()).size === 0);
      await meta.untilStable(0);
      await scale(3);
      await meta.untilStable(3);
    };
    await whileServing(meta, "scaled to zero and back", scaleIn, { goalMs: 60_000 });
  });

  scenario(
    "the plugin makes, lists, tests and deletes a backup, and no member restarts",
    async () => {
      const before = await meta.pods();
      const isIsolated = 'read state </sys/class/net/eth0/operstate && [ "$state" = down ]';
      await meta.apply({ backup: await backupSpec(meta, store, isIsolated) });
      const plugin = await KubectlPlugin.open(cluster.kubeconfig);
      try {
        const run = async (...args: string[]): Promise<string> => await outputOf(plugin, ...args);
        await run("backup", "create", "meta", "--name", "first", "--verify");
        const [list] = await Promise.all([run("backup", "list", "meta"), run("drill", "meta")]);
        expect(list).toContain("first");
        await run("backup", "delete", "meta", "first");
      } finally {
        await plugin.close();
      }
      await untilRun(meta, "drill", "Succeeded");
      await meta.apply();
      expect(await meta.pods()).toEqual(before);
    },
  );

  scenario("after the node of the primary is drained, the other members must stay", async () => {
    const { name, node } = await meta.primaryAndNode();
    const others = [...(await meta.pods())].filter(([, each]) => each.node !== node.name);
    await whileServing(meta, "node drained", async () => {
      const options = ["--ignore-daemonsets", "--delete-emptydir-data", "--timeout=180s"];
      const pods = "--pod-selector=metamaster.io/cluster=meta";
      await cluster.kubectl(["drain", node.name, ...options, pods]);
      expect(await meta.untilPrimary()).not.toBe(name);
      // The evicted member waits for the node with its volume, so the other two must stay.
      await eventually("the budget allows no further eviction", async () => {
        const { status } = (await cluster.api.get("pdb", "meta-members")) as V1PodDisruptionBudget;
        return status?.disruptionsAllowed === 0;
      });
      await meta.untilCondition("Replicating", "False StandbyMissing", /can't be scheduled/);
      expect(await meta.condition("Degraded")).not.toContain("MemberFailing");
      for (const [other] of others) {
        expect([other, await isEvicted(cluster, other)]).toEqual([other, false]);
      }
    });
    await cluster.kubectl(["uncordon", node.name]);
    await meta.untilStable(3);
  });

  scenario.slow("all nodes with members and their local volumes can be replaced", async () => {
    await scale(2);
    const name = await meta.untilStable(2);
    await meta.discardQuarantines();
    const members = await meta.pods();
    const [standby = ""] = [...members.keys()].filter((each) => each !== name);
    // The standby's node comes first, or the primary would move there in between.
    const nodes = [standby, name].map((each) => members.get(each)?.node ?? "");
    // Autoscalers taint a node before they evict its pods, and don't always cordon it.
    await cluster.kubectl(["taint", "node", ...nodes, "pool=old:NoSchedule"]);
    await whileServing(meta, "nodes replaced", async () => {
      await eventually("the way out is shown", async () =>
        (await meta.message("Progressing")).includes(
          `annotate pod ${standby} metamaster.io/new-volume`,
        ),
      );
      expect(await meta.pods()).toEqual(members);
      await cluster.kubectl(["annotate", "pod", standby, "metamaster.io/new-volume=true"]);
      expect(await meta.untilOtherPrimary(name)).toBe(standby);
      await eventually("the old primary is evicted", async () => await isEvicted(cluster, name));
    });
    await cluster.kubectl(["taint", "node", ...nodes, "pool:NoSchedule-"]);
    await scale(3);
    await meta.untilStable(3);
  });

  scenario.slow(
    "a deleted cluster without volumes gets all rows back from the bucket",
    async () => {
      const rows = await writeRows(meta);
      await meta.delete();
      await meta.apply();
      await meta.untilStable(3);
      expect(await missingRows(meta, rows)).toEqual([]);
    },
  );

  scenario.slow("reinstalling the operator restarts no member", async () => {
    const before = await meta.pods();
    await whileServing(
      meta,
      "operator reinstalled",
      async (client) => {
        await cluster.helm(["uninstall", "metamaster", "-n", "metamaster-system", "--wait"]);
        await client.untilAcknowledged();
        await installOperator(cluster);
        await meta.untilStable(3);
      },
      { withoutOperator: true },
    );
    const after = await meta.pods();
    for (const [name, { uid }] of before) expect([name, after.get(name)?.uid]).toEqual([name, uid]);
  });
});

async function scale(replicas: number): Promise<void> {
  await cluster.kubectl(["scale", "mmc", "meta", `--replicas=${replicas}`]);
}
