import type { V1ObjectMeta, V1StatefulSet } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import type { MetaMasterCluster } from "../../../../crds/src/index.ts";
import { ManualClock } from "../../../../sidecar/src/base/testing/test-clock.ts";
import type { Member } from "../../members/member.ts";
import { withLiveMetadata } from "../../objects/live-metadata.ts";
import { sidecarSettings } from "../../objects/sidecar-config.ts";
import { podTemplate, statefulSet } from "../../objects/stateful-set.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { testMember } from "../../testing/test-members.ts";
import { PodUpdater } from "./pod-updater.ts";
import { pendingReload } from "./reloading.ts";

function setOf(spec: object): V1StatefulSet {
  const cluster = testCluster(spec);
  const template = podTemplate(cluster, { image: "i", restartedAt: undefined });
  return statefulSet(cluster, { template, annotations: {}, replicas: 1 });
}

function memberOf(spec: object, more: Partial<Member> = {}): Member {
  const metadata: V1ObjectMeta = { name: "m-0", ...setOf(spec).spec?.template.metadata };
  return testMember(0, "Primary", { pod: { metadata }, ...more });
}

const team = (name: string): object => ({
  inheritedMetadata: { labels: { team: name }, annotations: { team: name } },
});

test.each<[string, object, object]>([
  ["a setting changes", {}, { retention: { window: "48h" } }],
  ["keys are added", {}, team("a")],
  ["values change", team("a"), team("b")],
  ["keys are removed", team("a"), {}],
  [
    "a key is the operator's",
    {},
    { inheritedMetadata: { labels: { "app.kubernetes.io/name": "x" } } },
  ],
])("when %s, a running pod ends up like a new one", async (_what, before, after) => {
  const member = memberOf(before);
  const { metadata = {} } = member.pod;
  const patch = async (_pod: unknown, change: { metadata?: V1ObjectMeta }): Promise<void> => {
    for (const kind of ["labels", "annotations"] as const) {
      const merged = Object.entries({ ...metadata[kind], ...change.metadata?.[kind] });
      metadata[kind] = Object.fromEntries(merged.filter(([, value]) => value !== null));
    }
  };
  await new PodUpdater({ writer: { patch }, clock: new ManualClock() }).update(
    [member],
    setOf(after),
  );
  expect(metadata).toEqual(memberOf(after).pod.metadata);
  expect(metadata.labels?.["app.kubernetes.io/name"]).toBe("metamaster");
});

test("a running pod of an adopted cluster gets its subdomain, and keeps its template", async () => {
  const spec = { bootstrap: { type: "Adopt" } };
  const cluster = testCluster(spec);
  const template = podTemplate(cluster, { image: "i", restartedAt: undefined });
  const { metadata = {} } = withLiveMetadata(cluster, template);
  const patches: unknown[] = [];
  const patch = async (_pod: unknown, change: { metadata?: V1ObjectMeta }): Promise<void> => {
    patches.push(change.metadata?.annotations);
  };

  const set = setOf(spec);
  const updater = new PodUpdater({ writer: { patch }, clock: new ManualClock() });
  await updater.update([memberOf(spec, { pod: { metadata } })], set);

  expect(patches).toEqual([{ "metamaster.io/subdomain": "meta-members" }]);
  // This includes the template's digest. With another digest, the operator would replace the pod.
  expect(set.spec?.template.metadata?.annotations).toMatchObject({ ...metadata.annotations });
});

test("a patch that is refused is reported, and not sent again at once", async () => {
  let patches = 0;
  const patch = async (): Promise<void> => {
    patches++;
    throw Object.assign(new Error("refused"), { code: 500, body: "the webhook is down" });
  };
  const updater = new PodUpdater({ writer: { patch }, clock: new ManualClock() });
  for (let round = 0; round < 2; round++) {
    expect(await updater.update([memberOf({})], setOf(team("a")))).toMatch(/m-0 .*webhook is down/);
  }
  expect(patches).toBe(1);
});

test("a new setting is done only when the member reports it", () => {
  const spec = { retention: { window: "48h" } };
  const cluster = testCluster(spec);
  const reporting = (of: MetaMasterCluster): Member => {
    const settings = sidecarSettings(of.spec);
    return memberOf(spec, {
      report: { role: "Primary", reason: "", epoch: 1, since: "", settings },
    });
  };
  expect(pendingReload(cluster, [reporting(testCluster())])).toBe(
    "Waiting until m-0 uses retention.window=48h.",
  );
  expect(pendingReload(cluster, [reporting(cluster)])).toBeUndefined();
  expect(pendingReload(cluster, [memberOf({})])).toMatch(/doesn't answer/);
  const waiting = {
    ...cluster,
    status: { conditions: [{ type: "Progressing", reason: "Reloading" }] },
  };
  expect(pendingReload(waiting as MetaMasterCluster, [memberOf(spec)])).toMatch(/doesn't answer/);
});

test("a pod gets the zone of its node once", async () => {
  const patches: (V1ObjectMeta | undefined)[] = [];
  const patch = async (_pod: unknown, { metadata }: { metadata?: V1ObjectMeta }): Promise<void> =>
    void patches.push(metadata);
  const updater = new PodUpdater({ writer: { patch }, clock: new ManualClock() });
  const member = memberOf({}, { zone: "east" });
  await updater.update([member], setOf({}));
  Object.assign(member.pod.metadata?.labels ?? {}, patches[0]?.labels);
  await updater.update([member], setOf({}));
  expect(patches).toMatchObject([{ labels: { "topology.kubernetes.io/zone": "east" } }]);
});
