import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from "@jest/globals";
import { setTimeout as sleep } from "node:timers/promises";
import { OperatorFixture, type Json } from "./testing/operator-fixture.ts";
import { slowTest } from "../../e2e/tools/slow-test.ts";

let fixture: OperatorFixture;

beforeAll(async () => {
  fixture = await OperatorFixture.start();
}, 30 * 60_000);

afterAll(async () => await fixture?.server.stop());
beforeEach(async () => await fixture.beforeEach());
afterEach(async () => await fixture.afterEach());

const eventsWith = async (reason: string): Promise<string[]> =>
  (await fixture.events()).filter((event) => event.startsWith(`${reason} `));

const isSwitchoverRequested = async (): Promise<boolean> =>
  (await fixture.requestedTarget(0)) === 1;

test("an object of someone else is left alone, and the cluster is created once it is gone", async () => {
  const { name, server } = fixture;
  const metadata = { name, labels: { app: "another" } };
  await fixture.create({ apiVersion: "v1", kind: "ServiceAccount", metadata });
  await fixture.apply();
  await fixture.untilCondition("Ready", /^False NoPrimary There is no pod yet\. ServiceAccount /);
  expect(await fixture.condition("Degraded")).toContain(
    `True SpecNotApplied ServiceAccount ${name}: An object with this name exists, and the operator did not`,
  );
  expect(await fixture.isGone("statefulset")).toBe(true);
  expect((await fixture.get("serviceaccount"))["metadata"]).not.toHaveProperty("ownerReferences");
  expect(await eventsWith("SpecNotApplied")).toHaveLength(1);
  await server.kubectl(["delete", "serviceaccount", name]);
  await fixture.startMembers(1);
  await fixture.untilCondition("Degraded", /^False/);
});

const labels = { app: "another" };
const podSpec = { containers: [{ name: "other", image: "none" }] };
const selector = { matchLabels: labels };

test.each<[kind: string, suffix: string, apiVersion: string, fields: object]>([
  [
    "StatefulSet",
    "",
    "apps/v1",
    { spec: { selector, template: { metadata: { labels }, spec: podSpec } } },
  ],
  ["Service", "-primary", "v1", { spec: { ports: [{ port: 1 }] } }],
  [
    "RoleBinding",
    "",
    "rbac.authorization.k8s.io/v1",
    { roleRef: { apiGroup: "rbac.authorization.k8s.io", kind: "ClusterRole", name: "view" } },
  ],
  ["Lease", "", "coordination.k8s.io/v1", {}],
  ["Pod", "-7", "v1", { spec: podSpec }],
])(
  "nothing of a cluster is applied while someone else's %s has one of its names",
  async (kind, suffix, apiVersion, fields) => {
    const { name, server } = fixture;
    await fixture.create({ apiVersion, kind, metadata: { name: name + suffix }, ...fields });
    await fixture.apply({
      backup: { bucket: { url: `s3://backups/${name}` }, schedule: "0 * * * *" },
    });
    await fixture.untilCondition(
      "Degraded",
      new RegExp(`^True SpecNotApplied ${kind} ${name}${suffix}: An object with this name exists`),
    );
    const kinds =
      "serviceaccounts,roles,rolebindings,clusterrolebindings,services,pdb,leases,statefulsets,cronjobs,jobs";
    const ours = `--selector=metamaster.io/cluster=${name}`;
    expect(await server.kubectl(["get", kinds, ours, "--output=name"])).toBe("");
  },
);

test("a cluster whose objects would have the names of another cluster's objects is rejected", async () => {
  const { name } = fixture;
  await fixture.apply();
  await fixture.startMembers(1);
  await fixture.apply({}, `${name}-primary`);
  await fixture.untilCondition(
    "Degraded",
    new RegExp(
      `^True SpecNotApplied Service ${name}-primary: An object with this name belongs to the MetaMasterCluster ${name}\\.`,
    ),
    `${name}-primary`,
  );
  const service = await fixture.get("service", `${name}-primary`);
  expect(JSON.stringify(service)).toContain('"metamaster.io/serving":"true"');
});

test("a cluster stays encrypted or not, but its keys may move to another Secret", async () => {
  const url = `s3://my-bucket/default/${fixture.name}`;
  const withKeys = (name: string): Json => ({ url, encryption: { secretRef: { name } } });
  const refusal = /spec\.bucket: .*encryption can't be added or removed/;
  await fixture.apply({ bucket: { url } });
  await fixture.apply({ bucket: { url, region: "eu-central-1" } });
  await expect(fixture.apply({ bucket: withKeys("a") })).rejects.toThrow(refusal);
  const other = `${fixture.name}-encrypted`;
  for (const secret of ["a", "b"]) await fixture.apply({ bucket: withKeys(secret) }, other);
  await expect(fixture.apply({ bucket: { url } }, other)).rejects.toThrow(refusal);
});

test("an invalid pod template is reported with the field, until it is corrected", async () => {
  await fixture.apply(fixture.template({ image: null }));
  await fixture.untilCondition(
    "Ready",
    /^False NoPrimary There is no pod yet\. .*containers\[0\]\.image: Required value.*Correct spec\.template/,
  );
  expect((await eventsWith("SpecNotApplied")).join()).toContain("image: Required");
  const twice = ["a", "b"].map((value) => ({ name: "TWICE", value }));
  await fixture.apply(fixture.template({ env: twice }));
  await fixture.untilCondition("Degraded", /^True SpecNotApplied StatefulSet .*TWICE/);
  await fixture.apply(fixture.template({ imagePulPolicy: "Never" }));
  await fixture.untilCondition("Degraded", /imagePulPolicy: field not declared in schema/);
  await fixture.apply();
  await fixture.startMembers(3);
  await fixture.untilCondition("Degraded", /^False AsExpected/);
  await fixture.apply(fixture.template({}, { tolerations: "all" }));
  await fixture.untilCondition("Degraded", /^True SpecNotApplied StatefulSet /);
  expect(await fixture.condition("Ready")).toMatch(/^True AsExpected .* follows? it/);
});

test("Ready follows the Service's endpoints, and a node with an old Lease is named", async () => {
  const { name, pods, server } = fixture;
  await fixture.apply();
  const node = await startOnNode();
  await pods.serve([0, 1]);
  await fixture.untilCondition("Ready", /^False ServiceMisrouted .* some clients to meta\d+-1/);
  await pods.serve([]);
  await fixture.untilCondition("Ready", /^False ServiceMisrouted .* has no ready endpoint/);
  const metadata = { name: node, namespace: "kube-node-lease" };
  const spec = { renewTime: "2020-01-01T00:00:00.000000Z" };
  await fixture.create({ apiVersion: "coordination.k8s.io/v1", kind: "Lease", metadata, spec });
  pods.silence(0);
  await pods.serve([0]);
  await fixture.untilCondition(
    "Ready",
    /^False NoPrimary .* was primary, but doesn't answer: .* its Lease since 2020-01-01T/,
  );
  pods.setRole(1, "Primary", 9, 2);
  await pods.serve([1]);
  await fixture.untilCondition("Ready", /^True AsExpected .* \d of \d members are ready/);
  expect(await fixture.condition("Degraded")).toMatch(/^True NodeFailing .* its node /);
  // No kubelet runs, so the pod stays.
  await server.kubectl(["delete", "pod", `${name}-0`, "--wait=false"]);
  await server.kubectl(["annotate", "pod", `${name}-0`, "metamaster.io/new-volume=true"]);
  await fixture.until("the pod is gone", () => fixture.isPodGone(0));
});

test("if Kubernetes can't create pods, the conditions say why for as long as it is so", async () => {
  const { name } = fixture;
  await fixture.apply(fixture.template({}, { priorityClassName: name }));
  await fixture.untilCondition(
    "Degraded",
    /^True ResourceRefused Kubernetes can't create pods: .*no PriorityClass with name/,
  );
  expect(await fixture.condition("Ready")).toMatch(
    /^False NoPrimary There is no pod yet\. Kubernetes can't create pods: .*PriorityClass/,
  );
  expect(await eventsWith("ResourceRefused")).toHaveLength(1);
  await fixture.server.kubectl(["create", "priorityclass", name, "--value=1"]);
  await fixture.untilCondition("Degraded", /^False AsExpected/);
  const { annotations } = (await fixture.statefulSet()).metadata ?? {};
  expect(annotations).toHaveProperty(["metamaster.io/retry-at"]);
});

test("a resource in another namespace that names the same prefix has no effect", async () => {
  const { name, server } = fixture;
  await server.kubectl(["create", "namespace", "stranger"]);
  await fixture.apply({ bucket: { url: "s3://my-bucket" }, replicas: 0 }, "first", "stranger");
  await fixture.apply();
  await fixture.startMembers(3);
  await fixture.untilCondition("Degraded", /^False AsExpected/);
  const stranger = await fixture.cluster("first", "stranger");
  expect(JSON.stringify(stranger.status)).not.toContain(name);
  const noFinalizers = ["--type=merge", "-p", '{"metadata":{"finalizers":[]}}'];
  await fixture.operator.stop();
  await server.kubectl(["patch", "mmc", "first", "-n", "stranger", ...noFinalizers]);
});

test("the Service gets only fields that can't capture the traffic of others", async () => {
  const { name, server } = fixture;
  await fixture.apply();
  const stolen = { externalIPs: ["192.0.2.1"], loadBalancerIP: "192.0.2.1", externalName: "x.y" };
  for (const spec of [...Object.entries(stolen), ["type", "ExternalName"]]) {
    await expect(
      fixture.apply({ primaryService: { spec: Object.fromEntries([spec]) } }),
    ).rejects.toThrow(/spec\.primaryService\.spec\./);
  }
  // A patch is not validated strictly: the API server drops unknown fields.
  await fixture.patch("mmc", {
    spec: { primaryService: { spec: { ...stolen, type: "NodePort" } } },
  });
  const service = (): Promise<string> =>
    server.kubectl(["get", "service", `${name}-primary`, "-o", "jsonpath={.spec}"]);
  await fixture.until("the type is applied", async () => (await service()).includes("NodePort"));
  expect(await service()).not.toMatch(/192\.0\.2\.1|x\.y/);
});

/** Starts three members, the primary on a node that can be drained. Returns the node's name. */
async function startOnNode(): Promise<string> {
  const node = `${fixture.name}-node`;
  await fixture.create({ apiVersion: "v1", kind: "Node", metadata: { name: node } });
  await fixture.startMembers(3, node);
  await fixture.untilCondition("Ready", /^True AsExpected .* follows? it/);
  return node;
}

test("while the spec is invalid, nothing is applied, and the running members are looked after", async () => {
  const { name, server, pods, operator } = fixture;
  await fixture.apply();
  const node = await startOnNode();
  const applied = async (): Promise<unknown> => (await fixture.statefulSet()).spec;
  const before = await applied();
  await fixture.apply(fixture.template({}, { volums: [] }));
  await fixture.untilCondition("Degraded", /^True SpecNotApplied StatefulSet /);
  await fixture.apply({
    sidecar: { tls: { secretRef: { name: "tls" } } },
    ...fixture.template({ image: "another" }),
    replicas: 5,
    switchover: { target: `${name}-2` },
  });
  await fixture.untilCondition("Degraded", /^True SpecNotApplied spec\.sidecar\.tls is set/);
  expect(await fixture.condition("Ready")).toMatch(/^True AsExpected .* follows? it/);
  expect(await fixture.condition("Progressing")).toMatch(
    /^False Consequence The spec is not applied/,
  );

  await server.kubectl(["delete", "pdb", `${name}-members`]);
  await fixture.until(
    "the budget exists again",
    async () => !(await fixture.isGone("pdb", `${name}-members`)),
  );
  await server.kubectl(["cordon", node]);
  await fixture.until("a switchover is requested", isSwitchoverRequested);
  pods.setRole(0, "Standby", 9, 2);
  pods.setRole(1, "Primary", 9, 2);
  await fixture.untilCondition("PrimaryElected", new RegExp(`${name}-1 is primary in epoch 2`));
  await fixture.outdatePod(2);
  await sleep(3000);
  expect(await fixture.isPodGone(2)).toBe(false);
  pods.setRole(2, "Syncing", 9);
  await fixture.until("the broken standby is replaced", () => fixture.isPodGone(2));
  expect(await applied()).toEqual(before);

  await fixture.until("the operator is quiet", async () => {
    await fixture.expectNoWrites(1500);
    return true;
  });
  const reconciliations = async (): Promise<number> => {
    const { values } = await operator.metrics.reconciles.get();
    return values.reduce((sum, { value }) => sum + value, 0);
  };
  const countBefore = await reconciliations();
  await fixture.expectNoWrites(4000);
  expect((await reconciliations()) - countBefore).toBeLessThan(20);
  expect(await eventsWith("SpecNotApplied spec.sidecar.tls")).toHaveLength(1);

  await fixture.patch("mmc", { spec: { sidecar: { tls: null }, switchover: null } });
  await fixture.until(
    "the spec is applied",
    async () => (await fixture.statefulSet()).spec?.replicas === 5,
  );
  await fixture.untilCondition("Degraded", /^(?!.*spec\.sidecar\.tls)/);
});

slowTest(
  "a rejected template is retried ever less often, and a drained primary still hands over",
  async () => {
    const { name, server, operator } = fixture;
    await fixture.apply();
    const node = await startOnNode();
    const template = async (): Promise<unknown> => (await fixture.statefulSet()).spec?.template;
    const before = await template();
    await fixture.apply({ ...fixture.template({}, { volums: [] }), dataDirectory: "/elsewhere" });
    await fixture.untilCondition("Degraded", /^True SpecNotApplied StatefulSet /);
    expect(await template()).toEqual(before);
    await server.kubectl(["cordon", node]);
    await fixture.until("a switchover is requested", isSwitchoverRequested);
    await fixture.untilCondition(
      "Progressing",
      new RegExp(`^True SwitchingOver Switching over to ${name}-1`),
    );
    await sleep(4000);
    const { writes } = operator.writer;
    await sleep(10_000);
    expect(operator.writer.writes - writes).toBeLessThan(6);
    expect(await eventsWith("SpecNotApplied")).toHaveLength(1);
    await fixture.apply(fixture.template({ image: "another" }));
    await fixture.until(
      "the corrected template is accepted at once",
      async () => (await fixture.cluster()).status?.rollout?.state === "Preparing",
    );
  },
);

const switchoverEvents = async (): Promise<string[]> =>
  (await fixture.events()).filter((event) => /^(Switchover|ChangeBlocked)/.test(event)).toSorted();

slowTest(
  "a switchover that is refused several times is reported once for each reason",
  async () => {
    const { name, server } = fixture;
    await fixture.apply({ switchover: { target: `${name}-1` } });
    await fixture.startMembers(2);
    const refuse = async (reason: string): Promise<void> => {
      await fixture.until("the switchover is requested", isSwitchoverRequested);
      const annotations = [
        "metamaster.io/switchover-to-",
        `metamaster.io/switchover-refused=${reason}`,
      ];
      await server.kubectl(["annotate", "pod", `${name}-0`, ...annotations]);
    };
    const request = `SwitchoverRequested Switching over to ${name}-1, as requested in spec.switchover.`;
    const refusal = (reason: string): string =>
      `ChangeBlocked The primary refuses to switch over to ${name}-1: ${reason}. The operator repeats the request every 30 s.`;
    await refuse("no");
    await fixture.until(
      "the refusal is reported",
      async () => (await switchoverEvents()).length === 2,
    );
    await fixture.untilCondition("Progressing", /^True ChangeBlocked .*: no\. The operator/);
    const { resourceVersion } = (await fixture.cluster()).metadata;
    await sleep(20_000);
    await refuse("no");
    await sleep(5000);
    expect(await switchoverEvents()).toEqual([refusal("no"), request]);
    expect((await fixture.cluster()).metadata.resourceVersion).toBe(resourceVersion);
    await sleep(15_000);
    await refuse("never");
    await fixture.until(
      "the other reason is reported",
      async () => (await switchoverEvents()).length === 3,
    );
    expect(await switchoverEvents()).toEqual([refusal("never"), refusal("no"), request]);
    await fixture.untilCondition("Progressing", /: never\. The operator/);
  },
);

/** The volume of a member with 10Gi. */
async function createVolume(ordinal: number, requested: string): Promise<string> {
  const name = `data-${fixture.name}-${ordinal}`;
  await fixture.create({
    apiVersion: "v1",
    kind: "PersistentVolumeClaim",
    metadata: { name, labels: { "metamaster.io/cluster": fixture.name } },
    spec: {
      volumeName: name,
      accessModes: ["ReadWriteOnce"],
      resources: { requests: { storage: requested } },
    },
  });
  return name;
}

test("a volume that can't grow is reported once, and not requested again and again", async () => {
  await fixture.apply();
  await fixture.startMembers(1);
  const volume = await createVolume(0, "10Gi");
  const size = { volumeClaimTemplate: { spec: { resources: { requests: { storage: "20Gi" } } } } };
  await fixture.patch("mmc", { spec: size });
  const expected = new RegExp(`^True ResourceRefused ${volume} can't grow to 20Gi: `);
  await fixture.untilCondition("Degraded", expected);
  await sleep(1000);
  await fixture.expectNoWrites(4000);
  expect(await eventsWith("ResourceRefused")).toHaveLength(1);
});

slowTest(
  "a volume that is growing, or whose storage rejects that, is shown in the conditions",
  async () => {
    await fixture.apply();
    await fixture.startMembers(3);
    await fixture.untilCondition("Progressing", /^False AsExpected/);
    const volume = await createVolume(1, "20Gi");
    const setState = async (storage: string, types: readonly string[]): Promise<void> => {
      const conditions = types.map((type) => ({ type, status: "True", message: "as it is" }));
      await fixture.patchStatus("pvc", volume, {
        phase: "Bound",
        capacity: { storage },
        conditions,
      });
    };
    await setState("10Gi", ["FileSystemResizePending"]);
    const state = `${volume} has 10Gi of 20Gi`;
    await fixture.untilCondition(
      "Progressing",
      new RegExp(`^True Updating ${state}: its file system`),
    );
    await sleep(1000);
    await fixture.expectNoWrites(12_000);
    await setState("10Gi", ["ControllerResizeError"]);
    const rejected = new RegExp(`^True ResourceRefused ${state}: as it is`);
    await fixture.untilCondition("Degraded", rejected);
    expect(await fixture.events()).toContain(`ResourceRefused ${state}: as it is`);
    await setState("20Gi", []);
    await fixture.untilCondition("Degraded", /^False AsExpected/);
    expect(await fixture.condition("Progressing")).toMatch(/^False AsExpected/);
  },
);

test("events say why a drain is blocked, and why a pod is replaced", async () => {
  const { name, server } = fixture;
  const node = `${name}-node`;
  const spec = { unschedulable: true };
  await fixture.create({ apiVersion: "v1", kind: "Node", metadata: { name: node }, spec });
  await fixture.apply({ replicas: 1, primaryEviction: "AfterSwitchover" });
  await fixture.startMembers(1, node);
  await fixture.untilCondition(
    "Progressing",
    /^True DrainBlocked .* is cordoned, and there is no standby\. Increase spec\.replicas/,
  );
  expect(await eventsWith("DrainBlocked")).toHaveLength(1);
  await server.kubectl(["delete", "node", node]);
  await fixture.outdatePod(0);
  // Without a kubelet the pod stays in this state.
  await fixture.until("the pod is being deleted", async () =>
    JSON.stringify(await fixture.get("pod", `${name}-0`)).includes("deletionTimestamp"),
  );
  expect(await fixture.events(`${name}-0`, "Pod")).toEqual([
    expect.stringMatching(/^ReplacingPod Replacing .*previous pod template/),
  ]);
});
