import { expect, test } from "@jest/globals";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import type { KubeObject } from "../base/object.ts";
import type { ObjectStore } from "../kube/object-store.ts";
import { testCluster } from "../testing/test-cluster.ts";
import { continueDeletion } from "./delete.ts";

const object = (kind: string, name: string, metadata: object = {}): KubeObject => ({
  kind,
  metadata: { name, labels: { "metamaster.io/cluster": "meta" }, ...metadata },
});
const set = (metadata: object = {}): KubeObject =>
  object("StatefulSet", "meta", { ownerReferences: [{ name: "meta" }], ...metadata });
const deleting = { deletionTimestamp: new Date(0) };
const volume = (name: string, metadata?: object): KubeObject =>
  object("PersistentVolumeClaim", name, metadata);
const data = volume("data-meta-0");
const binding = object("ClusterRoleBinding", "metamaster:storage:meta");
const rest = ["meta", "metamaster:storage:meta"];
const members = "Waiting for the members to stop.";
const volumes = "Waiting for the volumes to be deleted.";

test.each<[string, string, readonly KubeObject[], readonly string[], string | undefined]>([
  ["the StatefulSet goes first", "Delete", [set(), data], ["meta"], members],
  ["it is deleted only once", "Delete", [set(deleting)], [], members],
  ["an orphan stays", "Delete", [set({ ownerReferences: [] }), data], [], undefined],
  ["volumes stay while a member runs", "Delete", [object("Pod", "meta-0"), data], [], members],
  ["with Retain the volumes stay", "Retain", [data], rest, undefined],
  [
    "with Delete only the members' own volumes go",
    "Delete",
    [data, volume("data-meta-12"), volume("data-meta-1", { labels: {} })],
    ["data-meta-0", "data-meta-12"],
    volumes,
  ],
  ["the deletion waits for a volume", "Delete", [volume("data-meta-0", deleting)], [], volumes],
  ["the Lease and the ClusterRoleBinding go last", "Delete", [], rest, undefined],
])("%s", async (_name, deletionPolicy, objects, expected, waitsFor) => {
  const cluster = testCluster({ deletionPolicy }, { name: "meta", namespace: "storage" });
  expect(await step(cluster, objects)).toEqual({ waitsFor, deleted: expected, events: [] });
});

const tails = ["meta-0", "meta-1"];

test.each<[string, object, string | undefined, boolean]>([
  ["Standby", { tails }, "", false],
  ["Standby", { tails }, "uid", true],
  ["Standby", {}, "uid", true],
  ["Standby", { tails }, undefined, true],
  ["Standby", { tails, waitsFor: tails }, "", true],
  ["Bucket", { tails }, "uid", true],
  ["Bucket", {}, "uid", false],
])(
  "with waitFor %s, the status %j and the Lease's holder %j, the volumes stay: %s",
  async (waitFor, successor, holder, stays) => {
    const cluster = testCluster({ deletionPolicy: "Delete", barrier: { waitFor } });
    const status = { epoch: 1, successor: { summary: "", ...successor } };
    const { deleted, events } = await step({ ...cluster, status }, [data], holder);
    expect([deleted.includes("data-meta-0"), events]).toEqual([
      !stays,
      stays ? ["VolumesKept"] : [],
    ]);
  },
);

test("a volume with a quarantine stays, and an event names it", async () => {
  const annotations = { "metamaster.io/quarantine": "/data/q" };
  const objects = [data, volume("data-meta-1", { annotations })];
  const cluster = testCluster({ deletionPolicy: "Delete" }, { name: "meta", namespace: "storage" });
  const events = ["VolumesKept"];
  expect(await step(cluster, objects)).toMatchObject({ deleted: ["data-meta-0"], events });
  expect(await step(cluster, objects.slice(1))).toMatchObject({ waitsFor: undefined, events });
});

/** `holder`: undefined if there is no Lease. */
async function step(cluster: MetaMasterCluster, objects: readonly KubeObject[], holder?: string) {
  const deleted: (string | undefined)[] = [];
  const remove = async ({ metadata }: KubeObject): Promise<void> =>
    void deleted.push(metadata?.name);
  const list = (kind: string): readonly KubeObject[] =>
    [...objects, binding].filter((each) => each.kind === kind);
  const store = {
    get: (kind: string, name: string) => list(kind).find(({ metadata }) => metadata?.name === name),
    listOf: (kind: string) =>
      list(kind).filter(({ metadata }) => metadata?.labels?.["metamaster.io/cluster"] === "meta"),
  } as unknown as ObjectStore;
  const events: string[] = [];
  const waitsFor = await continueDeletion(cluster, {
    store,
    writer: { delete: remove, deleteLabeled: remove },
    lookup: {
      lease: async () => (holder === undefined ? undefined : { spec: { holderIdentity: holder } }),
    },
    recorder: { record: async (_object, { reason }) => void events.push(reason) },
  });
  return { waitsFor, deleted, events };
}
