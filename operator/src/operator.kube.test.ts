import type { V1PodDisruptionBudget, V1Service } from "@kubernetes/client-node";
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from "@jest/globals";
import { setTimeout as sleep } from "node:timers/promises";
import { isEvicted } from "../../e2e/cluster/eviction.ts";
import { OperatorFixture } from "./testing/operator-fixture.ts";

let fixture: OperatorFixture;

beforeAll(async () => {
  fixture = await OperatorFixture.start();
}, 30 * 60_000);

afterAll(async () => await fixture?.server.stop());
beforeEach(async () => await fixture.beforeEach());
afterEach(async () => await fixture.afterEach());

const replicas = async (): Promise<number | undefined> =>
  (await fixture.statefulSet()).spec?.replicas;

test("the operator creates the objects of a cluster, restores them after changes, and is quiet otherwise", async () => {
  const { name, server } = fixture;
  await fixture.apply();
  await fixture.startMembers(3);
  expect(await replicas()).toBe(3);
  const service = (await fixture.get("service", `${name}-primary`)) as V1Service;
  expect(service.spec?.selector).toEqual({
    "metamaster.io/cluster": name,
    "metamaster.io/serving": "true",
  });
  await fixture.untilCondition("Ready", /^True AsExpected .* follows? it/);
  await fixture.untilCondition("Progressing", /^False AsExpected/);
  expect(await server.kubectl(["get", "mmc", name, "--no-headers"])).toMatch(
    new RegExp(`^${name} +${name}-0 +3 +3 .* Healthy`),
  );
  await sleep(3000);
  await fixture.expectNoWrites(25_000);
  await server.kubectl(["delete", "service", `${name}-primary`]);
  await fixture.until(
    "the Service exists again",
    async () => !(await fixture.isGone("service", `${name}-primary`)),
  );
  await fixture.patch("service", { spec: { selector: { typo: "1" } } }, `${name}-primary`);
  await fixture.until("the selector is restored", async () => {
    const edited = (await fixture.get("service", `${name}-primary`)) as V1Service;
    return edited.spec?.selector?.["typo"] === undefined;
  });
  await fixture.patch("pdb", { spec: { minAvailable: 0 } }, `${name}-members`);
  await fixture.until("the budget is restored", async () => {
    const budget = (await fixture.get("pdb", `${name}-members`)) as V1PodDisruptionBudget;
    return budget.spec?.minAvailable === 2;
  });
});

test("one budget replaces those of 0.3.0, and keeps the primary while no standby could take over", async () => {
  const { name, server, pods } = fixture;
  const labels = { "metamaster.io/cluster": name };
  for (const role of ["primary", "standby"]) {
    await fixture.create({
      apiVersion: "policy/v1",
      kind: "PodDisruptionBudget",
      metadata: {
        name: `${name}-${role}`,
        labels: { ...labels, "app.kubernetes.io/managed-by": "metamaster-operator" },
      },
      spec: { minAvailable: 1, selector: { matchLabels: labels } },
    });
  }
  const untilBudgets = (expected: readonly number[]): Promise<void> =>
    fixture.until(`the budgets demand ${expected.join()} pods`, async () => {
      const all = await server.api.list("pdb", `metamaster.io/cluster=${name}`);
      const demands = all.map(({ spec }: V1PodDisruptionBudget) => spec?.minAvailable);
      return demands.join() === expected.join();
    });
  await fixture.apply({ gate: "HoldStart", replicas: 2 });
  await fixture.startMembers(2);
  const conditions = [{ type: "Ready", status: "True" }];
  await fixture.patchStatus("pod", `${name}-0`, { conditions });
  await fixture.patchStatus("pod", `${name}-1`, { phase: "Pending" });
  await untilBudgets([0]);

  pods.report(1, { canTakeOver: false });
  await untilBudgets([1]);
  expect(await isEvicted(server, `${name}-0`)).toBe(false);

  // No controller has given the budget a status, so it allows no eviction. Kubernetes ignores that
  // for a Pending pod, which is why the budget can't protect a standby with `HoldStart`.
  expect(await isEvicted(server, `${name}-1`)).toBe(true);
});

test("values that the API server normalizes are not applied again and again", async () => {
  const { name, server } = fixture;
  const container = {
    resources: { requests: { cpu: 0.1 }, limits: { cpu: "1000m", memory: "1024Mi" } },
    env: [{ name: "EMPTY", value: "" }],
    envFrom: [],
    command: null,
    volumeMounts: [],
  };
  const switchover = { target: `${name}-1` };
  await fixture.apply({ ...fixture.template(container, { tolerations: [] }), switchover });
  await fixture.startMembers(2);
  await fixture.until(
    "a switchover is requested",
    async () => (await fixture.requestedTarget(0)) === 1,
  );
  await sleep(3000);
  await fixture.expectNoWrites(5000);
  await fixture.patch("mmc", { spec: { switchover: null } });
  await server.kubectl(["scale", "mmc", name, "--replicas=2"]);
  await fixture.until("there are two replicas", async () => (await replicas()) === 2);
  await server.kubectl(["annotate", "mmc", name, "metamaster.io/restarted-at=now"]);
  await fixture.until("the standby is replaced", () => fixture.isPodGone(1));
});

test("scaling out is immediate, scaling in waits until the primary remains", async () => {
  const { name, server, pods } = fixture;
  await fixture.apply();
  await fixture.startMembers(3);
  await server.kubectl(["scale", "mmc", name, "--replicas=5"]);
  await fixture.until("there are five replicas", async () => (await replicas()) === 5);
  await fixture.setRevision("r1");
  pods.setRole(0, "Standby", 9);
  pods.setRole(2, "Primary", 9, 2);
  await server.kubectl(["scale", "mmc", name, "--replicas=2"]);
  await fixture.until("a switchover to a remaining member is requested", async () =>
    [0, 1].includes((await fixture.requestedTarget(2)) ?? -1),
  );
  expect(await replicas()).toBe(5);
  pods.setRole(2, "Standby", 9, 3);
  pods.setRole(0, "Primary", 9, 3);
  await fixture.until("there are two replicas", async () => (await replicas()) === 2);
  expect(await fixture.events()).toContain("Scaling Scaling from 5 to 2 members.");
});

test("a rollout switches over to a canary, and replaces the other pods once it has served", async () => {
  const { name, pods } = fixture;
  await fixture.apply({ update: { minReady: "0s" } });
  await fixture.startMembers(3);
  await fixture.patch("mmc", { spec: fixture.template({ image: "next" }) });
  await fixture.createCanary();
  await fixture.until(
    "the switchover is requested",
    async () => (await fixture.requestedTarget(0)) === 1,
  );
  pods.setRole(0, "Standby", 9, 2);
  pods.setRole(1, "Primary", 9, 2);
  for (const ordinal of [2, 0]) {
    await fixture.until(`standby ${ordinal} is replaced`, () => fixture.isPodGone(ordinal));
    expect(await fixture.offeredImage()).toBe("next");
    await pods.create(ordinal, "r2");
  }
  await fixture.untilCondition("Progressing", /^False AsExpected/);
  expect(await fixture.get("pod", `${name}-1`)).not.toHaveProperty([
    "metadata",
    "annotations",
    "metamaster.io/canary",
  ]);
  expect(await fixture.events()).toContain(
    `ReplacingPod Replacing ${name}-2, which has the previous pod template.`,
  );
});

test("a spec that turns invalid while the canary is created takes the unproven template back", async () => {
  await fixture.apply();
  await fixture.startMembers(3);
  const good = await fixture.offeredImage();
  await fixture.patch("mmc", { spec: fixture.template({ image: "next" }) });
  await fixture.until("a standby is replaced", () => fixture.isPodGone(1));
  expect(await fixture.offeredImage()).toBe("next");
  await fixture.patch("mmc", { spec: { sidecar: { tls: { secretRef: { name: "tls" } } } } });
  await fixture.until(
    "the good template is back",
    async () => (await fixture.offeredImage()) === good,
  );
});

test("a requested switchover is made once, and again only if it is requested again", async () => {
  const { name, server, pods } = fixture;
  await fixture.apply({ switchover: { target: `${name}-1`, maxLag: "2s" } });
  await fixture.startMembers(3);
  const isRequested = async (): Promise<boolean> => (await fixture.requestedTarget(0)) === 1;
  await fixture.until("the switchover is requested", isRequested);
  pods.setRole(0, "Standby", 9, 2);
  pods.setRole(1, "Primary", 9, 2);
  await fixture.untilCondition("Progressing", /^False AsExpected/);
  // A failover back to the old primary.
  pods.setRole(0, "Primary", 10, 3);
  pods.setRole(1, "Standby", 10, 3);
  await fixture.until(
    "the status has the failover",
    async () => (await fixture.cluster()).status?.primary === `${name}-0`,
  );
  await server.kubectl(["annotate", "pod", `${name}-0`, "metamaster.io/switchover-to-"]);
  await sleep(2500);
  expect(await fixture.requestedTarget(0)).toBeUndefined();
  await fixture.patch("mmc", { spec: { switchover: { requestedAt: "again" } } });
  await fixture.until("the switchover is requested again", isRequested);
  const refused = "metamaster.io/switchover-refused=no";
  await server.kubectl(["annotate", "pod", `${name}-0`, "metamaster.io/switchover-to-", refused]);
  await fixture.until("an event has the refusal", async () =>
    (await fixture.events()).some((event) => event.includes(`switch over to ${name}-1: no.`)),
  );
  expect(await fixture.requestedTarget(0)).toBeUndefined();
  expect(await fixture.events()).toContain(`PrimaryChanged ${name}-1 is primary in epoch 2.`);
});

test("the operator continues after an outage of the API server", async () => {
  const { name, server } = fixture;
  await fixture.apply();
  await fixture.startMembers(1);
  await server.crash();
  await sleep(2000);
  await server.boot();
  await server.kubectl(["scale", "mmc", name, "--replicas=2"]);
  await fixture.until("there are two replicas", async () => (await replicas()) === 2);
});

test("an operator that restarts writes nothing if nothing has changed", async () => {
  await fixture.apply();
  await fixture.startMembers(1);
  await sleep(2500);
  await fixture.restartOperator();
  await sleep(3000);
  expect([fixture.operator.writer.writes, fixture.logged]).toEqual([0, []]);
});

test("an upgraded operator leaves the members alone until the user asks for a restart", async () => {
  const { name, server } = fixture;
  const sidecarImage = async (): Promise<string | undefined> =>
    (await fixture.statefulSet()).spec?.template.spec?.initContainers?.[0]?.image;
  await fixture.apply();
  await fixture.startMembers(3);
  expect(await sidecarImage()).toBe("metamaster:test");
  const before = (await fixture.statefulSet()).metadata?.generation;
  await fixture.restartOperator("metamaster:next");
  await fixture.untilCondition("Progressing", /run the sidecar metamaster:test/);
  expect((await fixture.statefulSet()).metadata?.generation).toBe(before);
  await server.kubectl(["annotate", "mmc", name, "metamaster.io/restarted-at=now"]);
  await fixture.until(
    "the template has the new image",
    async () => (await sidecarImage()) === "metamaster:next",
  );
});

test("an operator that is no longer the leader writes nothing", async () => {
  const service = `${fixture.name}-primary`;
  await fixture.apply();
  await fixture.startMembers(1);
  fixture.isLeader = false;
  await sleep(500);
  await fixture.server.kubectl(["delete", "service", service]);
  await fixture.expectNoWrites(3000);
  expect(await fixture.isGone("service", service)).toBe(true);
  fixture.isLeader = true;
  await fixture.until(
    "the Service exists again",
    async () => !(await fixture.isGone("service", service)),
  );
});

test("for another storage class the StatefulSet is created again, and keeps its pods and sidecar", async () => {
  await fixture.apply({ replicas: 1 });
  await fixture.startMembers(1);
  await fixture.restartOperator("metamaster:next");
  const before = await fixture.statefulSet();
  const volumeClaimTemplate = { spec: { storageClassName: "fast" } };
  await fixture.patch("mmc", { spec: { volumeClaimTemplate } });
  await fixture.until(
    "the StatefulSet is deleted without its pods",
    async () => (await fixture.statefulSet()).metadata?.finalizers?.includes("orphan") === true,
  );
  // As the garbage collector does.
  await fixture.patch("statefulset", { metadata: { finalizers: [] } });
  await fixture.until("it exists again", async () => {
    const { spec } = await fixture.statefulSet();
    return spec?.volumeClaimTemplates?.[0]?.spec?.storageClassName === "fast";
  });
  expect((await fixture.statefulSet()).spec?.template).toEqual(before.spec?.template);
  expect(await fixture.isPodGone(0)).toBe(false);
});

test("the status says that members share a zone, unless they can't use the other one", async () => {
  const { name, pods } = fixture;
  const nodes = ["east", "east", "west"].map((zone, index) => ({
    apiVersion: "v1",
    kind: "Node",
    metadata: { name: `${name}-node${index}`, labels: { "topology.kubernetes.io/zone": zone } },
  }));
  for (const node of nodes) await fixture.create(node);
  await fixture.apply({ replicas: 2 });
  await fixture.startMembers(1, `${name}-node0`);
  await pods.create(1, "r1", `${name}-node1`);
  await fixture.untilCondition("Spread", /^False PoorPlacement All members are in the zone east/);

  const taints = [{ key: "gpu", effect: "NoSchedule" }];
  await fixture.patch("node", { spec: { taints } }, `${name}-node2`);
  await fixture.untilCondition("Spread", /^True/);
  await fixture.server.kubectl(["delete", "node", ...nodes.map(({ metadata }) => metadata.name)]);
});

test("the status says that there is no default StorageClass, and a class in the spec replaces the claim", async () => {
  const { name } = fixture;
  const spec = { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "10Gi" } } };
  await fixture.apply({ replicas: 1, volumeClaimTemplate: { spec } });
  await fixture.until("the StatefulSet exists", async () => !(await fixture.isGone("statefulset")));
  await fixture.setRevision("r1");
  const [template] = (await fixture.statefulSet()).spec?.volumeClaimTemplates ?? [];
  const labels = { "metamaster.io/cluster": name };
  await fixture.create({
    ...template,
    metadata: { ...template?.metadata, name: `data-${name}-0`, labels },
  });
  await fixture.pods.create(0, "r1");
  const message = "pod has unbound immediate PersistentVolumeClaims";
  await fixture.patchStatus("pod", `${name}-0`, {
    phase: "Pending",
    conditions: [{ type: "PodScheduled", status: "False", message }],
  });
  await fixture.untilCondition("Degraded", /no default StorageClass/);

  const metadata = { name };
  await fixture.create({
    apiVersion: "storage.k8s.io/v1",
    kind: "StorageClass",
    metadata,
    provisioner: "example.com/none",
  });
  await fixture.apply({
    replicas: 1,
    volumeClaimTemplate: { spec: { ...spec, storageClassName: name } },
  });
  // No garbage collector ends the deletion of the StatefulSet with the old claim template.
  await fixture.until("the StatefulSet has the class", async () => {
    const set = await fixture.statefulSet();
    if (set.metadata?.deletionTimestamp !== undefined) {
      await fixture.patch("statefulset", { metadata: { finalizers: [] } });
    }
    return set.spec?.volumeClaimTemplates?.[0]?.spec?.storageClassName === name;
  });
  await fixture.setRevision("r1");
  await fixture.until("the pod and its claim are replaced", () => fixture.isPodGone(0));
});
