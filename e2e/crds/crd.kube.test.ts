import { afterAll, beforeAll, describe, expect, test } from "@jest/globals";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parse } from "yaml";
import { customResourceDefinition } from "../../crds/src/crd.ts";
import { resource, type MetaMasterCluster } from "../../crds/src/resource.ts";
import { sidecarConfig } from "../../operator/src/objects/sidecar-config.ts";
import { loadConfig } from "../../sidecar/src/runtime/config/load-config.ts";
import { startApiServer, type ApiServer } from "../cluster/api-server.ts";
import { untilEstablished } from "../cluster/established.ts";
import { eventually } from "../tools/wait.ts";

type Json = Record<string, unknown>;

const quickstart = parse(
  readFileSync(join(import.meta.dirname, "..", "..", "examples", "quickstart.yaml"), "utf8"),
) as Json;

let server: ApiServer;

beforeAll(async () => {
  server = await startApiServer();
  await server.kubectl(["create", "-f", "-"], JSON.stringify(customResourceDefinition()));
  await untilEstablished(server, "metamasterclusters.metamaster.io");
}, 30 * 60_000);

afterAll(async () => {
  await server?.stop();
});

/**
 * Returns the resource of the quick start with another name and with changes at paths such as
 * `spec.bucket.url`. The value undefined removes a field.
 */
function variant(name: string, changes: Json = {}): Json {
  const copy = structuredClone(quickstart);
  (copy["metadata"] as Json)["name"] = name;
  for (const [path, value] of Object.entries(changes)) {
    const steps = path.split(".");
    const last = steps.pop() ?? "";
    let at = copy;
    for (const step of steps) at = (at[step] ??= {}) as Json;
    if (value === undefined) delete at[last];
    else at[last] = value;
  }
  return copy;
}

const apply = async (object: Json): Promise<Json> =>
  JSON.parse(
    await server.kubectl(["apply", "-o", "json", "-f", "-"], JSON.stringify(object)),
  ) as Json;

test("the API server sets the same defaults as the schema", async () => {
  const applied = await apply(variant("meta"));
  const parsed = resource.parse(variant("meta"));
  expect(applied["spec"]).toEqual(parsed.spec);
});

function masterWith(ports: readonly object[]): Json {
  return { name: "master", image: "m", ports: [{ containerPort: 8080 }, ...ports] };
}

test.each<[string, Json]>([
  ["one member", { "spec.replicas": 1 }],
  ["no successor", { "spec.failover.detection": "0s" }],
  ["a long delay", { "spec.wal.maxDelay": "1m" }],
  ["only the times of a health check", { "spec.health": { startupTimeout: "10m" } }],
  [
    "forty ports",
    {
      "spec.template.spec.containers": [
        masterWith(Array.from({ length: 39 }, (_, index) => ({ containerPort: 10_000 + index }))),
      ],
    },
  ],
])("a resource with %s gets the safe defaults", async (what, changes) => {
  expect((await apply(variant(what.replaceAll(" ", "-"), changes)))["spec"]).toMatchObject({
    durability: "OnReply",
    barrier: { waitFor: "Standby" },
    restoreInPlace: "Forbid",
  });
});

test("a stored resource keeps its values when a manifest without them is applied", async () => {
  const stored = { durability: "Async", barrier: { waitFor: "Bucket" }, restoreInPlace: "Allow" };
  await apply(variant("stored"));
  await server.kubectl([
    "patch",
    "mmc/stored",
    "--type=merge",
    "-p",
    JSON.stringify({ spec: stored }),
  ]);
  const applied = await apply(variant("stored", { "spec.replicas": 5 }));
  expect(applied["spec"]).toMatchObject({ ...stored, replicas: 5 });
});

test("kubectl scales the resource and shows its columns", async () => {
  await apply(variant("scaled"));
  await server.kubectl(["scale", "mmc/scaled", "--replicas=5"]);
  expect(await server.kubectl(["get", "mmc/scaled", "-o", "jsonpath={.spec.replicas}"])).toBe("5");
  const status = {
    status: { primary: "scaled-1", readyReplicas: 4, lag: "0.1s", phase: "Updating" },
  };
  await server.kubectl([
    "patch",
    "mmc/scaled",
    "--subresource=status",
    "--type=merge",
    "-p",
    JSON.stringify(status),
  ]);
  expect(await server.kubectl(["get", "mmc/scaled"])).toMatch(
    /NAME +PRIMARY +READY +DESIRED +DURABILITY +LAG +AGE +STATUS\nscaled +scaled-1 +4 +5 +OnReply +0\.1s +\S+ +Updating/,
  );
});

const container = (name: string): Json => ({ name, image: "x" });

describe("the API server refuses", () => {
  test.each<[string, Json, RegExp]>([
    [
      "a name that is too long",
      { "metadata.name": "m".repeat(41) },
      /must have at most 40 characters/,
    ],
    ["a name that starts with a digit", { "metadata.name": "1meta" }, /start with a letter/],
    ["a negative number of replicas", { "spec.replicas": -1 }, /greater than or equal to 0/],
    ["no bucket", { "spec.bucket": undefined }, /spec\.bucket: Required value/],
    ["a folder as the bucket", { "spec.bucket.url": "file:///bucket" }, /spec\.bucket\.url/],
    [
      "credentials in the endpoint",
      { "spec.bucket.endpoint": "http://a:b@c" },
      /spec\.bucket\.endpoint/,
    ],
    [
      "a template without the master container",
      { "spec.template.spec.containers": [container("web")] },
      /must contain the container that masterContainer names/,
    ],
    [
      "a container named like the sidecar",
      { "spec.template.spec.containers": [container("master"), container("metamaster")] },
      /which the operator adds/,
    ],
    [
      "a container named like the watchdog",
      { "spec.template.spec.containers": [container("master"), container("metamaster-watchdog")] },
      /which the operator adds/,
    ],
    [
      "a reserved label",
      { "spec.template.metadata": { labels: { "metamaster.io/role": "primary" } } },
      /template\.metadata\.labels: .*must not contain keys that begin with metamaster\.io/,
    ],
    [
      "a reserved annotation",
      { "spec.template.metadata": { annotations: { "metamaster.io/switchover-to": "a" } } },
      /template\.metadata\.annotations: .*must not contain keys/,
    ],
    [
      "an init container named like the sidecar",
      { "spec.template.spec.initContainers": [container("metamaster")] },
      /which the operator adds/,
    ],
    [
      "an init container named like the watchdog",
      { "spec.template.spec.initContainers": [container("metamaster-watchdog")] },
      /which the operator adds/,
    ],
    [
      "a volume named like the data volume",
      { "spec.template.spec.volumes": [{ name: "data", emptyDir: {} }] },
      /volumes must not be named data/,
    ],
    [
      "a volume with a reserved name",
      { "spec.template.spec.volumes": [{ name: "metamaster-tmp" }] },
      /volumes must not be named data or metamaster-/,
    ],
    ["hostPID", { "spec.template.spec.hostPID": true }, /hostPID must not be true/],
    [
      "hostNetwork",
      { "spec.template.spec.hostNetwork": true },
      /template\.spec\.hostNetwork: .*must not be true.*; remove it/,
    ],
    [
      "a container with the port of the sidecar",
      {
        "spec.template.spec.containers": [
          { ...container("master"), ports: [{ containerPort: 8400 }] },
        ],
      },
      /ports: Invalid value: .*must not contain a containerPort from 8399 .* another port/,
    ],
    [
      "an init container with the port of the sidecar",
      {
        "spec.template.spec.initContainers": [
          {
            ...container("first"),
            ports: [{ containerPort: 1 }, { containerPort: 8399, protocol: "TCP" }],
          },
        ],
      },
      /ports: Invalid value: .*must not contain a containerPort from 8399 .* another port/,
    ],
    [
      "separate process namespaces",
      { "spec.template.spec.shareProcessNamespace": false },
      /shareProcessNamespace must not be false/,
    ],
    [
      "a restart policy other than Always",
      { "spec.template.spec.restartPolicy": "Never" },
      /must be Always/,
    ],
    [
      "a service account",
      { "spec.template.spec.serviceAccountName": "me" },
      /serviceAccount\.name/,
    ],
    [
      "a termination grace period",
      { "spec.template.spec.terminationGracePeriodSeconds": 5 },
      /stop\.grace/,
    ],
    [
      "a template without containers",
      { "spec.template.spec.containers": [] },
      /should have at least 1 items/,
    ],
    ["an absolute path", { "spec.databases": ["/a"] }, /below dataDirectory/],
    ["a path outside the data directory", { "spec.exclude": ["b/../../a"] }, /below dataDirectory/],
    [
      "a lease that is too short",
      { "spec.failover": { leaseDuration: "10ms" } },
      /between 1s and 10m/,
    ],
    [
      "a fraction of a second",
      { "spec.failover": { leaseDuration: "15500ms" } },
      /leaseDuration must be whole seconds/,
    ],
    ["a tiny detection", { "spec.failover": { detection: "100ms" } }, /0s or at least 300ms/],
    [
      "the default durability without a port",
      { "spec.template.spec.containers": [{ name: "master", image: "m" }] },
      /lists none; list the ports.* OnSync .* Async/,
    ],
    [
      "the default durability with a UDP port",
      { "spec.template.spec.containers": [masterWith([{ containerPort: 53, protocol: "UDP" }])] },
      /only TCP replies.* OnSync .* Async/,
    ],
    ["too little space for WALs", { "spec.wal": { maxRetained: "1MiB" } }, /between 16MiB and/],
    [
      "a label that no pod could have",
      { "spec.inheritedMetadata.labels": { "my team": "a" } },
      /correct the key/,
    ],
    [
      "an inherited label that would switch off a Service",
      { "spec.inheritedMetadata.labels": { "service.kubernetes.io/service-proxy-name": "a" } },
      /must not have keys of kubernetes.io/,
    ],
    [
      "a variable that overrides the spec",
      { "spec.sidecar.env": [{ name: "METAMASTER_DURABILITY", value: "Async" }] },
      /would override the spec/,
    ],
    [
      "annotations for an existing ServiceAccount",
      { "spec.serviceAccount": { name: "mine", annotations: { a: "b" } } },
      /annotate it yourself/,
    ],
    ["a duration in days", { "spec.checkpoint": { interval: "1d" } }, /spec\.checkpoint\.interval/],
    [
      "two health checks",
      { "spec.health": { tcp: "localhost:1", http: "http://localhost" } },
      /at most one of exec, http and tcp/,
    ],
    [
      "a recovery without backups",
      { "spec.bootstrap": { from: { backup: "latest" } } },
      /bootstrap\.from without url restores from backup\.bucket/,
    ],
    [
      "a source with a store's settings, but no URL",
      { "spec.bootstrap": { from: { region: "eu-west-1" } } },
      /the settings of a store need url/,
    ],
    [
      "a volume without a size",
      { "spec.volumeClaimTemplate": { spec: {} } },
      /resources: Required value/,
    ],
    [
      "an unknown policy",
      { "spec.deletionPolicy": "Keep" },
      /supported values: "Delete", "Retain"|supported values: "Retain", "Delete"/,
    ],
  ])("%s", async (_what, changes, message) => {
    await expect(apply(variant("wrong", changes))).rejects.toThrow(message);
  });
});

describe("the API server refuses an update to", () => {
  test.each<[string, Json, RegExp]>([
    ["the bucket", { "spec.bucket.url": "s3://other/prefix" }, /spec\.bucket\.url: .*is immutable/],
    [
      "the bootstrap type",
      { "spec.bootstrap": { type: "Adopt" } },
      /spec\.bootstrap\.type: .*is immutable/,
    ],
  ])("%s", async (_what, changes, message) => {
    await apply(variant("fixed"));
    await expect(apply(variant("fixed", changes))).rejects.toThrow(message);
  });

  test.each(["New", "Adopt"])("but accepts any change of bootstrap.from with %s", async (type) => {
    const backup = { bucket: { url: "s3://backups/a" }, schedule: "@daily" };
    for (const from of [undefined, { backup: "lastest" }, { url: "s3://a/b" }, {}, undefined]) {
      await apply(
        variant(`from-${type.toLowerCase()}`, {
          "spec.backup": backup,
          "spec.bootstrap": { type, from },
        }),
      );
    }
  });

  test("but accepts another size and class of volume", async () => {
    await apply(variant("grows"));
    await apply(
      variant("grows", { "spec.volumeClaimTemplate.spec.resources.requests.storage": "100Gi" }),
    );
    await apply(variant("grows", { "spec.volumeClaimTemplate.spec.storageClassName": "other" }));
  });
});

test("the API server accepts ports that don't conflict with the sidecar", async () => {
  const ports = [
    { name: "rpc", containerPort: 9500, hostPort: 8400, hostIP: "10.0.0.1" },
    { containerPort: 8400, protocol: "UDP" },
  ];
  const containers = [
    { ...container("master"), ports },
    { ...container("none"), ports: [] },
    { ...container("null"), ports: null },
  ];
  const initContainers = [{ ...container("first"), ports: [{ containerPort: 1, protocol: null }] }];
  const changes = { containers, initContainers, hostNetwork: false, tolerations: null };
  const applied = await apply(
    variant("ports", {
      "spec.durability": "Async",
      ...Object.fromEntries(
        Object.entries(changes).map(([key, value]) => [`spec.template.spec.${key}`, value]),
      ),
    }),
  );
  const [master] = resource.parse(applied).spec.template.spec.containers;
  expect(master?.ports).toEqual(ports);
});

const definition = (rules: boolean): string =>
  JSON.stringify(customResourceDefinition(), (key, value: unknown) =>
    key === "x-kubernetes-validations" && !rules ? undefined : value,
  );

test("a resource that violates a newer rule can still be scaled", async () => {
  await server.kubectl(
    ["apply", "--server-side", "--force-conflicts", "-f", "-"],
    definition(false),
  );
  const ports = [{ name: "http", containerPort: 8400 }];
  const old = variant("old", {
    "spec.template.spec.hostNetwork": true,
    "spec.template.spec.containers": [{ ...container("master"), ports }],
  });
  // The API server needs a moment to use the new definition.
  await eventually("the resource is accepted", () => apply(old), { timeoutMs: 30_000 });
  await server.kubectl(
    ["apply", "--server-side", "--force-conflicts", "-f", "-"],
    definition(true),
  );
  const another = JSON.stringify({ ...old, metadata: { name: "new" } });
  await eventually(
    "the rule is in force",
    async () => {
      const dryRun = server.kubectl(["apply", "--dry-run=server", "-f", "-"], another);
      return await dryRun.then(
        () => false,
        (error: unknown) => String(error).includes("hostNetwork"),
      );
    },
    { timeoutMs: 30_000 },
  );
  await server.kubectl(["scale", "mmc/old", "--replicas=5"]);
  const status = JSON.stringify({ status: { primary: "old-0" } });
  await server.kubectl([
    "patch",
    "mmc",
    "old",
    "--subresource=status",
    "--type=merge",
    "-p",
    status,
  ]);
  await server.kubectl([
    "patch",
    "mmc",
    "old",
    "--type=merge",
    "-p",
    '{"metadata":{"finalizers":[]}}',
  ]);
});

/** Whether the sidecar accepts the configuration that the operator generates. */
async function sidecarAccepts(object: Json): Promise<boolean> {
  const folder = mkdtempSync(join(tmpdir(), "metamaster-config-"));
  try {
    const file = join(folder, "metamaster.yaml");
    writeFileSync(file, sidecarConfig(resource.parse(object) as MetaMasterCluster));
    await loadConfig({ file, assignments: [], environment: { METAMASTER_ELECTION_POD_UID: "u" } });
    return true;
  } catch {
    return false;
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

test.each([
  ["1s", true],
  ["6s", true],
  ["6000ms", true],
  ["6500ms", false],
  ["10m", true],
  ["11m", false],
])(
  "the API server and the sidecar agree on a lease of %s (accepted: %s)",
  async (leaseDuration, expected) => {
    const object = variant("lease", { "spec.failover": { leaseDuration } });
    expect(await sidecarAccepts(object)).toBe(expected);
    const applied = server.kubectl(
      ["apply", "--dry-run=server", "-f", "-"],
      JSON.stringify(object),
    );
    if (expected) expect(await applied).toMatch(/lease created|lease configured|lease unchanged/);
    else await expect(applied).rejects.toThrow(/spec\.failover/);
  },
);
