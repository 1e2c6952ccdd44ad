import { expect } from "@jest/globals";
import { nodeReady, whileDisconnected, type Cluster } from "../cluster/cluster.ts";
import { accessKey, secretKey, type StoreServer } from "../servers/server.ts";
import { eventually } from "../tools/wait.ts";
import { CAPABILITY_IMAGE, loadCapabilityImage } from "./capability-image.ts";
import { MASTER_IMAGE } from "./images.ts";
import { killProcesses } from "./kill-processes.ts";
import {
  installOperator,
  LEASE_MS,
  MASTER_PORT,
  MetaCluster,
  operatorNode,
} from "./meta-cluster.ts";
import { untilEndpoints } from "./primary-endpoints.ts";
import { missingRows, readRows } from "./read-rows.ts";
import { whileServing, writeRows, type ServiceClient } from "./service-client.ts";
import { SingleMasterCheck } from "./single-master-check.ts";
import { FILLER_NAME, SmallVolumes } from "./small-volumes.ts";
import { SYNCS_WAL } from "./syncs-wal.ts";
import { setUpTestBed } from "./test-bed.ts";

// Several faults at the same time, repeated crashes, and clusters with unusual settings.
const NODES = [1, 2, 3];
const VOLUME_MIB = 32;
/** After three restarts the kubelet waits for 20 s, which is longer than the lease. */
const CRASHES = 3;

let cluster: Cluster;
let store: StoreServer;
let meta: MetaCluster;

const scenario = setUpTestBed(NODES.length, async (testBed) => {
  ({ cluster, store } = testBed);
  await installOperator(cluster);
  meta = await MetaCluster.create(cluster, store, "meta", { replicas: 1 });
  await meta.apply();
  await meta.untilStable(1);
});

scenario("scaling from one to three members does not restart the primary", async () => {
  const before = await meta.pods();
  await whileServing(meta, "one to three", async () => {
    await cluster.kubectl(["scale", "mmc/meta", "--replicas=3"]);
    await meta.untilStable(3);
  });
  meta.change({ replicas: 3 });
  expect((await meta.pods()).get("meta-0")).toEqual(before.get("meta-0"));
});

scenario(
  "a primary without the bucket and the API server is replaced by its successor",
  async () => {
    await switchOverToOperator();
    const { name, address, node } = await meta.primaryAndNode();
    await whileServing(meta, "without bucket and API server", async (client) => {
      await whileDisconnected(node, ["api-server", "host"], async () => {
        await meta.untilOtherPrimary(name);
        await client.untilAcknowledged();
        const request = fetch(`http://${address}:${MASTER_PORT}/kv/late`, {
          method: "PUT",
          body: "late",
          signal: AbortSignal.timeout(2 * LEASE_MS),
        });
        await expect(request.then(({ status }) => status)).rejects.toThrow();
      });
    });
    await meta.untilStable(3);
  },
);

scenario.slow("a primary is replaced although the operator loses the pod network too", async () => {
  await switchOverToOperator();
  const { name, node } = await meta.primaryAndNode();
  const disconnect = (client: ServiceClient): Promise<void> =>
    whileDisconnected(node, ["pods"], async () => {
      await meta.untilOtherPrimary(name);
      await client.untilAcknowledged();
    });
  await whileServing(meta, "operator without the pod network", disconnect, { goalMs: 90_000 });
  await meta.untilStable(3);
});

scenario.slow("a frozen kubelet causes no failover before its node is NotReady", async () => {
  const { name, node } = await meta.primaryAndNode();
  const primaries: string[] = [];
  await whileServing(meta, "kubelet frozen", async (client) => {
    await node.stopKubelet();
    try {
      await eventually(`${node.name} is not ready`, async () => {
        // The primary is read first: if the node is still ready afterwards, it was ready then too.
        primaries.push((await meta.primaryAndNode()).name);
        return (await nodeReady(cluster, node)) !== "True";
      });
      expect(new Set(primaries.slice(0, -1))).toEqual(new Set([name]));
      await meta.untilOtherPrimary(name);
      await client.untilAcknowledged();
    } finally {
      await node.startKubelet();
    }
  });
  await meta.untilStable(3);
});

scenario("failovers work without an operator, which later reports the right primary", async () => {
  const operator = ["-n", "metamaster-system"];
  await cluster.kubectl(["scale", "deployment", ...operator, "--all", "--replicas=0"]);
  await cluster.kubectl(["wait", ...operator, "--for=delete", "pod", "--all", "--timeout=60s"]);
  const options = { withoutOperator: true };
  const first = await meta.primaryAndNode();
  const deletePod = async (): Promise<void> => {
    await cluster.kubectl(["delete", "pod", first.name, "--wait=false"]);
    await meta.untilOtherPrimary(first.name);
  };
  await whileServing(meta, "pod deleted without operator", deletePod, options);
  const second = await meta.primaryAndNode();
  const disconnect = (client: ServiceClient): Promise<void> =>
    whileDisconnected(second.node, ["everything"], async () => {
      await untilEndpoints(meta, [await meta.untilOtherPrimary(second.name)]);
      await client.untilAcknowledged();
    });
  await whileServing(meta, "node disconnected without operator", disconnect, options);
  await installOperator(cluster);
  expect(await meta.untilStable(3)).toBe((await meta.primaryAndNode()).name);
});

/** Writes rows while `body` runs and checks that never two masters run at the same time. */
async function withSingleMaster(
  name: string,
  body: (client: ServiceClient) => Promise<void>,
): Promise<void> {
  const check = new SingleMasterCheck(meta);
  try {
    await whileServing(meta, name, body);
  } finally {
    expect(await check.stop()).toEqual([]);
  }
  expect(check.responses).toBeGreaterThan(0);
}

async function switchOverTo(name: string): Promise<void> {
  const requestedAt = `${performance.now()}`;
  await meta.apply({ switchover: { target: name, maxLag: "10s", requestedAt } });
  await eventually(`${name} is primary`, async () => (await meta.primaryAndNode()).name === name);
}

/** The hardest place for a fault of the node: the operator's other replica must take over first. */
async function switchOverToOperator(): Promise<void> {
  const node = await operatorNode(cluster);
  const [name = ""] = [...(await meta.pods())].find(([, pod]) => pod.node === node) ?? [];
  if (name !== (await meta.untilPrimary())) await switchOverTo(name);
  await meta.untilStable(3);
}

async function findStandby(): Promise<string> {
  const { name } = await meta.primaryAndNode();
  const standby = [...(await meta.pods()).keys()].find((each) => each !== name);
  if (standby === undefined) throw new Error("The cluster has no standby");
  return standby;
}

scenario.slow("the watchdog stops the master of a sidecar in a crash loop", async () => {
  const name = await findStandby();
  const before = await meta.pods();
  for (let crash = 1; crash <= CRASHES; crash++) {
    await killProcesses(cluster, name, "sidecar");
    await eventually(
      "the sidecar has restarted",
      async () => (await meta.restarts(name, "metamaster")) >= crash,
    );
    await eventually(
      "the member is a standby again",
      async () => (await meta.memberStatus(name)).roleHistory.at(-1)?.role === "Standby",
    );
  }
  await switchOverTo(name);
  // The kubelet counts restarts for each pod, so this must still be the same pod.
  expect((await meta.pods()).get(name)?.uid).toBe(before.get(name)?.uid);
  await withSingleMaster("sidecar in a crash loop", async (client) => {
    await killProcesses(cluster, name, "sidecar");
    await meta.untilOtherPrimary(name);
    await client.untilAcknowledged();
  });
  await meta.apply();
  await meta.untilStable(3);
});

scenario.slow("no row is lost when sidecar and watchdog are killed together", async () => {
  await withSingleMaster("sidecar and watchdog killed", async (client) => {
    const name = await findStandby();
    const before = await meta.pods();
    await killProcesses(cluster, name, "watchdog", "sidecar");
    await eventually("the pod of the standby is replaced", async () => {
      const member = (await meta.pods()).get(name);
      return member !== undefined && member.uid !== before.get(name)?.uid;
    });
    await meta.untilStable(3);
    await switchOverTo(name);
    await killProcesses(cluster, name, "watchdog", "sidecar");
    await client.untilAcknowledged();
    await meta.apply();
    await meta.untilStable(3);
  });
});

// Each of the following scenarios has a MetaMasterCluster of its own.

scenario.slow("a missing Secret is named, and its creation needs no restart", async () => {
  const late = await MetaCluster.create(cluster, store, "late", { replicas: 2 });
  const credentials = { secretRef: { name: "late-bucket" } };
  late.change({ spec: { bucket: { ...late.bucket, region: "us-east-1", credentials } } });
  await late.apply();
  const missing =
    /AWS_ACCESS_KEY_ID .* is missing.* Secret late-bucket exists in namespace default/;
  await late.untilCondition("BucketReachable", "False BucketFailing", missing);
  await late.untilCondition("Degraded", "True Consequence", /BucketReachable/);
  const before = await late.pods();
  const secret = {
    apiVersion: "v1",
    kind: "Secret",
    metadata: { name: "late-bucket" },
    stringData: { AWS_ACCESS_KEY_ID: accessKey, AWS_SECRET_ACCESS_KEY: secretKey },
  };
  await cluster.kubectl(["apply", "-f", "-"], JSON.stringify(secret));
  await late.untilStable(2);
  expect(await late.pods()).toEqual(before);
  await late.delete();
});

scenario(
  "after a change to OnReply, clients see no row of an unmodified master that a crash can lose",
  async () => {
    const options = { replicas: 2, spec: { durability: "Async" } };
    const plain = await MetaCluster.create(cluster, store, "plain", options);
    await plain.apply();
    await plain.untilStable(2);
    await whileServing(plain, "OnReply, primary killed", async (client) => {
      await plain.untilCondition("AcknowledgedWritesDurable", "False Disabled", /spec.durability/);
      plain.change({ spec: { durability: "OnReply" } });
      await plain.apply();
      const name = await plain.untilStable(2);
      await plain.untilCondition("AcknowledgedWritesDurable", "True AsExpected", /reports OnReply/);
      await client.untilAcknowledged();
      const selected = ["-l", "kubernetes.io/service-name=plain-primary"];
      const port = "jsonpath={.items[*].ports[*].port}";
      expect(await cluster.kubectl(["get", "endpointslices", ...selected, "-o", port])).toBe(
        "8402",
      );
      // Nothing can ship the last writes.
      await killProcesses(cluster, name, "watchdog", "sidecar", "master");
      await cluster.kubectl(["delete", "pod", name, "--force", "--grace-period=0"]);
      await plain.untilOtherPrimary(name);
      await client.untilAcknowledged();
      // The kubelet calls the sidecar before it stops the master.
      const next = await plain.untilStable(2);
      await cluster.kubectl(["delete", "pod", next, "--wait=false"]);
      await plain.untilOtherPrimary(next);
      await client.untilAcknowledged();
      const failed = [
        "get",
        "events",
        "--field-selector",
        // The kubelet may have called the killed sidecar of the other pod.
        `reason=FailedPreStopHook,involvedObject.name=${next}`,
        "-o",
        "name",
      ];
      expect(await cluster.kubectl(failed)).toBe("");
    });
    await plain.delete();
  },
);

scenario(
  "with OnSync, an unmodified master that syncs its writes loses none in a crash",
  async () => {
    const synced = await MetaCluster.create(cluster, store, "synced", {
      replicas: 2,
      masterModule: SYNCS_WAL,
      spec: { durability: "OnSync", wal: { maxDelay: "5s" } },
    });
    await synced.apply();
    const name = await synced.untilStable(2);
    await whileServing(synced, "OnSync, primary killed", async (client) => {
      await client.untilAcknowledged();
      await synced.untilCondition("AcknowledgedWritesDurable", "True AsExpected", /reports OnSync/);
      await client.untilAcknowledged();
      // Nothing can ship the last writes.
      await killProcesses(cluster, name, "watchdog", "sidecar", "master");
      await cluster.kubectl(["delete", "pod", name, "--force", "--grace-period=0"]);
      await synced.untilOtherPrimary(name);
      await client.untilAcknowledged();
    });
    await synced.delete();
  },
);

scenario.slow("with OnSync, a master without the library is reported", async () => {
  const entryPoint = ["/bin/node", "/app/dist/examples/kv-master/src/main.js"];
  const bare = await MetaCluster.create(cluster, store, "bare", {
    replicas: 1,
    masterModule: SYNCS_WAL,
    master: { command: ["/bin/busybox", "env", "-u", "LD_PRELOAD", ...entryPoint] },
    spec: { durability: "OnSync" },
  });
  await bare.apply();
  await bare.untilCondition(
    "AcknowledgedWritesDurable",
    "False WritesUnprotected",
    /LibraryNotLoaded/,
  );
  await bare.delete();
});

scenario.slow("a cluster can start with the state of another one", async () => {
  const rows = await readRows(meta);
  const copy = await MetaCluster.create(cluster, store, "copy", {
    replicas: 2,
    spec: { bootstrap: { from: { url: meta.bucket.url } } },
  });
  await copy.apply();
  await copy.untilStable(2);
  expect(await missingRows(copy, rows)).toEqual([]);
  await writeRows(copy);
  await meta.untilStable(3);
  await copy.delete();
});

scenario.slow("with OnSync, a master keeps its file capabilities", async () => {
  await loadCapabilityImage(cluster);
  const library = "/run/metamaster-sync/sync-barrier.so";
  await cluster.kubectl(["create", "configmap", "preload", `--from-literal=libraries=${library}`]);
  const master = {
    name: "master",
    image: CAPABILITY_IMAGE,
    imagePullPolicy: "Never",
    args: ["write", "/data/meta", "--sync", "--rate=5"],
    securityContext: {
      allowPrivilegeEscalation: false,
      capabilities: { drop: ["ALL"], add: ["NET_BIND_SERVICE"] },
    },
    volumeMounts: [{ name: "preload", mountPath: "/etc/ld.so.preload", subPath: "libraries" }],
  };
  const pod = {
    securityContext: { runAsUser: 65532, fsGroup: 65532 },
    containers: [master],
    volumes: [{ name: "preload", configMap: { name: "preload" } }],
  };
  const spec = { durability: "OnSync", template: { spec: pod } };
  const capable = await MetaCluster.create(cluster, store, "capable", { replicas: 1, spec });
  await capable.apply();
  await capable.untilCondition("AcknowledgedWritesDurable", "True AsExpected", /reports OnSync/);
  const show = ["sh", "-c", "grep CapEff /proc/$(pidof master)/status"];
  const status = await cluster.kubectl(["exec", "capable-0", "-c", "master", "--", ...show]);
  // Bit 10 is NET_BIND_SERVICE.
  expect(status).toContain("0000000000000400");
  await capable.delete();
});

scenario.slow("a standby takes over from a primary whose volume is full", async () => {
  const nodes = NODES.map((index) => cluster.node(index).name);
  const volumes = await SmallVolumes.create(cluster, "small", { nodes, mebibytes: VOLUME_MIB });
  const claim = {
    storageClassName: volumes.storageClass,
    resources: { requests: { storage: `${VOLUME_MIB}Mi` } },
  };
  const spec = { volumeClaimTemplate: { spec: claim }, exclude: [FILLER_NAME] };
  const full = await MetaCluster.create(cluster, store, "full", { replicas: 2, spec });
  await full.apply();
  await full.untilStable(2);
  const { name, node } = await full.primaryAndNode();
  await whileServing(full, "volume full", async (client) => {
    await volumes.fill(node.name);
    await full.untilOtherPrimary(name);
    await client.untilAcknowledged();
    await eventually("the full volume is reported", async () =>
      /no space is left/.test(await full.message("Degraded")),
    );
    expect(await full.message("Degraded")).toContain(name);
    await volumes.free(node.name);
  });
  await full.untilStable(2);
  await full.delete();
  await volumes.delete();
});

scenario.slow("a master whose user is set only in its image can fail over", async () => {
  const master = {
    name: "master",
    image: MASTER_IMAGE,
    imagePullPolicy: "Never",
    args: ["--db", "/data/meta", "--port", `${MASTER_PORT}`, "--host", "0.0.0.0"],
    ports: [{ name: "http", containerPort: MASTER_PORT }],
  };
  // The user of the master is unknown, so its sidecar runs as root.
  const template = { spec: { securityContext: { fsGroup: 65532 }, containers: [master] } };
  const options = { replicas: 2, spec: { template } };
  const rooted = await MetaCluster.create(cluster, store, "rooted", options);
  await rooted.apply();
  await rooted.untilStable(2);
  await whileServing(rooted, "user of the image", async (client) => {
    const first = await rooted.primaryAndNode();
    await cluster.kubectl(["delete", "pod", first.name, "--wait=false"]);
    await rooted.untilOtherPrimary(first.name);
    await client.untilAcknowledged();
    await rooted.untilStable(2);
    const second = await rooted.primaryAndNode();
    await cluster.kubectl(["delete", "pod", second.name, "--force", "--grace-period=0"]);
    await rooted.untilOtherPrimary(second.name);
  });
  await rooted.untilStable(2);
  await rooted.delete();
});
