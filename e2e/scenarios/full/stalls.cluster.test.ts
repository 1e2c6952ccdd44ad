import { expect } from "@jest/globals";
import { setTimeout as sleep } from "node:timers/promises";
import { whileDisconnected, type Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../tools/wait.ts";
import { signalProcesses } from "../kill-processes.ts";
import { installOperator, MetaCluster } from "../meta-cluster.ts";
import { whileServing } from "../service-client.ts";
import { setUpTestBed } from "../test-bed.ts";

// States that the members don't leave by themselves.
/** A primary that alone is without the bucket would be replaced by then. */
const OUTAGE_MS = 40_000;
let cluster: Cluster;
let meta: MetaCluster;

const scenario = setUpTestBed(2, async (testBed) => {
  ({ cluster } = testBed);
  await installOperator(cluster, undefined, ["replicas=1"]);
  const spec = { durability: "OnReply" };
  meta = await MetaCluster.create(cluster, testBed.store, "meta", {
    replicas: 2,
    unmodified: true,
    spec,
  });
  await meta.apply();
  await meta.untilStable(2);
});

scenario("a master that hangs is not Ready, also without a health check", async () => {
  const name = await meta.primary();
  await whileServing(meta, "master hangs until it is reported", async () => {
    await signalProcesses(cluster, name, "SIGSTOP", "master");
    expect(await meta.untilCondition("Ready", "False MasterNotReady")).toMatch(/doesn't accept/);
    await signalProcesses(cluster, name, "SIGCONT", "master");
    await meta.untilCondition("Ready", "True AsExpected", /follows? it/);
  });
});

scenario("the primary stays while no member reaches the bucket", async () => {
  const before = await meta.pods();
  const outage = (): Promise<void> =>
    whileDisconnected(cluster.node(1), ["host"], () =>
      whileDisconnected(cluster.node(2), ["host"], () => sleep(OUTAGE_MS)),
    );
  await whileServing(meta, "bucket away for 40 s", outage, { goalMs: OUTAGE_MS + 10_000 });
  await meta.untilStable(2);
  expect(await meta.pods()).toEqual(before);
});

scenario("a standby takes over if only the primary can't reach the bucket", async () => {
  const { name, node } = await meta.primaryAndNode();
  await whileServing(meta, "only the primary without the bucket", async (client) => {
    await whileDisconnected(node, ["host"], async () => {
      await meta.untilOtherPrimary(name);
      await client.untilAcknowledged();
    });
  });
  await meta.untilStable(2);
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
