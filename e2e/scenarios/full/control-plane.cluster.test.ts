import { expect } from "@jest/globals";
import { setTimeout as sleep } from "node:timers/promises";
import { nodeReady, whileDisconnected, type Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../tools/wait.ts";
import { statusHeaders } from "../../../api/src/status-token.ts";
import { installOperator, LEASE_MS, MetaCluster, SIDECAR_PORT } from "../meta-cluster.ts";
import { whileServing } from "../service-client.ts";
import { setUpTestBed } from "../test-bed.ts";

// A healthy primary needs no control plane.
const NODES = [1, 2, 3];
const OUTAGE_MS = 600_000;
/** Long enough for the operator to return, and to act on what it finds. */
const AFTERMATH_MS = 75_000;
const CRASH_PORT = 9999;
const CRASHES_ON_REQUEST = `
import { createServer } from "node:net";
createServer(() => process.exit(1)).listen(${CRASH_PORT}).unref();`;

interface Status {
  readonly role: string;
  readonly epoch: number;
  readonly isWithoutLease: boolean;
  readonly masterRestarts: number;
}

let cluster: Cluster;
let meta: MetaCluster;

const scenario = setUpTestBed(NODES.length, async (testBed) => {
  ({ cluster } = testBed);
  await installOperator(cluster);
  const options = { masterModule: CRASHES_ON_REQUEST };
  meta = await MetaCluster.create(cluster, testBed.store, "meta", options);
  await meta.apply();
  await meta.untilStable(3);
});

scenario("ten minutes without the API server interrupt no write and replace nothing", async () => {
  const { address, readStatus } = await findPrimary();
  const before = await readStatus();
  const pods = await meta.pods();
  const outage = async (): Promise<void> => {
    await withoutApiServer(async () => {
      await sleep(OUTAGE_MS);
      expect(await readStatus()).toMatchObject({ role: "Primary", isWithoutLease: true });
      expect(await get(address, "/metrics")).toMatch(/^metamaster_primary_without_lease\S* 1$/m);
    });
    await sleep(AFTERMATH_MS);
  };
  await whileServing(meta, "without the API server", outage, { goalMs: 0 });
  await meta.untilStable(3);
  const { epoch, masterRestarts } = before;
  expect(await readStatus()).toMatchObject({ epoch, masterRestarts, isWithoutLease: false });
  expect(await meta.pods()).toEqual(pods);
});

scenario("a master that crashes without the API server is restarted in place", async () => {
  const { address, readStatus } = await findPrimary();
  const { epoch, masterRestarts } = await readStatus();
  await whileServing(meta, "master crashes without the API server", async () => {
    await withoutApiServer(async () => {
      await eventually("the Lease runs out", async () => (await readStatus()).isWithoutLease);
      await fetch(`http://${address}:${CRASH_PORT}`).catch(() => undefined);
      await sleep(LEASE_MS);
    });
  });
  await meta.untilStable(3);
  expect(await readStatus()).toMatchObject({ epoch, masterRestarts: masterRestarts + 1 });
});

scenario("the primary stays when a person edits its Lease, and takes it back", async () => {
  const { readStatus } = await findPrimary();
  const { epoch } = await readStatus();
  const before = await holder();
  const edit = async (): Promise<void> => {
    const patch = JSON.stringify({ spec: { holderIdentity: "" } });
    await cluster.kubectl(["patch", "lease", "meta", "--type=merge", "-p", patch]);
    await eventually("the Lease is back", async () => (await holder()) === before, {
      intervalMs: 2000,
    });
  };
  await whileServing(meta, "Lease edited", edit, { goalMs: 0 });
  expect(await readStatus()).toMatchObject({ role: "Primary", epoch });
});

scenario("a primary that alone is cut off hands over, also if its pod is gone", async () => {
  const { name, node } = await meta.primaryAndNode();
  const cutOff = async (): Promise<void> => {
    await whileDisconnected(node, ["api-server"], async () => {
      await cluster.kubectl(["delete", "pod", name, "--force", "--grace-period=0"]);
      const next = await meta.untilOtherPrimary(name);
      expect(await meta.memberStatus(next)).toMatchObject({ lastFailover: { cause: "Released" } });
    });
    await eventually("the node is ready", async () => (await nodeReady(cluster, node)) === "True");
  };
  const options = { goalMs: 2 * LEASE_MS, withoutOperator: true };
  await whileServing(meta, "primary cut off and deleted by force", cutOff, options);
  await meta.untilStable(3);
});

async function withoutApiServer(body: () => Promise<void>): Promise<void> {
  await cluster.apiServer.crash();
  try {
    await body();
  } finally {
    await cluster.apiServer.boot();
  }
}

async function holder(): Promise<string> {
  return await cluster.kubectl(["get", "lease", "meta", "-o", "jsonpath={.spec.holderIdentity}"]);
}

async function get(address: string, path: string, headers = {}): Promise<string> {
  const signal = AbortSignal.timeout(10_000);
  return await (
    await fetch(`http://${address}:${SIDECAR_PORT}${path}`, { signal, headers })
  ).text();
}

/** Returns the primary's address, and a function that reads its status without the API server. */
async function findPrimary(): Promise<{ address: string; readStatus: () => Promise<Status> }> {
  const { name, address } = await meta.primaryAndNode();
  const headers = statusHeaders(await cluster.api.get("pod", name));
  const readStatus = async (): Promise<Status> =>
    JSON.parse(await get(address, "/v1/status", headers)) as Status;
  return { address, readStatus };
}
