import { expect } from "@jest/globals";
import { GOING_BACK_WARNING } from "../../../api/src/going-back.ts";
import {
  nodeNamed,
  whileDisconnected,
  type Cluster,
  type FrozenPod,
} from "../../cluster/cluster.ts";
import { KubectlPlugin } from "../../cluster/kubectl-plugin.ts";
import { eventually } from "../../tools/wait.ts";
import { recordMeasurement } from "../measurements.ts";
import { installOperator, LEASE_MS, MetaCluster, operatorMetrics } from "../meta-cluster.ts";
import { whileServing } from "../service-client.ts";
import { setUpTestBed } from "../test-bed.ts";

// A cluster with the default settings and a member on each node.
const NODES = 3;

let cluster: Cluster;
let meta: MetaCluster;

const scenario = setUpTestBed(NODES, async (testBed) => {
  ({ cluster } = testBed);
  await installOperator(cluster);
  const spec = { deletionPolicy: "Delete" };
  meta = await MetaCluster.create(cluster, testBed.store, "meta", { spec });
  await meta.apply();
  await meta.untilStable(NODES);
});

interface Roles {
  readonly primary: string;
  readonly successor: string;
  readonly other: string;
  readonly nodeOf: (pod: string) => string;
}

async function roles(): Promise<Roles> {
  const successor = await meta.untilSuccessor();
  const primary = await meta.primary();
  const pods = await meta.pods();
  const other = [...pods.keys()].find((name) => name !== primary && name !== successor) ?? "";
  return { primary, successor, other, nodeOf: (pod) => pods.get(pod)?.node ?? "" };
}

async function plugin(...args: string[]): Promise<string> {
  const program = await KubectlPlugin.open(cluster.kubeconfig);
  try {
    return (await program.run(...args)).out.replaceAll(/\s+/g, " ");
  } finally {
    await program.close();
  }
}

scenario("the Service leads to the successor soon after the primary's node is lost", async () => {
  const { name, node } = await meta.primaryAndNode();
  let next = "";
  await whileServing(
    meta,
    "node lost, with a successor",
    async (client) => {
      const successor = await meta.untilSuccessor();
      expect(await cluster.kubectl(["get", "mmc", "-o", "wide"])).toContain(` ${successor} `);
      await whileDisconnected(node, ["everything"], async () => {
        next = await meta.untilOtherPrimary(name);
        await client.untilAcknowledged();
      });
    },
    { goalMs: 7500 },
  );
  await meta.untilStable(NODES);
  expect(await meta.untilFailoverTo(next)).toBe("PrimarySilent");
  const { status } = (await meta.get()) as { status: { lastFailover: object } };
  await recordMeasurement("failover to a successor", status.lastFailover);
});

/** Freezes the successor and then the primary. `body` runs while the cluster waits for them. */
async function withoutOwners(
  { primary, successor, nodeOf }: Roles,
  withoutBucket: () => Promise<void>,
  body: (thawSuccessor: () => Promise<void>) => Promise<void>,
): Promise<void> {
  const owners = [primary, successor].toSorted().join(" or ");
  const frozen: FrozenPod[] = [];
  try {
    // Without the bucket, neither can drop or release the other.
    await whileDisconnected(nodeNamed(cluster, nodeOf(successor)), ["host"], () =>
      whileDisconnected(nodeNamed(cluster, nodeOf(primary)), ["host"], async () => {
        await withoutBucket();
        for (const pod of [successor, primary]) {
          frozen.push(await cluster.freezePod("default", pod));
        }
      }),
    );
    expect(await meta.untilCondition("Ready", "False WaitingForTails")).toContain(owners);
    const series = [...(await operatorMetrics(cluster)).keys()];
    expect(series.find((each) => each.includes("_waits_for"))).toContain(owners);
    expect(await plugin("status", "meta")).toContain(`waits for ${owners}`);
    await body(async () => await frozen.shift()?.thaw());
  } finally {
    for (const pod of frozen) await pod.thaw();
  }
}

scenario("without successor and primary, the cluster waits for one of them", async () => {
  const found = await roles();
  await whileServing(
    meta,
    "successor and primary lost",
    (client) =>
      withoutOwners(
        found,
        // These rows are only in the tails.
        () => client.untilAcknowledged(5),
        async (thawSuccessor) => {
          await thawSuccessor();
          await client.untilAcknowledged();
        },
      ),
    { goalMs: 60_000, clientNode: found.nodeOf(found.other) },
  );
  await meta.untilStable(NODES);
});

scenario("the third member takes over once the loss is accepted", async () => {
  const found = await roles();
  await withoutOwners(
    found,
    () => Promise.resolve(),
    async () => {
      for (const format of ["text", "json"]) {
        expect(await plugin("accept-loss", "meta", "-o", format)).toContain(GOING_BACK_WARNING);
      }
      const program = await KubectlPlugin.open(cluster.kubeconfig);
      const accept = ["accept-loss", "meta", "--yes"];
      expect((await program.run(...accept)).err).toContain(`--primary-exited ${found.primary}`);
      const { out, err } = await program.run(...accept, "--primary-exited", found.primary);
      await program.close();
      expect(out).toContain("Gave up");
      expect(err.split(GOING_BACK_WARNING)).toHaveLength(2);
      expect(await meta.untilOtherPrimary(found.primary)).toBe(found.other);
    },
  );
  await meta.untilStable(NODES);
});

scenario("a blocked port is reported, and a lost node then costs the lease", async () => {
  const { name, node } = await meta.primaryAndNode();
  await whileServing(
    meta,
    "successor cut off, then the node lost",
    (client) =>
      whileDisconnected(node, ["members"], async () => {
        await meta.untilCondition(
          "SuccessorReady",
          "False SuccessorImpaired",
          /can't connect to port 8399/,
        );
        expect(await plugin("status", "meta")).toContain(`can't connect to port 8399 of ${name}`);
        await client.untilAcknowledged();
        expect(await meta.primary()).toBe(name);
        await node.disconnect();
        await meta.untilOtherPrimary(name);
        await client.untilAcknowledged();
      }),
    { goalMs: LEASE_MS + 3000 },
  );
  expect(await meta.untilFailoverTo(await meta.untilStable(NODES))).toBe("LeaseExpired");
});

scenario("a rollout and a new volume for the successor lose no row", async () => {
  const untilReplaced = async (names: readonly string[], command: string[]): Promise<void> => {
    const before = await meta.pods();
    await cluster.kubectl(["annotate", ...command]);
    await eventually(`${names.join(", ")} are replaced`, async () => {
      const pods = await meta.pods();
      return names.every((name) => pods.has(name) && pods.get(name)?.uid !== before.get(name)?.uid);
    });
    await meta.untilStable(NODES);
  };
  await whileServing(meta, "rollout with tails", async () => {
    const all = [...(await meta.pods()).keys()];
    await untilReplaced(all, ["mmc", "meta", "metamaster.io/restarted-at=now"]);
    await meta.discardQuarantines();
    const successor = await meta.untilSuccessor();
    await untilReplaced([successor], ["pod", successor, "metamaster.io/new-volume=true"]);
  });
});

// A standby reconnects when its zone changes, and the primary may then have no successor for some
// seconds. So this scenario runs after those that need a stable successor, and it doesn't remove
// its labels from the nodes.
scenario("a standby that turns out to be in another zone becomes the successor", async () => {
  const { primary, successor, other, nodeOf } = await roles();
  const label = ["label", "node", nodeOf(primary), nodeOf(successor)];
  await cluster.kubectl([...label, "topology.kubernetes.io/zone=east"]);
  await cluster.kubectl(["label", "node", nodeOf(other), "topology.kubernetes.io/zone=west"]);
  await eventually(`${other} is the successor, and the primary knows its zone`, async () => {
    const named = (await meta.memberStatus(primary)).successor;
    return named?.member === other && named.isInOtherZone === true;
  });
  await meta.untilCondition("SuccessorReady", "True AsExpected", new RegExp(`^${other} is`));
});

scenario("after a graceful stop the volumes can be deleted", async () => {
  await meta.untilSuccessor();
  await meta.delete(false);
  expect(await cluster.kubectl(["get", "pvc", "-o", "name"])).toBe("");
});
