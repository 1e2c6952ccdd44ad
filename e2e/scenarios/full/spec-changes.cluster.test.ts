import type { V1PersistentVolumeClaim, V1Pod, V1RoleBinding } from "@kubernetes/client-node";
import { expect } from "@jest/globals";
import type { Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../tools/wait.ts";
import { installOperator, MetaCluster } from "../meta-cluster.ts";
import { whileServing } from "../service-client.ts";
import { FILLER_NAME, SmallVolumes } from "../small-volumes.ts";
import { setUpTestBed } from "../test-bed.ts";

// The changes of docs/operations/changes.md.
const LONG = { timeoutMs: 300_000 };
let cluster: Cluster;
let meta: MetaCluster;
let spec: object = { exclude: [FILLER_NAME] };

const scenario = setUpTestBed(2, async (testBed) => {
  ({ cluster } = testBed);
  await installOperator(cluster);
  meta = await MetaCluster.create(cluster, testBed.store, "meta", { replicas: 2, spec });
  await meta.apply();
  await meta.untilStable(2);
});

async function change(more: object): Promise<void> {
  spec = { ...spec, ...more };
  meta.change({ spec });
  await meta.apply();
}

function volumeOf(storage: string, storageClassName: string): object {
  return {
    volumeClaimTemplate: { spec: { storageClassName, resources: { requests: { storage } } } },
  };
}

async function untilVolume(name: string, expected: string): Promise<void> {
  const holds = async (): Promise<boolean> => {
    const claim: V1PersistentVolumeClaim = await cluster.api.get("pvc", `data-${name}`);
    return `${claim.status?.capacity?.["storage"]} ${claim.spec?.storageClassName}` === expected;
  };
  await eventually(`${name} has a volume of ${expected}`, holds, LONG);
}

scenario("settings, labels and annotations come and go without a restart", async () => {
  const before = await meta.pods();
  const labels = { team: "storage", "app.kubernetes.io/managed-by": "Helm" };
  await whileServing(
    meta,
    "settings and labels",
    async () => {
      const inheritedMetadata = { labels, annotations: { owner: "us" } };
      await change({
        retention: { window: "48h" },
        sidecar: { imagePullPolicy: "Never" },
        logging: { level: "Warn" },
        inheritedMetadata,
      });
      await meta.untilStable(2);
      for (const name of before.keys()) {
        expect(await meta.memberStatus(name)).toHaveProperty(
          ["settings", "retention.window"],
          "48h",
        );
      }
      const kinds =
        "pod,pvc,service,statefulset,pdb,serviceaccount,role,rolebinding,clusterrolebinding";
      const names = async (selector: string): Promise<string> =>
        await cluster.kubectl([
          "get",
          kinds,
          "-o",
          "name",
          "-l",
          `metamaster.io/cluster=meta,${selector}`,
        ]);
      expect(await names("team!=storage")).toBe("");
      expect(await names("app.kubernetes.io/managed-by=Helm")).toBe("");
      await change({ inheritedMetadata: {} });
      await eventually("only the claims keep the label", async () =>
        /^(persistentvolumeclaim\S+\s*){2}$/.test(await names("team=storage")),
      );
      await meta.untilStable(2);
    },
    { goalMs: 0 },
  );
  expect(await cluster.api.get("statefulset", "meta")).toHaveProperty("status.updatedReplicas", 2);
  expect(await meta.pods()).toEqual(before);
});

scenario("wrong volumes leave the primary alone, and right ones replace all", async () => {
  const before = await meta.pods();
  const primary = await meta.primary();
  const nodes = [1, 2].map((index) => cluster.node(index).name);
  const full = await SmallVolumes.create(cluster, "full", { nodes, mebibytes: 1 });
  for (const node of nodes) await full.fill(node);
  await whileServing(meta, "new volumes", async () => {
    await change(volumeOf("1Gi", "mistyped"));
    await meta.untilCondition("Progressing", "True ChangeBlocked", /mistyped/);
    expect(await meta.pods()).toEqual(before);
    for (const [size, cause] of [
      ["100Ti", /persistent volumes/],
      ["1Mi", /no space/i],
    ] as const) {
      await change(volumeOf(size, "full"));
      await eventually(`the status says why ${size} fails`, async () => {
        const state = `${await meta.condition("Progressing")} ${await meta.message("Progressing")}`;
        expect(state).toMatch(
          /^True ChangeBlocked \S+ (doesn't work with its new|still has no) volume/,
        );
        expect(state).toMatch(cause);
        return true;
      });
    }
    expect((await meta.pods()).get(primary)).toEqual(before.get(primary));
    await change(volumeOf("500Mi", "shared"));
    for (const name of before.keys()) await untilVolume(name, "500Mi shared");
    await meta.untilStable(2);
  });
});

scenario("a cluster of one gets a smaller volume through a second member", async () => {
  meta.change({ replicas: 1 });
  await meta.apply();
  await meta.untilStable(1);
  await whileServing(meta, "smaller volume of one", async () => {
    await change(volumeOf("200Mi", "shared"));
    await untilVolume("meta-0", "200Mi shared");
    await meta.untilStable(1);
  });
  meta.change({ replicas: 2 });
  await meta.apply();
  await meta.untilStable(2);
});

scenario(
  "the members move to an existing ServiceAccount, and a proxy isn't used for the API",
  async () => {
    const before = await meta.pods();
    await whileServing(meta, "another ServiceAccount", async () => {
      // Nothing listens there. The store speaks HTTP, and the API server HTTPS.
      const env = [{ name: "HTTPS_PROXY", value: "http://127.0.0.1:1" }];
      await change({
        serviceAccount: { name: "ours" },
        sidecar: { imagePullPolicy: "Never", env },
      });
      await meta.untilCondition("Progressing", "True ChangeBlocked", /ours/);
      expect(await meta.pods()).toEqual(before);
      await cluster.kubectl(["create", "serviceaccount", "ours"]);
      await eventually(
        "only the new account has rights",
        async () => {
          const { subjects } = (await cluster.api.get(
            "rolebinding",
            "meta",
          )) as Partial<V1RoleBinding>;
          return subjects?.map(({ name }) => name).join() === "ours";
        },
        LONG,
      );
      await meta.untilStable(2);
    });
    const pods: readonly V1Pod[] = await cluster.api.list("pod", "metamaster.io/cluster=meta");
    expect(pods.map((pod) => pod.spec?.serviceAccountName)).toEqual(["ours", "ours"]);
  },
);
