import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from "@jest/globals";
import { OperatorFixture } from "./testing/operator-fixture.ts";

let fixture: OperatorFixture;

beforeAll(async () => {
  fixture = await OperatorFixture.start();
}, 30 * 60_000);

afterAll(async () => await fixture?.server.stop());
beforeEach(async () => await fixture.beforeEach());
afterEach(async () => await fixture.afterEach());

/** Not `apply`, which copies the object into an annotation. */
async function create(...items: readonly object[]): Promise<void> {
  const list = JSON.stringify({ apiVersion: "v1", kind: "List", items });
  await fixture.server.kubectl(["create", "--validate=false", "-f", "-"], list);
}

async function setUnknownField(json: string): Promise<void> {
  const text = `{"spec":{"template":{"spec":{"unknown":${json}}}}}`;
  await fixture.server.kubectl(["patch", "mmc", fixture.name, "--type=merge", "-p", text]);
}

function labeledPod(name: string, namespace: string, pod: object, annotations = {}): object {
  const labels = { "metamaster.io/cluster": fixture.name };
  const spec = { containers: [{ name: "c", image: "i" }], ...pod };
  return {
    apiVersion: "v1",
    kind: "Pod",
    metadata: { name, namespace, labels, annotations },
    spec,
  };
}

test("a cluster with a resource or object that is too large says so, until that is corrected", async () => {
  await fixture.apply();
  await fixture.startMembers(3);
  const tolerations = Array.from({ length: 20_000 }, () => ({ operator: "Exists" }));
  const causes = [
    [() => setUnknownField(`[${"{},".repeat(30_000)}{}]`), "This resource is"],
    [() => setUnknownField(`${"[".repeat(4000)}${"]".repeat(4000)}`), "This resource is"],
    [() => create(labeledPod("large", "default", { tolerations })), "The Pod large is"],
  ] as const;
  for (const [cause, what] of causes) {
    await cause();
    await fixture.untilCondition("Degraded", new RegExp(`^True TooLarge ${what} too large`));
    expect(await fixture.condition("Ready")).toMatch(/^Unknown Consequence .* Degraded/);
    expect((await fixture.cluster()).status?.primary).toBeUndefined();
    // The object is also in the first list of an operator.
    await fixture.restartOperator();
    await fixture.expectNoWrites(200);
    await setUnknownField("null");
    await fixture.server.kubectl(["delete", "pod", "large", "--force", "--ignore-not-found"]);
    await fixture.untilCondition("Degraded", /^False AsExpected/);
  }
});

test("an operator that starts next to a pod that is too large manages the other clusters", async () => {
  const tolerations = Array.from({ length: 20_000 }, () => ({ operator: "Exists" }));
  await fixture.apply();
  await create(labeledPod("large", "default", { tolerations }));
  await fixture.untilCondition("Degraded", /^True TooLarge/);
  await fixture.restartOperator();
  await fixture.apply({ replicas: 0 }, "other");
  await fixture.untilCondition("Ready", /^False ScaledToZero/, "other");
  await fixture.apply({ replicas: 1 }, "other");
  await fixture.untilCondition("Ready", /^False (?!ScaledToZero)/, "other");
  expect(await fixture.get("statefulset", "other")).toHaveProperty("spec.replicas", 1);
});

test("a namespace that fills the cache is suspended, and others are still managed", async () => {
  const { name, server } = fixture;
  await fixture.restartOperator(undefined, 1_000_000);
  await server.kubectl(["create", "namespace", "greedy"]);
  await server.kubectl(["create", "serviceaccount", "default", "-n", "greedy"]);
  await fixture.apply({ replicas: 0 }, name, "greedy");
  const text = { text: "x".repeat(200_000) };
  const names = Array.from({ length: 6 }, (_, index) => `filler-${index}`);
  await create(...names.map((each) => labeledPod(each, "greedy", {}, text)));
  const isDegraded = (reason: RegExp) => async (): Promise<boolean> =>
    reason.test(await fixture.condition("Degraded", name, "greedy"));
  await fixture.until("the status says so", isDegraded(/^True TooLarge .* namespace greedy/));

  await fixture.apply();
  await fixture.startMembers(1);

  await server.kubectl(["delete", "pods", "--all", "--force", "-n", "greedy"]);
  // The next check is due in a minute. A change of a node brings it forward.
  await create({
    apiVersion: "v1",
    kind: "Node",
    metadata: { name },
    spec: { unschedulable: true },
  });
  await fixture.until("the namespace is managed again", isDegraded(/^False AsExpected/));
  await server.kubectl(["delete", "mmc", name, "-n", "greedy"]);
});
