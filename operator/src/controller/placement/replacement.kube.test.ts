import { KubeConfig, KubernetesObjectApi, type V1StatefulSet } from "@kubernetes/client-node";
import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { startApiServer, type ApiServer } from "../../../../e2e/cluster/api-server.ts";
import { eventually } from "../../../../e2e/tools/wait.ts";
import { ApiLookup } from "../../kube/api-lookup.ts";
import { testMember } from "../../testing/test-members.ts";
import { replacementObstacle, type ReplacementDeps } from "./replacement-obstacle.ts";

// Each case has a namespace with one member. Its pod uses 1 CPU, and its volume 10Gi.
let server: ApiServer;
let api: KubernetesObjectApi;
let lookup: ApiLookup;
let count = 0;
const node = { apiVersion: "v1", kind: "Node", metadata: { name: "own" } };

beforeAll(async () => {
  server = await startApiServer();
  const kubeConfig = new KubeConfig();
  kubeConfig.loadFromFile(server.kubeconfig);
  api = kubeConfig.makeApiClient(KubernetesObjectApi);
  lookup = new ApiLookup(kubeConfig);
}, 30 * 60_000);

afterAll(async () => await server?.stop());

interface Case {
  readonly cpu?: string;
  /** The member gets a new volume with these fields. */
  readonly volume?: { readonly storage: string; readonly storageClassName?: string };
  readonly namespaceLabels?: Readonly<Record<string, string>>;
  /** The name of an entry, its limit and its use. */
  readonly quota?: readonly [string, string, string];
  readonly object?: (namespace: string) => object;
}

const podSpec = (cpu: string) => ({
  containers: [{ name: "master", image: "m", resources: { requests: { cpu }, limits: { cpu } } }],
});
const claimSpec = ({ storage, storageClassName = "manual" }: NonNullable<Case["volume"]>) => ({
  accessModes: ["ReadWriteOnce"],
  storageClassName,
  resources: { requests: { storage } },
});
const limitRange = (namespace: string): object => ({
  apiVersion: "v1",
  kind: "LimitRange",
  metadata: { name: "limits", namespace },
  spec: { limits: [{ type: "Container", max: { cpu: "500m" } }] },
});
const deadWebhook = (namespace: string): object => ({
  apiVersion: "admissionregistration.k8s.io/v1",
  kind: "ValidatingWebhookConfiguration",
  metadata: { name: namespace },
  webhooks: [
    {
      name: "policy.example.com",
      admissionReviewVersions: ["v1"],
      sideEffects: "None",
      clientConfig: { url: "https://127.0.0.1:1" },
      namespaceSelector: { matchLabels: { "kubernetes.io/metadata.name": namespace } },
      rules: [
        { apiGroups: [""], apiVersions: ["v1"], operations: ["CREATE"], resources: ["pods"] },
      ],
    },
  ],
});
const restricted = { "pod-security.kubernetes.io/enforce": "restricted" };
const storageQuota = ["requests.storage", "30Gi", "30Gi"] as const;

test.each<[string, Case, RegExp]>([
  ["nothing objects", {}, /^none$/],
  ["the template is invalid", { cpu: "-1" }, /refuses the new pod: Pod is invalid/],
  ["Pod Security forbids it", { namespaceLabels: restricted }, /violates PodSecurity/],
  ["a webhook is down", { object: deadWebhook }, /failed calling webhook/],
  ["a LimitRange forbids it", { object: limitRange }, /maximum cpu usage/],
  ["the quota of pods is full", { quota: ["pods", "3", "3"] }, /^none$/],
  ["the quota of pods was lowered", { quota: ["count/pods", "2", "3"] }, /exceeded quota/],
  ["the quota of CPU is full", { quota: ["limits.cpu", "3", "3"] }, /^none$/],
  ["it grows within the quota", { cpu: "1100m", quota: ["cpu", "3100m", "3"] }, /^none$/],
  ["it outgrows the quota", { cpu: "1101m", quota: ["cpu", "3100m", "3"] }, /exceeded quota/],
  ["a quota needs a limit", { quota: ["limits.memory", "1Gi", "0"] }, /must specify/],
  ["the quota of storage is full", { volume: { storage: "10Gi" }, quota: storageQuota }, /^none$/],
  [
    "its new volume outgrows the quota",
    { volume: { storage: "11Gi" }, quota: storageQuota },
    /refuses the new volume claim: .*exceeded quota/,
  ],
  [
    "its new volume has an unknown class",
    { volume: { storage: "1Gi", storageClassName: "typo" } },
    /StorageClass typo doesn't exist/,
  ],
])("the obstacle to replacing a pod if %s", async (_name, given, expected) => {
  const namespace = `case-${++count}`;
  const create = async <T extends object>(kind: string, name: string, fields: T) =>
    await api.create({ apiVersion: "v1", kind, metadata: { name, namespace }, ...fields });
  const created = await create("Namespace", namespace, {});
  const pod = await create("Pod", "m-0", { spec: { ...podSpec("1"), nodeName: "own" } });
  const claim = { spec: claimSpec({ storage: "10Gi" }) };
  await api.replace({
    ...created,
    metadata: { name: namespace, labels: { ...given.namespaceLabels } },
  });
  if (given.object !== undefined) await api.create(given.object(namespace));
  if (given.quota !== undefined) {
    const [name, limit, use] = given.quota;
    const hard = { [name]: limit };
    await create("ResourceQuota", "quota", { spec: { hard } });
    // No controller runs that would count.
    const status = JSON.stringify({ status: { hard, used: { [name]: use } } });
    const patch = ["--subresource=status", "--type=merge", "-p", status];
    await server.kubectl(["patch", "quota", "quota", "-n", namespace, ...patch]);
  }
  const set: V1StatefulSet = {
    metadata: { name: "m", namespace, uid: "uid" },
    spec: {
      selector: {},
      template: { spec: podSpec(given.cpu ?? "1") },
      volumeClaimTemplates: [
        { metadata: { name: "data" }, spec: claimSpec(given.volume ?? { storage: "10Gi" }) },
      ],
    },
  };
  const store = { get: (kind: string) => (kind === "Node" ? node : claim), list: () => [node] };
  const member = testMember(0, "Standby", { pod });
  const replacement = { member, members: [member], withVolume: given.volume !== undefined, set };
  // Admission learns of new objects through watches.
  await eventually(`the obstacle is ${String(expected)}`, async () => {
    const deps = { store, lookup } as unknown as ReplacementDeps;
    expect((await replacementObstacle(replacement, deps)) ?? "none").toMatch(expected);
    return true;
  });
  expect(await server.api.list("pod", "", namespace)).toHaveLength(1);
  expect(await server.api.list("pvc", "", namespace)).toEqual([]);
});
