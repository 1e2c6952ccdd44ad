import { copyFile, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "@jest/globals";
import { whileDisconnected, type Cluster } from "../../cluster/cluster.ts";
import { addLibraries, busyboxRoot, writeImages } from "../../cluster/image.ts";
import { buildHotStandby } from "../../rocksdb/build-program.ts";
import { rocksdbTools } from "../../rocksdb/rocksdb-tools.ts";
import { eventually } from "../../tools/wait.ts";
import { installOperator, MASTER_PORT, MetaCluster } from "../meta-cluster.ts";
import { whileServing } from "../service-client.ts";
import { setUpTestBed } from "../test-bed.ts";

// The master is examples/hot-standby. No pause should depend on the load.
const NODES = 3;
const LOAD_SECONDS = 60;
const HOT_IMAGE = "kube.local/hot-standby:e2e";
const ROLLOUT_MS_MAX = 10 * 60_000;
const CALL_MS = 5000;

let cluster: Cluster;
let meta: MetaCluster;

const scenario = setUpTestBed(NODES, async (testBed) => {
  ({ cluster } = testBed);
  await installOperator(cluster);
  await loadHotImage();
  meta = await MetaCluster.create(cluster, testBed.store, "meta", {
    masterImage: HOT_IMAGE,
    master: {
      args: [
        "/data",
        "/tmp/secondary",
        `0.0.0.0:${MASTER_PORT}`,
        `--restore-seconds=${LOAD_SECONDS}`,
      ],
    },
    spec: { gate: "RoleAware", exclude: ["state"], failover: { restartGrace: "0s" } },
  });
  await meta.apply();
  await untilAllLoaded();
});

async function loadHotImage(): Promise<void> {
  const found = rocksdbTools();
  if ("missing" in found) throw new Error(found.missing);
  const program = await buildHotStandby(found.tools);
  const folder = await mkdtemp(join(tmpdir(), "metamaster-images-"));
  try {
    const root = join(folder, "root");
    const archive = join(folder, "image.tar");
    await busyboxRoot(root);
    await copyFile(program, join(root, "bin/master"));
    await addLibraries(root, program);
    const config = { Entrypoint: ["/bin/master"], Env: ["PATH=/bin"] };
    await writeImages([{ names: [HOT_IMAGE], layers: [root], config }], archive);
    await cluster.load(archive);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

async function untilAllLoaded(): Promise<void> {
  await eventually(
    "all standbys have loaded",
    async () => (await meta.condition("Replicating")) === "True AsExpected",
    { timeoutMs: 5 * LOAD_SECONDS * 1000 },
  );
  await meta.untilStable(NODES);
}

/** The example can't list its rows. */
async function missingRows(_meta: MetaCluster, keys: Iterable<string>): Promise<string[]> {
  const { address } = await meta.primaryAndNode();
  const missing: string[] = [];
  for (const key of keys) {
    const signal = AbortSignal.timeout(CALL_MS);
    const response = await fetch(`http://${address}:${MASTER_PORT}/kv/${key}`, { signal });
    if ((await response.text()) !== key) missing.push(key);
  }
  return missing;
}

scenario("a hot standby takes over from a lost node without a restart of its master", async () => {
  const { name, node } = await meta.primaryAndNode();
  const before = await meta.pods();
  await whileServing(
    meta,
    "node lost, with a hot standby",
    async (client) => {
      await meta.untilSuccessor();
      await whileDisconnected(node, ["everything"], async () => {
        const next = await meta.untilOtherPrimary(name);
        await client.untilAcknowledged();
        expect((await meta.pods()).get(next)).toEqual(before.get(next));
      });
    },
    { goalMs: 6500, missingRows },
  );
  await untilAllLoaded();
});

scenario("a rollout waits for each load, says so, and reports no error", async () => {
  const before = await meta.pods();
  const progress = new Set<string>();
  const degraded = new Set<string>();
  const isReplaced = async (): Promise<boolean> => {
    progress.add(await meta.message("Progressing"));
    degraded.add(await meta.condition("Degraded"));
    const pods = await meta.pods();
    return [...before].every(([name, { uid }]) => (pods.get(name)?.uid ?? uid) !== uid);
  };
  await whileServing(
    meta,
    "rollout with hot standbys",
    async () => {
      await cluster.kubectl(["annotate", "mmc", "meta", "metamaster.io/restarted-at=now"]);
      await eventually("all pods are replaced", isReplaced, { timeoutMs: ROLLOUT_MS_MAX });
      await untilAllLoaded();
    },
    { goalMs: 3000, missingRows },
  );
  expect([...progress].join("\n")).toContain("until its master has loaded its state");
  expect([...degraded]).not.toContain("True MemberFailing");
});
