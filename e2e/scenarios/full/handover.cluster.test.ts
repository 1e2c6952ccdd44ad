import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, afterEach, expect } from "@jest/globals";
import { nodeNamed, type Cluster } from "../../cluster/cluster.ts";
import { KubectlPlugin } from "../../cluster/kubectl-plugin.ts";
import { SCENARIO_MS_MAX } from "../../cluster/scenario.ts";
import type { StoreServer } from "../../servers/server.ts";
import { eventually } from "../../tools/wait.ts";
import { IMAGE, NEXT_MASTER_IMAGE } from "../images.ts";
import { recordMeasurement } from "../measurements.ts";
import { installOperator, MetaCluster, type MetaClusterOptions } from "../meta-cluster.ts";
import { whileServing, type ServiceClient, type ServingOptions } from "../service-client.ts";
import { setUpTestBed } from "../test-bed.ts";

// The rule: a planned handover refuses no client, and begins only when the next master can start.

const SWITCHOVERS = Number(process.env["SWITCHOVERS"] ?? 3);
let cluster: Cluster;
let store: StoreServer;
let plugin: KubectlPlugin;
let meta: MetaCluster;

const scenario = setUpTestBed(3, async (testBed) => {
  ({ cluster, store } = testBed);
  await installOperator(cluster, undefined, ["replicas=1"]);
  plugin = await KubectlPlugin.open(cluster.kubeconfig);
});
afterEach(async () => await meta?.delete(), SCENARIO_MS_MAX);
afterAll(async () => await plugin?.close());

async function start(options: MetaClusterOptions): Promise<void> {
  meta = await MetaCluster.create(cluster, store, "meta", options);
  await meta.apply();
  await meta.untilStable(options.replicas ?? 3);
}

/** Runs `body` beside a patient client, which connects for each row and must see no error. */
function withoutErrors(
  name: string,
  body: (client: ServiceClient) => Promise<void>,
  options: ServingOptions = {},
): Promise<void> {
  const checked = async (client: ServiceClient): Promise<void> => {
    const before = (await client.writes()).length;
    await body(client);
    await client.untilAcknowledged();
    const writes = (await client.writes()).slice(before);
    const longestMs = Math.max(
      ...writes.map(({ atMs }, at) => atMs - (writes[at - 1]?.atMs ?? atMs)),
    );
    await recordMeasurement(`handover: ${name}`, { writes: writes.length, longestMs });
    expect(writes.filter(({ isAcknowledged }) => !isAcknowledged)).toEqual([]);
  };
  return whileServing(meta, name, checked, { callMs: 30_000, checksOutage: true, ...options });
}

async function switchOver(): Promise<void> {
  expect(await plugin.run("switchover", meta.name)).toMatchObject({ code: 0 });
}

async function epoch(): Promise<number> {
  return ((await meta.get()) as { status: { epoch: number } }).status.epoch;
}

async function deletePrimary(): Promise<void> {
  const { name } = await meta.primaryAndNode();
  await cluster.kubectl(["delete", "pod", name, "--wait=false"]);
  await meta.untilOtherPrimary(name);
}

scenario(
  "switchovers, a rollout and the deletion of the primary's pod refuse no client",
  async () => {
    await start({});
    await withoutErrors("switchovers, a rollout and a deleted pod", async () => {
      for (let round = 0; round < SWITCHOVERS; round++) {
        await switchOver();
        await meta.untilStable(3);
      }

      const before = await meta.pods();
      meta.change({ masterImage: NEXT_MASTER_IMAGE });
      await meta.apply();
      await eventually("all pods are replaced", async () =>
        [...(await meta.pods())].every(([name, { uid }]) => uid !== before.get(name)?.uid),
      );
      await meta.untilStable(3);
      await deletePrimary();
      await meta.untilStable(3);
    });
  },
);

scenario("with HoldStart, a kube-proxy that is 10 s late costs no client a request", async () => {
  await start({ replicas: 2, spec: { gate: "HoldStart" } });
  const node = cluster.node(3);
  const switchOverLate = async (): Promise<void> => {
    await node.stopKubeProxy();
    const switched = switchOver();
    await sleep(12_000).finally(() => void node.startKubeProxy());
    await switched;
    await meta.untilStable(2);
  };
  await withoutErrors("HoldStart with a late kube-proxy", switchOverLate, {
    clientNode: node.name,
  });
});

scenario("a standby whose node lacks the image is no target, and says why", async () => {
  await start({ masterImage: NEXT_MASTER_IMAGE, spec: { gate: "HoldStart" } });
  const primary = await meta.primary();
  const [name, { node }] = [...(await meta.pods())].find(([each]) => each !== primary)!;
  await nodeNamed(cluster, node).removeImage(NEXT_MASTER_IMAGE);
  await cluster.kubectl(["delete", "pod", name]);
  await eventually("the status says why", async () =>
    /ErrImageNeverPull[^]*kv-master/.test((await plugin.run("status", meta.name)).out),
  );
  expect(await meta.memberStatus(name)).toMatchObject({ ineligibleReason: "ImageNotPulled" });

  await withoutErrors("a standby without the image", deletePrimary);
  expect(await meta.untilOtherPrimary(primary)).not.toBe(name);
});

/** A master that exits if its setting has a typo, beside an init container that reads it too. */
const configured = {
  master: {
    env: [
      { name: "METAMASTER_URL", value: "" },
      { name: "NODE_OPTIONS", valueFrom: { secretKeyRef: { name: "options", key: "node" } } },
    ],
  },
  pod: {
    initContainers: [
      {
        name: "prepare",
        image: IMAGE,
        imagePullPolicy: "Never",
        command: ["/bin/node", "--version"],
        securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } },
      },
    ],
  },
};

async function setOptions(node: string): Promise<void> {
  const secret = { apiVersion: "v1", kind: "Secret", metadata: { name: "options" } };
  await cluster.kubectl(["apply", "-f", "-"], JSON.stringify({ ...secret, stringData: { node } }));
}

scenario("after a change of a Secret, a switchover or a deleted pod takes one epoch", async () => {
  await setOptions("--title=first");
  await start(configured);
  for (const [name, handOver] of Object.entries({
    switchover: switchOver,
    deletion: deletePrimary,
  })) {
    const before = await epoch();
    await withoutErrors(`a changed Secret and a ${name}`, async () => {
      await setOptions(`--title=${name}`);
      await handOver();
      await meta.untilStable(3);
    });
    expect(await epoch()).toBe(before + 1);
  }
});

scenario("the correction of a fatal typo ends the back-off", async () => {
  await setOptions("--title=first");
  await start(configured);
  const correctLate = async (client: ServiceClient): Promise<void> => {
    await setOptions("--import=data:text/javascript,process.exit(3)");
    const switchover = plugin.run("switchover", meta.name);
    await meta.untilCondition("Ready", "False NoPrimary");
    await sleep(45_000);

    await setOptions("--title=corrected");
    const correctedMs = Date.now();
    const before = (await client.writes()).length;
    await client.untilAcknowledged();
    const first = (await client.writes()).slice(before).find((write) => write.isAcknowledged);
    await recordMeasurement("handover: a corrected typo", { ms: first!.atMs - correctedMs });
    await switchover;
    await meta.untilStable(3);
  };
  await whileServing(meta, "a fatal typo", correctLate, { goalMs: 90_000, checksOutage: true });
});
