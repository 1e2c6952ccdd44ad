import { expect, test } from "@jest/globals";
import { readFileSync } from "node:fs";
import type { Condition } from "../../../crds/src/index.ts";
import { testCluster } from "../testing/test-cluster.ts";
import { operatorMetricsPage } from "./metrics-page.ts";
import { OperatorMetrics } from "./operator-metrics.ts";

test("docs/reference/operator-metrics.md is up to date (else: make docs)", async () => {
  expect(readFileSync("docs/reference/operator-metrics.md", "utf8")).toBe(
    await operatorMetricsPage(),
  );
});

test("writes and queue depth are read when the metrics are requested", async () => {
  let writes = 3;
  const { registry } = new OperatorMetrics({
    depth: () => 2,
    writes: () => writes,
    clusters: () => [],
  });
  const text = (): Promise<string> => registry.metrics();
  expect(await text()).toContain("metamaster_operator_api_writes_total 3\n");
  writes = 5;
  expect(await text()).toContain("metamaster_operator_api_writes_total 5\n");
  expect(await text()).toContain("metamaster_operator_queue_depth 2\n");
});

function condition(type: string, status: "True" | "False" | "Unknown"): Condition {
  return { type, status, reason: "r", message: "", lastTransitionTime: "" };
}

test("each cluster has its members and conditions as metrics for as long as it exists", async () => {
  const meta = {
    ...testCluster({ replicas: 3 }, { namespace: "prod" }),
    status: {
      readyReplicas: 2,
      conditions: [
        condition("Ready", "False"),
        condition("PrimaryElected", "True"),
        condition("BucketReachable", "Unknown"),
      ],
    },
  };
  let clusters = [meta, testCluster({ replicas: 1 }, { name: "new", namespace: "prod" })];
  const { registry } = new OperatorMetrics({
    depth: () => 0,
    writes: () => 0,
    clusters: () => clusters,
  });
  const lines = async (): Promise<string[]> =>
    (await registry.metrics()).split("\n").filter((line) => line.startsWith("metamaster_cluster_"));
  const of = 'namespace="prod",metamaster_cluster="meta"';
  expect(await lines()).toEqual([
    `metamaster_cluster_condition{${of},condition="Ready"} 0`,
    `metamaster_cluster_condition{${of},condition="PrimaryElected"} 1`,
    `metamaster_cluster_condition{${of},condition="BucketReachable"} 0`,
    `metamaster_cluster_serving{${of}} 0`,
    `metamaster_cluster_members_desired{${of}} 3`,
    'metamaster_cluster_members_desired{namespace="prod",metamaster_cluster="new"} 1',
    `metamaster_cluster_members_ready{${of}} 2`,
    'metamaster_cluster_members_ready{namespace="prod",metamaster_cluster="new"} 0',
  ]);
  clusters = [];
  expect(await lines()).toEqual([]);
});
