import { expect } from "@jest/globals";
import { execFileSync } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { whileDisconnected, type Cluster, type ClusterNode } from "../cluster/cluster.ts";
import { writeImages } from "../cluster/image.ts";
import type { StoreServer } from "../servers/server.ts";
import { eventually } from "../tools/wait.ts";
import { recordMeasurement } from "./measurements.ts";
import { installOperator, MetaCluster, type PrimaryPod } from "./meta-cluster.ts";
import { setUpTestBed } from "./test-bed.ts";
import { MemberClients, newKey } from "./third-party/member-clients.ts";
import { myrocks } from "./third-party/myrocks.ts";
import { installRestate, readWalCounters, restate } from "./third-party/restate.ts";
import { StoppedProcesses } from "./third-party/stopped-processes.ts";
import type { ThirdPartyServer } from "./third-party/third-party-server.ts";

// Two unmodified servers go through each fault together. Each has one member on each of two nodes.
const SERVERS = [myrocks, restate];
const MEMBERS = 2;
const ROWS = 100;
/** Connections to a woken master: so many from before the freeze, and as many new ones. */
const LATE_CONNECTIONS = 3;
/** How long a woken master has to answer the writes that it has received. */
const REPLY_WAIT_MS = 5000;
/** Turns the protection off, to show that the scenarios fail without it. */
const IS_ASYNC = process.env["DURABILITY"] === "Async";

interface Deployment {
  readonly server: ThirdPartyServer;
  readonly meta: MetaCluster;
  /** The port of a pod to which the Service of the primary leads. */
  readonly port: number;
  /** The keys that earlier scenarios have found. */
  readonly earlierKeys: string[];
}

/** A deployment during one scenario. The roles are those before the fault. */
interface Workload extends Deployment {
  readonly primary: PrimaryPod;
  readonly primaryClients: MemberClients;
  readonly standbyClients: MemberClients;
  readonly lost: Set<string>;
}

let cluster: Cluster;
let deployments: readonly [mariadb: Deployment, restate: Deployment];

const scenario = setUpTestBed(MEMBERS, async (testBed) => {
  ({ cluster } = testBed);
  const restricted = "pod-security.kubernetes.io/enforce=restricted";
  await cluster.kubectl(["label", "namespace", "default", restricted]);
  await loadServerImages();
  await installOperator(cluster);
  const first = await create(myrocks, testBed.store);
  const second = await create(restate, testBed.store);
  deployments = await Promise.all([deploy(myrocks, first), deploy(restate, second)]);
});

scenario("the namespace of the members refuses a pod that is not restricted", async () => {
  const created = cluster.kubectl(["run", "plain", "--image=none", "--dry-run=server"]);
  await expect(created).rejects.toThrow('violates PodSecurity "restricted');
});

scenario("Restate is statically linked and acknowledges rows without a sync", async () => {
  const options = ["--program-headers", "--dynamic", await installRestate()];
  const headers = execFileSync("readelf", options, { encoding: "utf8" });
  expect(headers).toContain("LOAD");
  expect(headers).not.toMatch(/INTERP|NEEDED/);

  const [, { meta, port }] = deployments;
  const { address } = await meta.primaryAndNode();
  const clients = new MemberClients(restate, address, port);
  try {
    // Restate syncs its log while it starts.
    await clients.untilAcknowledged(1);
    const before = await readWalCounters(address);
    // The first of these rows may already be in the WAL.
    await clients.untilAcknowledged(ROWS + 1);
    const after = await readWalCounters(address);
    expect(after.writes - before.writes).toBeGreaterThanOrEqual(ROWS);
    expect(after.syncs).toBe(before.syncs);
  } finally {
    await clients.stop();
  }
});

scenario("MariaDB and Restate lose no row when a machine is lost with its disks", async () => {
  await expectNoLostRow("machine lost", async (workloads, node) => {
    await node.crash();
    try {
      await Promise.all(workloads.map(untilTakenOver));
      const pods = workloads.map(({ primary }) => primary.name);
      await cluster.kubectl(["delete", "pvc", ...pods.map((pod) => `data-${pod}`), "--wait=false"]);
      await cluster.kubectl(["delete", "pod", ...pods, "--force", "--grace-period=0"]);
    } finally {
      await node.boot();
    }
  });
});

scenario.slow("MariaDB and Restate lose no row when a node is cut off", async () => {
  await expectNoLostRow("node cut off", async (workloads, node) => {
    // The clients still reach the node. Otherwise it couldn't acknowledge a row anyway.
    await whileDisconnected(node, ["host", "api-server"], async () => {
      await Promise.all(workloads.map(untilTakenOver));
    });
  });
});

scenario.slow(
  "MariaDB and Restate acknowledge no row when they wake up after their lease",
  async () => {
    let acknowledged: readonly string[] = [];
    await expectNoLostRow("primary frozen", async (workloads) => {
      acknowledged = (await Promise.all(workloads.map(freezeAndWakeMaster))).flat();
    });
    expect(acknowledged).toEqual([]);
  },
);

/** Returns the new rows that the woken master has acknowledged. */
async function freezeAndWakeMaster(workload: Workload): Promise<readonly string[]> {
  const { server, primary, primaryClients } = workload;
  const connect = () => Array.from({ length: LATE_CONNECTIONS }, () => primaryClients.connect());
  const open = connect();
  for (const connection of open) expect(await connection.write(newKey())).toBe(true);
  const woken = server.processes.filter((name) => !IS_ASYNC || name !== "hold-replies");
  const processes = new StoppedProcesses(cluster, primary.name);
  try {
    await processes.stopAll();
    await untilTakenOver(workload);
    expect(await processes.running()).toEqual([]);
    await processes.wake(woken);
    const sent = [...open, ...connect()].map((connection) => {
      const key = newKey();
      void connection.write(key);
      return key;
    });
    for (const key of sent) {
      await eventually(`${primary.name} has received ${key}`, () =>
        server.hasReceived(primary.address, key),
      );
    }
    await sleep(REPLY_WAIT_MS);
    expect(await processes.running()).toEqual(woken.toSorted());
    const acknowledged = sent.filter((key) => primaryClients.acknowledged.includes(key));
    const counts = { received: sent.length, acknowledged: acknowledged.length };
    await recordMeasurement(`${server.name}: woken master`, counts);
    return acknowledged;
  } finally {
    await processes.wakeAll();
  }
}

/** Writes to all members while `fault` runs. `node` has both primaries. */
async function expectNoLostRow(
  name: string,
  fault: (workloads: readonly Workload[], node: ClusterNode) => Promise<void>,
): Promise<void> {
  const { node } = await deployments[0].meta.primaryAndNode();
  for (const { meta } of deployments) await movePrimary(meta, node);
  const workloads: Workload[] = [];
  try {
    for (const deployment of deployments) workloads.push(await startWorkload(deployment));
    await Promise.all(workloads.map(untilProtected));
    await fault(workloads, node);
    await Promise.all(workloads.map(({ meta }) => meta.untilStable(MEMBERS)));
  } finally {
    const clients = workloads.flatMap((each) => [each.primaryClients, each.standbyClients]);
    await Promise.all(clients.map((each) => each.stop()));
  }
  for (const workload of workloads) {
    const { server, lost, primaryClients, standbyClients, earlierKeys } = workload;
    await findLostRows(workload, (await workload.meta.primaryAndNode()).address);
    earlierKeys.push(...acknowledgedKeys(workload).filter((key) => !lost.has(key)));
    await recordMeasurement(`${server.name}: ${name}`, {
      acknowledgedByOldPrimary: primaryClients.acknowledged.length,
      acknowledgedByNewPrimary: standbyClients.acknowledged.length,
      lost: lost.size,
    });
  }
  expect(
    workloads.flatMap(({ server, lost }) => [...lost].map((key) => `${server.name} ${key}`)),
  ).toEqual([]);
}

async function startWorkload(deployment: Deployment): Promise<Workload> {
  const { server, meta, port } = deployment;
  const primary = await meta.primaryAndNode();
  const standby = (await meta.addresses()).find((address) => address !== primary.address);
  if (standby === undefined) throw new Error(`${meta.name} has no standby`);
  return {
    ...deployment,
    primary,
    primaryClients: new MemberClients(server, primary.address, port),
    standbyClients: new MemberClients(server, standby, port),
    lost: new Set(),
  };
}

async function untilProtected({ server, meta, primaryClients }: Workload): Promise<void> {
  await primaryClients.untilAcknowledged(ROWS);
  const expected = IS_ASYNC ? "False Disabled" : "True AsExpected";
  const detail = new RegExp(IS_ASYNC ? "set spec.durability" : `reports ${server.durability}`);
  await meta.untilCondition("AcknowledgedWritesDurable", expected, detail);
}

/** Also reads the rows, while the old primary can't contribute any. */
async function untilTakenOver(workload: Workload): Promise<void> {
  await workload.standbyClients.untilAcknowledged(ROWS);
  await findLostRows(workload, workload.standbyClients.address);
}

/** Adds the acknowledged rows that the server at `address` lacks to `workload.lost`. */
async function findLostRows(workload: Workload, address: string): Promise<void> {
  const { server, earlierKeys, lost } = workload;
  const expected = [...earlierKeys, ...acknowledgedKeys(workload)];
  const found = new Set(
    await eventually(`the rows of ${server.name}`, () => server.readKeys(address)),
  );
  for (const key of expected) if (!found.has(key)) lost.add(key);
}

function acknowledgedKeys({ primaryClients, standbyClients }: Workload): readonly string[] {
  return [...primaryClients.acknowledged, ...standbyClients.acknowledged];
}

async function movePrimary(meta: MetaCluster, node: ClusterNode): Promise<void> {
  const isThere = async () => (await meta.primaryAndNode()).node.name === node.name;
  if (await isThere()) return;
  const [target] = [...(await meta.pods())].find(([, pod]) => pod.node === node.name) ?? [];
  await meta.apply({ switchover: { target, maxLag: "10s", requestedAt: `${performance.now()}` } });
  await eventually(`${target} is primary`, isThere);
  await meta.untilStable(MEMBERS);
  await meta.apply();
  // The clients of the standby must not reach the primary through it.
  await eventually("the old primary passes no more clients on", async () => {
    const all = await Promise.all(
      [...(await meta.pods()).keys()].map((pod) => meta.memberStatus(pod)),
    );
    return all.every(({ isPassingClients }) => isPassingClients !== true);
  });
}

async function loadServerImages(): Promise<void> {
  const folder = await mkdtemp(join(tmpdir(), "metamaster-images-"));
  try {
    const images = await Promise.all(
      SERVERS.map((each) => each.buildImage(join(folder, each.name))),
    );
    await writeImages(images, join(folder, "images.tar"));
    await cluster.load(join(folder, "images.tar"));
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

async function create(server: ThirdPartyServer, store: StoreServer): Promise<MetaCluster> {
  const labelSelector = { matchLabels: { "metamaster.io/cluster": server.name } };
  const apart = { topologyKey: "kubernetes.io/hostname", labelSelector };
  return await MetaCluster.create(cluster, store, server.name, {
    replicas: MEMBERS,
    master: server.container,
    pod: {
      affinity: { podAntiAffinity: { requiredDuringSchedulingIgnoredDuringExecution: [apart] } },
    },
    spec: {
      ...server.spec,
      durability: IS_ASYNC ? "Async" : server.durability,
      // The kubelet kills a frozen sidecar after the pod's grace period, which this makes longer.
      // On a busy machine the new primary can need two minutes for its first rows.
      stop: { shipTimeout: "4m" },
    },
  });
}

async function deploy(server: ThirdPartyServer, meta: MetaCluster): Promise<Deployment> {
  await meta.apply();
  await meta.untilStable(MEMBERS);
  await eventually(`${server.name} has its schema`, async () => {
    await server.createSchema((await meta.primaryAndNode()).address, cluster.hostAddress);
    return true;
  });
  const slices = ["endpointslices", "-l", `kubernetes.io/service-name=${meta.name}-primary`];
  const port = await eventually(`the Service of ${meta.name} has a port`, async () => {
    const found = await cluster.kubectl(["get", ...slices, "-o", "jsonpath={..ports[0].port}"]);
    return /^\d+$/.test(found) && Number(found);
  });
  return { server, meta, port, earlierKeys: [] };
}
