import type { V1Node, V1Taint, V1Toleration } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { hasJustTurnedNotReady, nodeState, trimNode } from "./node-state.ts";

const node = (ready: string, spec: NonNullable<V1Node["spec"]> = {}): V1Node => ({
  metadata: { name: "node-1", resourceVersion: "7", annotations: { "example.com/a": "b" } },
  spec,
  status: {
    conditions: [
      { type: "DiskPressure", status: "False" },
      { type: "Ready", status: ready },
    ],
    images: [{ names: ["registry.example/image"], sizeBytes: 1 }],
  },
});

const tainted = (key: string, effect = "NoSchedule"): V1Node =>
  node("True", { taints: [{ key, effect }] });

test.each<[string, V1Node, string | undefined, boolean]>([
  ["that is Ready", node("True"), undefined, false],
  ["whose kubelet reports a problem", node("False"), undefined, true],
  ["whose kubelet doesn't report", node("Unknown"), undefined, true],
  ["that is new and has no conditions", {}, undefined, false],
  ["that is cordoned", node("True", { unschedulable: true }), "is cordoned", false],
  [
    "that Karpenter replaces",
    tainted("karpenter.sh/disrupted"),
    "has the taint karpenter.sh/disrupted",
    false,
  ],
  [
    "that the cluster autoscaler removes",
    tainted("ToBeDeletedByClusterAutoscaler"),
    "has the taint ToBeDeletedByClusterAutoscaler",
    false,
  ],
  [
    "that may be removed later",
    tainted("DeletionCandidateOfClusterAutoscaler", "PreferNoSchedule"),
    undefined,
    false,
  ],
  ["whose disk is full", tainted("node.kubernetes.io/disk-pressure"), undefined, false],
  ["whose network restarts", tainted("node.cilium.io/agent-not-ready"), undefined, false],
])("the state of a node %s", (_name, found, drained, notReady) => {
  expect(nodeState(found)).toEqual({ drained, notReady });
  trimNode(found);
  expect(nodeState(found)).toEqual({ drained, notReady });
  expect(JSON.stringify(found)).not.toMatch(/registry|DiskPressure|annotations/);
});

test.each([
  ["Unknown", 90, true],
  ["False", -5, true],
  ["Unknown", 181, false],
  ["False", -181, false],
  ["True", 5, false],
])("a node with Ready=%s for %i s has just turned not Ready: %s", (status, seconds, expected) => {
  const lastTransitionTime = new Date("2026-01-01T00:00:00Z");
  const found: V1Node = { status: { conditions: [{ type: "Ready", status, lastTransitionTime }] } };
  trimNode(found);
  expect(hasJustTurnedNotReady(found, lastTransitionTime.getTime() + 1000 * seconds)).toBe(
    expected,
  );
});

const taint: V1Taint = { key: "dedicated", value: "storage", effect: "NoSchedule" };

test.each<[V1Toleration, boolean]>([
  [{ operator: "Exists" }, true],
  [{ key: "dedicated", operator: "Exists" }, true],
  [{ key: "dedicated", value: "storage" }, true],
  [{ key: "dedicated", operator: "Equal", value: "storage", effect: "NoSchedule" }, true],
  [{ key: "dedicated", value: "gpu" }, false],
  [{ key: "dedicated", value: "storage", effect: "NoExecute" }, false],
  [{ key: "other", operator: "Exists" }, false],
])("a pod with the toleration %o stays on a dedicated node: %s", (toleration, stays) => {
  const { drained } = nodeState(node("True", { taints: [taint] }), [toleration]);
  expect(drained === undefined).toBe(stays);
});
