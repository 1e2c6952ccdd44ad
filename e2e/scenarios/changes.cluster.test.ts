import { expect } from "@jest/globals";
import { nodeNamed, whileDisconnected, type Cluster } from "../cluster/cluster.ts";
import type { StoreServer } from "../servers/server.ts";
import { eventually } from "../tools/wait.ts";
import { IMAGE, NEXT_IMAGE, NEXT_MASTER_IMAGE } from "./images.ts";
import { installOperator, MetaCluster } from "./meta-cluster.ts";
import { missingRows } from "./read-rows.ts";
import { whileServing, writeRows } from "./service-client.ts";
import { setUpTestBed } from "./test-bed.ts";
import { createTlsSecrets } from "./tls-secrets.ts";

// Changes of a MetaMasterCluster that are refused, delayed or rolled out.
const TLS = ["tls.secretName=metamaster-client"];
let cluster: Cluster;
let store: StoreServer;
let meta: MetaCluster;

const scenario = setUpTestBed(2, async (testBed) => {
  ({ cluster, store } = testBed);
  await createTlsSecrets(cluster, [
    { name: "meta-tls", namespace: "default", host: "*.meta.default.svc" },
    { name: "metamaster-client", namespace: "metamaster-system", host: "operator" },
  ]);
  await installOperator(cluster, IMAGE, TLS);
  meta = await MetaCluster.create(cluster, store, "meta", { replicas: 2 });
  await meta.apply();
  await meta.untilStable(2);
});

scenario("invalid changes are refused with a remedy and change nothing", async () => {
  const before = await meta.pods();
  const changes: readonly (readonly [object, RegExp])[] = [
    [
      { bucket: { url: "s3://elsewhere/meta" } },
      /spec.bucket.url: .*is immutable, .*create a new MetaMasterCluster/,
    ],
    [{ bucket: { url: "elsewhere" } }, /spec.bucket.url/],
    [{ replicas: -1 }, /spec.replicas/],
    [{ failover: { leaseDuration: "6500ms" } }, /leaseDuration must be whole seconds/],
    [{ databases: ["/meta"] }, /spec.databases/],
    [{ switchover: { target: "meta-1", maxLag: "soon" } }, /must be a duration such as/],
  ];
  for (const [change, message] of changes) {
    await expect(meta.apply(change)).rejects.toThrow(message);
  }
  await meta.untilStable(2);
  expect(await meta.pods()).toEqual(before);
});

scenario.slow("a second cluster with the same bucket prefix halts", async () => {
  const before = await meta.pods();
  await whileServing(meta, "same prefix", async (client) => {
    const options = { bucket: meta.bucket, replicas: 1 };
    const second = await MetaCluster.create(cluster, store, "second", options);
    await second.apply();
    const message = await second.untilCondition("Degraded", "True MemberHalted");
    expect(message).toContain("belongs to the cluster meta");
    await client.untilAcknowledged();
    await second.delete();
  });
  expect(await meta.pods()).toEqual(before);
});

scenario("settings and labels change without a restart", async () => {
  const before = await meta.pods();
  const inheritedMetadata = { labels: { team: "storage" } };
  await meta.apply({ retention: { window: "48h" }, inheritedMetadata });
  await meta.untilStable(2);
  for (const name of before.keys()) {
    expect(await meta.memberStatus(name)).toHaveProperty(["settings", "retention.window"], "48h");
  }
  expect(await cluster.api.list("pod", "team=storage")).toHaveLength(2);
  await cluster.kubectl(["wait", "sts/meta", "--for=jsonpath={.status.updatedReplicas}=2"]);
  expect(await meta.pods()).toEqual(before);
});

scenario("a new image and HTTPS are rolled out to every pod", async () => {
  const before = await meta.pods();
  const sidecar = { imagePullPolicy: "Never", tls: { secretRef: { name: "meta-tls" } } };
  const spec = { checkpoint: { interval: "1m" }, sidecar };
  meta.change({ masterImage: NEXT_MASTER_IMAGE, spec });
  await whileServing(meta, "rollout", async () => {
    await meta.apply();
    await eventually("all pods are replaced", async () => {
      const after = await meta.pods();
      return (
        after.size === 2 && [...after].every(([name, { uid }]) => uid !== before.get(name)?.uid)
      );
    });
    await meta.untilStable(2);
  });
  const path = "jsonpath={.items[*].spec.containers[0].image}";
  const pods = ["get", "pods", "-l", "metamaster.io/cluster=meta", "-o", path];
  expect((await cluster.kubectl(pods)).split(" ")).toEqual([NEXT_MASTER_IMAGE, NEXT_MASTER_IMAGE]);
  // The member no longer answers over HTTP.
  await expect(meta.memberStatus("meta-0")).rejects.toThrow();
});

scenario.slow("an upgrade of the operator restarts no member", async () => {
  const before = await meta.pods();
  await whileServing(meta, "operator upgraded", async () => {
    await installOperator(cluster, NEXT_IMAGE, TLS);
    await eventually("the older sidecars are reported", async () =>
      (await meta.message("Progressing")).includes(`The members run the sidecar ${IMAGE}`),
    );
    await meta.untilStable(2);
  });
  const path = "jsonpath={.items[*].spec.template.spec.containers[0].image}";
  const deployment = ["get", "deployment", "-n", "metamaster-system", "-o", path];
  expect(await cluster.kubectl(deployment)).toBe(NEXT_IMAGE);
  expect(await meta.pods()).toEqual(before);
});

scenario.slow("a declared switchover waits until the target has caught up", async () => {
  const primary = await meta.untilPrimary();
  const target = primary === "meta-0" ? "meta-1" : "meta-0";
  const node = nodeNamed(cluster, (await meta.pods()).get(target)?.node ?? "");
  await whileServing(meta, "switchover delayed", async (client) => {
    await whileDisconnected(node, ["host"], async () => {
      await eventually(`${target} lags`, async () => (await lagSecondsOf(target)) > 5);
      await meta.apply({ switchover: { target, maxLag: "1s" } });
      const message = await meta.untilCondition("Progressing", "True SwitchingOver");
      expect(message).toMatch(
        new RegExp(`over to ${target}, .* behind. switchover.maxLag allows 1 s`),
      );
      await client.untilAcknowledged();
      expect(await meta.primary()).toBe(primary);
    });
    await eventually(`${target} is primary`, async () => (await meta.primary()) === target);
  });
  await meta.apply();
  await meta.untilStable(2);
});

async function lagSecondsOf(name: string): Promise<number> {
  const { status } = (await meta.get()) as {
    status?: { members?: { name: string; lagSeconds?: number }[] };
  };
  return status?.members?.find((member) => member.name === name)?.lagSeconds ?? 0;
}

scenario.slow(
  "volumes of another cluster halt the members until the bucket is corrected",
  async () => {
    const rows = await writeRows(meta);
    const other = await MetaCluster.create(cluster, store, "other", { replicas: 1 });
    await other.apply();
    await other.untilStable(1);
    await other.delete();
    const ownBucket = meta.bucket;
    await meta.delete(false);

    meta.change({ bucket: other.bucket });
    await meta.apply();
    const message = await meta.untilCondition("Degraded", "True MemberHalted");
    expect(message).toMatch(
      /meta-\d is Halted: .*belongs to .* Point `bucket` at this cluster's prefix/,
    );
    expect(await meta.labelledPrimaries()).toEqual([]);
    await meta.delete(false);

    meta.change({ bucket: ownBucket });
    await meta.apply();
    await meta.untilStable(2);
    expect(await missingRows(meta, rows)).toEqual([]);
  },
);
