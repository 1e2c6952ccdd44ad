import type { V1Lease, V1Node, V1Pod } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { ROLE_LABEL, SERVICE_NAME_LABEL } from "../../api/src/labels.ts";
import type { MetaMasterCluster, Status } from "../../crds/src/index.ts";
import { nothing } from "../../operator/src/controller/action.ts";
import { statusOf } from "../../operator/src/controller/status.ts";
import { NodeCheck } from "../../operator/src/members/node-check.ts";
import { observeMembers } from "../../operator/src/members/observe-members.ts";
import { ReplicationLag } from "../../operator/src/members/replication-lag.ts";
import type { MemberReport } from "../../operator/src/members/status-client.ts";
import { OperatorMetrics } from "../../operator/src/metrics/operator-metrics.ts";
import { testCluster } from "../../operator/src/testing/test-cluster.ts";
import { notDurable } from "../../operator/src/testing/test-reports.ts";
import { ManualClock } from "../../sidecar/src/base/testing/test-clock.ts";
import { healthCodes } from "./exit-codes.ts";
import { statusView } from "./status-view.ts";

// From Kubernetes' objects and the members' answers to everything that a user sees, in each
// combination. meta-0 on node0 is or was the primary, and meta-1 is a standby without a problem.
const dimensions = {
  endpoints: ["primary", "none", "notReady", "both", "standby", "stranger"],
  service: ["complete", "portMissing", "missing"],
  node: ["ready", "notReady", "gone", "leaseStale", "noRights", "noRightsMarked"],
  report: ["fresh", "none"],
  master: ["runs", "stopped", "listensElsewhere", "listensOnOnePort", "hangs"],
  bucket: ["reachable", "down"],
  durability: ["Async", "OnSync", "OnReply"],
} as const;

type Cell = { readonly [D in keyof typeof dimensions]: (typeof dimensions)[D][number] };

const cells = Object.entries(dimensions).reduce<object[]>(
  (all, [name, values]) => all.flatMap((cell) => values.map((each) => ({ ...cell, [name]: each }))),
  [{}],
) as Cell[];

/** What a client would find, as far as the cell shows it. */
function expected(cell: Cell): "writes" | "fails" | "unknown" {
  if (cell.report === "none") {
    const mayArrive = cell.service !== "missing" && ["primary", "both"].includes(cell.endpoints);
    return mayArrive && !hasNodeFailed(cell) ? "unknown" : "fails";
  }
  const arrives = cell.service === "complete" && cell.endpoints === "primary";
  if (!arrives || ["stopped", "listensElsewhere", "hangs"].includes(cell.master)) return "fails";
  if (cell.bucket === "reachable") return "writes";
  return cell.durability === "Async" ? "unknown" : "fails";
}

/** A member that answers outweighs a missing node and an old Lease. */
function hasNodeFailed({ node, report }: Cell): boolean {
  if (node === "notReady" || node === "noRightsMarked") return true;
  return report === "none" && (node === "gone" || node === "leaseStale");
}

const NOW_MS = Date.parse("2026-05-04T12:00:00Z");
const SINCE = "2026-05-04T11:00:00Z";
const clock = { monotonicMs: () => 0, wallMs: () => NOW_MS };
const template = { spec: { containers: [{ name: "master", ports: [{ containerPort: 1 }] }] } };
/** The operator wrote this, and may have stopped since. */
const before: Status = {
  epoch: 1,
  primary: "meta-0",
  phase: "Healthy",
  conditions: [
    {
      type: "Ready",
      status: "True",
      reason: "AsExpected",
      message: "",
      lastTransitionTime: SINCE,
    },
  ],
};
const clusters = new Map<string, MetaMasterCluster>(
  dimensions.durability.map((durability) => [
    durability,
    { ...testCluster({ replicas: 2, durability, template }), status: before },
  ]),
);

function pod(ordinal: number, isMarked: boolean): V1Pod {
  const conditions = [
    { type: "Ready", status: isMarked ? "False" : "True" },
    { type: "ContainersReady", status: "True" },
  ];
  const labels = { [ROLE_LABEL]: ordinal === 0 ? "primary" : "standby" };
  return {
    metadata: { name: `meta-${ordinal}`, labels },
    spec: { nodeName: `node${ordinal}`, containers: [] },
    status: { phase: "Running", podIP: `10.0.0.${ordinal}`, conditions },
  };
}

const PORTS: Partial<Record<Cell["master"], number[]>> = {
  listensElsewhere: [3],
  listensOnOnePort: [2],
};

function reportOf(cell: Cell, { metadata }: V1Pod): MemberReport | undefined {
  const common = { reason: "test", epoch: 1, since: SINCE, position: { slot: 9 } };
  if (metadata?.name === "meta-1") return { ...common, role: "Standby" };
  if (cell.report === "none") return undefined;
  return {
    ...common,
    role: "Primary",
    masterRunning: cell.master !== "stopped",
    serving: {
      ports: PORTS[cell.master] ?? [1, 2],
      hungPorts: cell.master === "hangs" ? [2] : [9],
    },
    ship: { durableLagSeconds: 0 },
    acknowledgedWrites: { durable: cell.durability !== "Async", reason: cell.durability },
    problems: cell.bucket === "down" ? [notDurable] : [],
  };
}

function nodesOf({ node }: Cell): NodeCheck {
  const stateOf = (name: string): string => (name === "node0" ? node : "ready");
  return new NodeCheck({
    clock,
    node: async (name): Promise<V1Node | "Gone" | undefined> => {
      if (node.startsWith("noRights")) return undefined;
      if (stateOf(name) === "gone") return "Gone";
      const status = stateOf(name) === "notReady" ? "Unknown" : "True";
      return { status: { conditions: [{ type: "Ready", status }] } };
    },
    lease: async (name): Promise<V1Lease | undefined> => {
      const ageMs = stateOf(name) === "leaseStale" ? 16_000 : 11_000;
      const spec = { renewTime: new Date(NOW_MS - ageMs) } as NonNullable<V1Lease["spec"]>;
      return node.startsWith("noRights") ? undefined : { spec };
    },
  });
}

async function observe(cell: Cell) {
  const cluster = clusters.get(cell.durability)!;
  const hosts = {
    primary: [0],
    none: [],
    notReady: [0],
    both: [0, 1],
    standby: [1],
    stranger: [9],
  };
  const endpoints = hosts[cell.endpoints].map((host) => ({
    addresses: [`10.0.0.${host}`],
    conditions: { ready: cell.endpoints !== "notReady" },
  }));
  const ports = [
    { name: "a", port: 1 },
    { name: "b", port: 2 },
  ];
  const slices = [
    {
      metadata: { labels: { [SERVICE_NAME_LABEL]: "meta-primary" } },
      addressType: "IPv4",
      endpoints,
      ports: ports.slice(cell.service === "portMissing" ? 1 : 0),
    },
  ];
  const observed = await observeMembers(cluster, {
    pods: [pod(0, ["notReady", "noRightsMarked"].includes(cell.node)), pod(1, false)],
    slices,
    nodeNamed: () => undefined,
    lag: new ReplicationLag(new ManualClock()),
    readReport: async (_url, each) => reportOf(cell, each),
  });
  const members = await nodesOf(cell).examine(observed);
  const service = cell.service === "missing" ? undefined : { spec: { ports } };
  const state = { cluster, members, service, slices, action: nothing, replicas: 2, nowMs: NOW_MS };
  const status = statusOf(state);
  const silent = new Set(cell.report === "none" ? ["meta-0"] : []);
  const withOperator = statusView({ ...state, cluster: { ...cluster, status }, status, silent });
  return { cluster, status, withOperator, view: statusView({ ...state, status, silent }) };
}

const OUTAGES = /^(NoPrimary|Unknown|NotServing|BucketFailing)$/;

test("Ready, STATUS, the metric and the exit code say what a client would find", async () => {
  let current: MetaMasterCluster[] = [];
  const { registry } = new OperatorMetrics({
    depth: () => 0,
    writes: () => 0,
    clusters: () => current,
  });
  for (const cell of cells) {
    const { cluster, status, view, withOperator } = await observe(cell);
    current = [{ ...cluster, status }];
    const metric = await registry.getSingleMetric("metamaster_cluster_serving")?.get();
    const client = expected(cell);
    const failure = client === "unknown" && cell.report === "none" ? 5 : 4;
    const code = client === "writes" ? Number(hasNodeFailed(cell)) * 3 : failure;
    // The plugin alone can't tell a dead node from one that only the control plane can't reach.
    const isOpen =
      cell.report === "none" && ["primary", "both"].includes(cell.endpoints) && hasNodeFailed(cell);
    expect({
      cell,
      ready: status.conditions?.find(({ type }) => type === "Ready")?.status,
      showsOutage: OUTAGES.test(status.phase ?? ""),
      isHealthy: status.phase === "Healthy",
      metric: metric?.values[0]?.value,
      code: healthCodes[withOperator.health],
      codeWithoutOperator: healthCodes[view.health],
      namesOldStatus: view.problems.some(({ reason }) => reason === "StatusOutdated"),
    }).toEqual({
      cell,
      ready: { writes: "True", fails: "False", unknown: "Unknown" }[client],
      showsOutage: client !== "writes",
      isHealthy: client === "writes" && !hasNodeFailed(cell),
      metric: { writes: 1, fails: 0, unknown: undefined }[client],
      code,
      codeWithoutOperator: isOpen ? 5 : code,
      namesOldStatus: client === "fails" && !isOpen,
    });
  }
}, 60_000);

test("a node that may have failed is named, and nothing else is blamed", async () => {
  const silent = cells.filter(
    ({ report, master, bucket }) => report === "none" && master === "runs" && bucket === "down",
  );
  for (const cell of silent) {
    const { status, view } = await observe(cell);
    const texts = (status.conditions ?? [])
      .filter(({ type }) => type === "Ready" || type === "Degraded")
      .map(({ message }) => message);
    const named = hasNodeFailed(cell)
      ? /its node node0 (is|has|no)/
      : /not known yet whether node node0/;
    for (const text of [...texts, JSON.stringify(view.problems)]) expect(text).toMatch(named);
    expect(JSON.stringify([status, view])).not.toMatch(/NetworkPolicy|starting/);
  }
});
