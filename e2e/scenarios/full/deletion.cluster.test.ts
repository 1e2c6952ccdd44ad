import { expect } from "@jest/globals";
import { readCluster } from "../../../sidecar/src/log/cluster-identity.ts";
import type { Cluster } from "../../cluster/cluster.ts";
import type { StoreServer } from "../../servers/server.ts";
import { open } from "../../servers/stores.ts";
import { installOperator, MetaCluster } from "../meta-cluster.ts";
import { missingRows } from "../read-rows.ts";
import { writeRows } from "../service-client.ts";
import { setUpTestBed } from "../test-bed.ts";
import { eventually } from "../../tools/wait.ts";

// With the deletion policy Delete, only the data in the bucket remains.

const neverAborted = new AbortController().signal;

let cluster: Cluster;
let store: StoreServer;
let meta: MetaCluster;

const scenario = setUpTestBed(2, async (testBed) => {
  ({ cluster, store } = testBed);
  await installOperator(cluster);
  meta = await MetaCluster.create(cluster, store, "meta", {
    replicas: 2,
    spec: { deletionPolicy: "Delete" },
  });
  await meta.apply();
  await meta.untilStable(2);
});

async function uidInBucket(): Promise<string | undefined> {
  const bucket = await open(meta.bucket);
  try {
    return (await readCluster(bucket, neverAborted))?.uid;
  } finally {
    await bucket.close();
  }
}

async function expectNothingLeft(): Promise<void> {
  const label = "metamaster.io/cluster=meta";
  const kinds = "mmc,pods,pvc,statefulsets,serviceaccounts,roles,rolebindings";
  await eventually("the objects of the cluster are deleted", async () => {
    const left = await cluster.kubectl(["get", kinds, "-l", label, "-o", "name"]);
    if (left.trim() !== "") throw new Error(left);
    return true;
  });
  expect(await cluster.kubectl(["get", "mmc", "--ignore-not-found", "-o", "name"])).toBe("");
}

scenario("deletion removes the volumes, and the next cluster restores the data", async () => {
  const rows = await writeRows(meta);
  const before = await uidInBucket();
  expect(before).toBeDefined();
  await cluster.kubectl(["delete", "mmc", "meta", "--timeout=240s"]);
  await expectNothingLeft();
  await meta.apply();
  await meta.untilStable(2);
  expect(await uidInBucket()).toBe(before);
  expect(await missingRows(meta, rows)).toEqual([]);
  await writeRows(meta);
});
