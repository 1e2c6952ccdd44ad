import type { V1PodSpec } from "@kubernetes/client-node";
import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { startApiServer, type ApiServer } from "../../../e2e/cluster/api-server.ts";
import { eventually } from "../../../e2e/tools/wait.ts";
import { testCluster } from "../testing/test-cluster.ts";
import { claimTemplate } from "./claim-template.ts";
import { resourceRemedy } from "./resource-remedy.ts";
import { podTemplate } from "./stateful-set.ts";

const SIDECAR = "spec.sidecar.resources";
const WATCHDOG = "spec.sidecar.watchdogResources";
const master = (field: string): string => `resources.${field} of container master in spec.template`;
const all = (field: string): string =>
  `${WATCHDOG}.${field}, ${SIDECAR}.${field}, ${master(field)}`;
const STORAGE =
  "Change spec.volumeClaimTemplate.spec.resources.requests.storage, or the namespace's limit.";

const quota = (hard: object): object => ({ kind: "ResourceQuota", spec: { hard } });
const range = (limit: object): object => ({
  kind: "LimitRange",
  spec: { limits: [{ type: "Container", ...limit }] },
});

let server: ApiServer;
let count = 0;

beforeAll(async () => void (server = await startApiServer()), 30 * 60_000);
afterAll(async () => await server?.stop());

/** Returns a new namespace with this object. */
async function namespaceWith(rule: {
  readonly kind?: string;
  readonly spec?: object;
}): Promise<string> {
  const namespace = `limited${++count}`;
  const items = [
    { kind: "Namespace", metadata: { name: namespace } },
    { kind: "ServiceAccount", metadata: { name: "meta", namespace } },
    { ...rule, metadata: { name: "rule", namespace } },
  ].map((each) => ({ apiVersion: "v1", ...each }));
  await server.kubectl(
    ["create", "-f", "-"],
    JSON.stringify({ apiVersion: "v1", kind: "List", items }),
  );
  if (rule.spec !== undefined && "hard" in rule.spec) {
    // No controller runs that would count what is used.
    const { hard } = rule.spec;
    const used = Object.fromEntries(Object.keys(Object(hard)).map((name) => [name, "0"]));
    const patch = [
      "--subresource=status",
      "--type=merge",
      "-p",
      JSON.stringify({ status: { hard, used } }),
    ];
    await server.kubectl(["-n", namespace, "patch", "quota", "rule", ...patch]);
  }
  return namespace;
}

/** Undefined: the pod and its claim are admitted. */
async function remedyIn(namespace: string, spec: object): Promise<string | undefined> {
  const cluster = testCluster(spec);
  const pod = podTemplate(cluster, { image: "i", restartedAt: undefined }).spec as V1PodSpec;
  const volumes = [...(pod.volumes ?? []), { name: "data", emptyDir: {} }];
  const items = [
    claimTemplate(cluster),
    { apiVersion: "v1", kind: "Pod", metadata: { name: "meta-0" }, spec: { ...pod, volumes } },
  ];
  const list = JSON.stringify({ apiVersion: "v1", kind: "List", items });
  return await server
    .kubectl(["-n", namespace, "create", "--dry-run=server", "-f", "-"], list)
    .then(
      () => undefined,
      (error: unknown) => resourceRemedy(String(error), pod) ?? String(error),
    );
}

function specWith(resources: object, sidecar: object = {}): object {
  return {
    sidecar,
    template: { spec: { containers: [{ name: "master", image: "m", resources }] } },
  };
}

const small = { cpu: "50m", memory: "64Mi" };
const fitting = { requests: small, limits: small };

test.each<[string, object, string]>([
  [
    "a quota of CPU limits",
    quota({ "limits.cpu": "1" }),
    `Set ${WATCHDOG}.limits.cpu, ${SIDECAR}.limits.cpu.`,
  ],
  [
    "a small quota",
    quota({ "limits.memory": "1Gi" }),
    `Raise the quota, or lower ${all("limits.memory")}.`,
  ],
  ["a quota of storage", quota({ "requests.storage": "500Mi" }), STORAGE],
  ["a maximum of memory", range({ max: { memory: "512Mi" } }), `Set ${SIDECAR}.limits.memory.`],
  ["a maximum of CPU", range({ max: { cpu: "50m" } }), `Set ${SIDECAR}.limits.cpu.`],
  ["a minimum of CPU", range({ min: { cpu: "50m" } }), `Set ${WATCHDOG}.requests.cpu.`],
  [
    "a maximum for the pod",
    range({ type: "Pod", max: { memory: "1Gi" } }),
    `Set ${all("limits.memory")}.`,
  ],
  [
    "a ratio",
    range({ maxLimitRequestRatio: { memory: "2" } }),
    `Set ${WATCHDOG}.limits.memory, ${SIDECAR}.limits.memory.`,
  ],
  [
    "a maximum for claims",
    range({ type: "PersistentVolumeClaim", max: { storage: "500Mi" } }),
    STORAGE,
  ],
])("with %s the fields are named, and setting them helps", async (_what, rule, expected) => {
  const namespace = await namespaceWith(rule);
  expect(
    await eventually("the rule is in force", () => remedyIn(namespace, specWith(fitting))),
  ).toBe(expected);
  const corrected = {
    ...specWith(fitting, { resources: fitting, watchdogResources: fitting }),
    volumeClaimTemplate: { spec: { resources: { requests: { storage: "100Mi" } } } },
  };
  expect(await remedyIn(namespace, corrected)).toBeUndefined();
});
