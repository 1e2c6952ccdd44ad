import type { V1PodSpec, V1Service, V1StatefulSet } from "@kubernetes/client-node";
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from "@jest/globals";
import { parseAllDocuments } from "yaml";
import { KubectlPlugin } from "../../../e2e/cluster/kubectl-plugin.ts";
import { textOf } from "../../../e2e/docs/documents.ts";
import { OperatorFixture } from "../../../operator/src/testing/operator-fixture.ts";

// No controller runs, so the tests create the StatefulSet's pod and claim.

let fixture: OperatorFixture;
let plugin: KubectlPlugin;

beforeAll(async () => {
  fixture = await OperatorFixture.start();
  plugin = await KubectlPlugin.open(fixture.server.kubeconfig);
}, 30 * 60_000);
beforeEach(async () => await fixture.beforeEach());
afterEach(async () => await fixture.afterEach());
afterAll(async () => {
  await plugin?.close();
  await fixture?.server.stop();
});

const objectsOf = (text: string) => parseAllDocuments(text).map((each): object => each.toJS());
const object = (kind: string, name: string, more = {}) => ({
  apiVersion: "v1",
  kind,
  metadata: { name },
  ...more,
});

/** Runs `adopt` for the tutorial's StatefulSet, after one change of its text. */
async function adopt(from: string | RegExp = "", to = "", flags = ["--durability=OnReply"]) {
  const { name } = fixture;
  const text = textOf("examples/kvrocks-statefulset.yaml").replace(from, to);
  const items = objectsOf(text.replaceAll("kvrocks", name)) as [V1Service, V1StatefulSet];
  const { template, volumeClaimTemplates: [claim] = [] } = items[1].spec!;
  const spec: V1PodSpec = { ...template.spec!, volumes: [{ name: "storage", emptyDir: {} }] };
  const created = [
    object("ServiceAccount", "default"),
    object("Pod", "", { metadata: { ...template.metadata, name: `${name}-0` }, spec }),
    object("PersistentVolumeClaim", `storage-${name}-0`, { spec: claim?.spec }),
  ];
  await fixture.create({ apiVersion: "v1", kind: "List", items: [...items, ...created] });
  await fixture.patchStatus("pod", `${name}-0`, { phase: "Running" });
  return await plugin.run("adopt", `statefulset/${name}`, "--bucket=s3://bucket/db", ...flags);
}

const leftover = object("PersistentVolumeClaim", "storage-kvrocks-2", {
  spec: { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "1Gi" } } },
});
const SET = "  serviceName:";
const VOLUME = /    - metadata: [^]*/;

test.each<[string, string | RegExp, string, string[]?]>([
  ["has 3 replicas", SET, "  replicas: 3\n$&"],
  ["would be deleted", SET, "  persistentVolumeClaimRetentionPolicy: { whenDeleted: Delete }\n$&"],
  ["2 volumeClaimTemplates", VOLUME, "$&$&"],
  ["volumes of earlier pods", VOLUME, `$&---\n${JSON.stringify(leftover)}`],
  ["without subPath", "mountPath:", "subPath: db, $&"],
  ["hostNetwork", "      containers:", "      hostNetwork: true\n$&"],
  ["the name of the Service", "name: kvrocks", "$&-primary"],
  ["Add --durability", "", "", []],
  ['"wrong" not found', "", "", ["--durability=OnSync", "--secret=wrong"]],
])("adopt refuses with: %s", async (...[reason, from, to, flags]) => {
  const result = await adopt(from, to, flags);
  expect(result).toEqual({ code: 1, out: "", err: expect.stringContaining(reason) });
});

test.each<[string, string | RegExp, string, object]>([
  [
    "an HTTP probe",
    "tcpSocket: {",
    "httpGet: { path: /up,",
    { health: { http: "http://127.0.0.1:6666/up" } },
  ],
  ["a gRPC probe", "tcpSocket: { port: redis", "grpc: { port: 6666", { gate: "HoldStart" }],
  ["no listed port", / {10}ports:.*\n.*\n/, "", { health: { tcp: "127.0.0.1:6666" } }],
])("adopt takes a master with %s", async (_name, from, to, spec) => {
  const route = { ports: [{ port: 6666, targetPort: 8402 }] };
  expect(objectsOf((await adopt(from, to)).out)).toMatchObject([{ spec }, { spec: route }]);
});

test("the adopted member starts alone, and a forgotten Service is named", async () => {
  const { name, server } = fixture;
  const [resource = {}, service = {}] = objectsOf((await adopt()).out);
  expect(await fixture.isGone("mmc")).toBe(true);
  await server.kubectl(["delete", `sts/${name}`, `pod/${name}-0`]);
  await fixture.create(resource);
  await fixture.untilCondition("Reconciling", /^True/);
  const { spec } = await fixture.statefulSet();
  expect(spec).toMatchObject({ replicas: 1, serviceName: `${name}-members` });
  await fixture.startMembers(2);
  await server.kubectl([
    "label",
    "pod",
    "--all",
    "--overwrite",
    `app=${name}`,
    "metamaster.io/proxied-ports=6666",
  ]);
  await fixture.untilCondition("Degraded", /The Service meta\d+ can lead to standbys/);
  await fixture.create(service);
  await fixture.untilCondition("Degraded", /^False/);
  await fixture.patch("mmc", { spec: { durability: "OnSync" } });
  await fixture.untilCondition("Stalled", /First set its targetPort/);
  const renamed = { spec: { volumeClaimTemplate: { metadata: null } } };
  await expect(fixture.patch("mmc", renamed)).rejects.toThrow("metadata.name is immutable");
});

function requiring(key: string, operator: string, ...values: string[]): object {
  return { matchExpressions: [{ key, operator, values }] };
}

test("adopt warns only of the budgets and network policies that select the master", async () => {
  const app = fixture.name;
  const matching = {
    empty: {},
    label: { matchLabels: { app } },
    in: requiring("app", "In", "other", app),
    "not-in": requiring("app", "NotIn", "other"),
    "not-in-without-label": requiring("tier", "NotIn", "web"),
    exists: requiring("app", "Exists"),
    "does-not-exist": requiring("tier", "DoesNotExist"),
    both: { matchLabels: { app }, ...requiring("app", "Exists") },
  };
  const others = {
    "other-label": { matchLabels: { app: "other" } },
    "other-in": requiring("app", "In", "other"),
    "other-not-in": requiring("app", "NotIn", app),
    "other-exists": requiring("tier", "Exists"),
    "other-does-not-exist": requiring("app", "DoesNotExist"),
    "only-label": { matchLabels: { app }, ...requiring("tier", "Exists") },
    "only-expression": { matchLabels: { app: "other" }, ...requiring("app", "Exists") },
  };
  const selectors = { ...matching, ...others, missing: undefined };
  const items = Object.entries(selectors).flatMap(([name, selector]) => [
    object("PodDisruptionBudget", name, { apiVersion: "policy/v1", spec: { selector } }),
    object("NetworkPolicy", name, {
      apiVersion: "networking.k8s.io/v1",
      spec: { podSelector: selector },
    }),
  ]);
  await fixture.create({ apiVersion: "v1", kind: "List", items });

  const { err } = await adopt();
  const reported = (kind: string): string[] =>
    Object.keys(selectors).filter((name) => err.includes(`The ${kind} ${name} `));

  expect(reported("PodDisruptionBudget")).toEqual(Object.keys(matching));
  // Unlike a budget, a NetworkPolicy without a selector applies to all pods.
  expect(reported("NetworkPolicy")).toEqual([...Object.keys(matching), "missing"]);
});
