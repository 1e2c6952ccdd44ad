import type { V1Node, V1Pod, V1PodSpec, V1StatefulSet } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { parseQuantity } from "../../base/quantity.ts";
import { nodeState, trimNode } from "../../kube/node-state.ts";
import { testMember } from "../../testing/test-members.ts";
import { replacementObstacle, type ReplacementDeps } from "./replacement-obstacle.ts";
import { podUsage } from "./resource-usage.ts";

const HOST = "kubernetes.io/hostname";
const taint = (key: string, effect = "NoSchedule"): V1Node => ({
  spec: { taints: [{ key, effect }] },
});

/** The states of a node, and whether it accepts the pod in each. */
const states: Readonly<Record<string, readonly [V1Node, boolean]>> = {
  open: [{}, true],
  tolerated: [taint("dedicated"), true],
  disliked: [taint("soon", "PreferNoSchedule"), true],
  preemptible: [{}, true],
  cordoned: [{ spec: { unschedulable: true } }, false],
  tainted: [taint("pool"), false],
  pressed: [taint("node.kubernetes.io/disk-pressure"), false],
  notReady: [{ status: { conditions: [{ type: "Ready", status: "Unknown" }] } }, false],
  small: [{ status: { allocatable: { cpu: "500m" } } }, false],
  full: [{}, false],
  unselected: [{ metadata: { labels: { disk: "hdd" } } }, false],
  excluded: [{ metadata: { labels: { spot: "true" } } }, false],
  withPeer: [{ metadata: { labels: { rack: "of-peer" } } }, false],
};
/** The label that a volume is bound to, and the nodes that can use it. */
const volumes = {
  local: [HOST, ["own"]],
  zonal: ["zone", ["own", "near"]],
  shared: [undefined, ["own", "near", "far"]],
  new: [HOST, ["own", "near", "far"]],
} as const;

const containers = [{ name: "master", resources: { requests: { cpu: "1" } } }];
const labels = { app: "m" };
const spec: V1PodSpec = {
  containers,
  tolerations: [{ key: "dedicated", operator: "Exists" }],
  nodeSelector: { disk: "ssd" },
  affinity: {
    nodeAffinity: {
      requiredDuringSchedulingIgnoredDuringExecution: {
        nodeSelectorTerms: [{ matchExpressions: [{ key: "spot", operator: "DoesNotExist" }] }],
      },
    },
    podAntiAffinity: {
      requiredDuringSchedulingIgnoredDuringExecution: [
        { topologyKey: "rack", labelSelector: { matchLabels: labels } },
      ],
    },
  },
};
const set: V1StatefulSet = { spec: { selector: {}, template: { metadata: { labels }, spec } } };
const pod: V1Pod = { metadata: { uid: "old" }, spec: { containers, nodeName: "own" } };

function nodeIn(name: string, state: string): V1Node {
  const { metadata, status, ...rest } = states[state]?.[0] ?? {};
  const zone = name === "own" || name === "near" ? "own" : "far";
  const node = {
    ...rest,
    metadata: { name, labels: { [HOST]: name, zone, disk: "ssd", ...metadata?.labels } },
    status: { allocatable: { cpu: "1" }, ...status },
  };
  trimNode(node);
  return node;
}

/** Admission accepts everything here. `replacement.kube.test.ts` has the real one. */
async function obstacleIn(
  cell: Readonly<Record<string, string>>,
  volume: keyof typeof volumes,
): Promise<string | undefined> {
  const nodes = Object.entries({ ...cell, peer: "withPeer" }).map((each) => nodeIn(...each));
  const [key] = volumes[volume];
  const matchExpressions = [{ key, operator: "In", values: ["own"] }];
  const nodeAffinity = key && { required: { nodeSelectorTerms: [{ matchExpressions }] } };
  const priorities: Readonly<Record<string, number>> = { full: 0, preemptible: -1 };
  const deps = {
    store: {
      list: () => nodes,
      get: (kind: string, name: string) =>
        kind === "Node"
          ? nodes.find(({ metadata }) => metadata?.name === name)
          : { spec: { volumeName: "pv" } },
    },
    lookup: {
      dryRunCreate: async (admitted: object) => ({ admitted }),
      volume: async () => ({ spec: { nodeAffinity } }),
      podsOn: async (name: string) => {
        const priority = priorities[cell[name] ?? ""];
        const others = priority === undefined ? [] : [{ spec: { containers, priority } }];
        return name === "own" ? [pod, ...others] : others;
      },
    },
  } as unknown as ReplacementDeps;
  const member = testMember(1, "Standby", {
    pod,
    nodeNotReady: nodeState(nodes[0] ?? {}).notReady,
  });
  const peer = testMember(0, "Primary", { pod: { spec: { containers, nodeName: "peer" } } });
  const withVolume = volume === "new";
  return await replacementObstacle({ member, members: [peer, member], withVolume, set }, deps);
}

test.each(["local", "zonal", "shared", "new"] as const)(
  "a pod with a %s volume is deleted only if a node that can use the volume accepts it",
  async (volume) => {
    const names = Object.keys(states);
    const cells = names.flatMap((own) =>
      names.flatMap((near) => names.map((far) => ({ own, near, far }))),
    );
    const wrong = [];
    for (const cell of cells) {
      const accepts = volumes[volume][1].some((node) => states[cell[node]]?.[1]);
      const obstacle = await obstacleIn(cell, volume);
      if ((obstacle === undefined) !== (accepts && cell.own !== "notReady")) {
        wrong.push({ ...cell, obstacle });
      }
    }
    expect(wrong).toEqual([]);
  },
);

test("an obstacle names the member's own node and the way out", async () => {
  expect(await obstacleIn({ own: "cordoned", near: "open" }, "local")).toMatch(
    /its node own is cordoned\. .* kubectl annotate pod m-1 metamaster\.io\/new-volume=true$/,
  );
  expect(await obstacleIn({ own: "cordoned", near: "full" }, "shared")).toMatch(
    /another node lacks resources for the pod \(cpu\).* kubectl delete pod m-1$/,
  );
});

const using = (memory: string, more = {}) => ({
  name: "c",
  resources: { limits: { memory } },
  ...more,
});

test("a pod uses the sum of its containers and sidecars, or what an init container needs", () => {
  const sidecar = using("512Mi", { restartPolicy: "Always" });
  const usage = (init: string): number =>
    podUsage(
      { spec: { initContainers: [sidecar, using(init)], containers: [using("1Gi")] } },
      "limits.memory",
    );
  expect([usage("1Mi"), usage("2Gi")]).toEqual([parseQuantity("1.5Gi"), parseQuantity("2560Mi")]);
  expect(["100m", "2", "1e3", "1E", "1x"].map(parseQuantity)).toEqual([0.1, 2, 1000, 1e18, NaN]);
});
