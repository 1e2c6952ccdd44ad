import type { V1Affinity, V1PodSpec } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { testCluster } from "../testing/test-cluster.ts";
import { affinityOf } from "./affinity.ts";

const labelSelector = { matchLabels: { "metamaster.io/cluster": "meta" } };
const spreading = [
  { weight: 100, podAffinityTerm: { topologyKey: "kubernetes.io/hostname", labelSelector } },
  { weight: 50, podAffinityTerm: { topologyKey: "topology.kubernetes.io/zone", labelSelector } },
];
const term = { topologyKey: "rack" };
const required = { requiredDuringSchedulingIgnoredDuringExecution: [term] };
const preferred = [{ weight: 1, podAffinityTerm: term }];

test.each<Partial<V1PodSpec>>([
  {},
  { affinity: {} },
  { affinity: null as unknown as V1Affinity },
  { topologySpreadConstraints: [] },
  { affinity: { nodeAffinity: { preferredDuringSchedulingIgnoredDuringExecution: [] } } },
  { affinity: { podAffinity: required } },
  { affinity: { podAntiAffinity: required } },
  { affinity: { podAntiAffinity: { preferredDuringSchedulingIgnoredDuringExecution: preferred } } },
])("members are spread over nodes and zones, and the rules of %j stay", (template) => {
  const own = template.affinity?.podAntiAffinity;
  expect(affinityOf(testCluster(), { containers: [], ...template })).toEqual({
    ...template.affinity,
    podAntiAffinity: {
      ...own,
      preferredDuringSchedulingIgnoredDuringExecution: [
        ...(own?.preferredDuringSchedulingIgnoredDuringExecution ?? []),
        ...spreading,
      ],
    },
  });
});
