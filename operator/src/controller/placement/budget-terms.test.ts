import type { V1PersistentVolumeClaim } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { isPodReady } from "../../base/object.ts";
import type { Member } from "../../members/member.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { testMember, testMembers } from "../../testing/test-members.ts";
import { budgetTerms } from "./budget-terms.ts";

const GATES = [
  { gate: "HoldProcess", areStandbysReady: true },
  { gate: "HoldStart", areStandbysReady: false },
  { gate: "RoleAware", areStandbysReady: true },
  { gate: "RoleAware", areStandbysReady: false },
];

/** Counts the evictions that the budget allows, as Kubernetes does. Negative if it is not met. */
function allowed(
  spec: Parameters<typeof testCluster>[0],
  replicas: number,
  members: readonly Member[],
  claims: readonly V1PersistentVolumeClaim[] = [],
): number {
  const cluster = { ...testCluster(spec), metadata: { name: "m" } };
  const { minAvailable, excluded } = budgetTerms(cluster, replicas, members, claims);
  const healthy = members.filter(
    ({ name, pod, deleting }) => isPodReady(pod) && !deleting && !excluded.includes(name),
  );
  return healthy.length - minAvailable;
}

/** Parses members as `testMembers` does, and makes the first pod or all pods ready. */
function withPods(text: string, areStandbysReady = true): Member[] {
  const status = { conditions: [{ type: "Ready", status: "True" }] };
  return testMembers(text).map((each) =>
    each.ordinal === 0 || areStandbysReady ? { ...each, pod: { status } } : each,
  );
}

const STATES = [
  { replicas: 1, text: "P0", expected: 1 },
  { replicas: 2, text: "P0 S1", expected: 1 },
  { replicas: 3, text: "P0 S1 S2", expected: 1 },
  { replicas: 5, text: "P0 S1 S2 S3 S4", expected: 1 },
  { replicas: 3, text: "U0* U1= U2=", expected: 1 },
  { replicas: 2, text: "P0", expected: 0 },
  { replicas: 2, text: "P0 S1/", expected: 0 },
  { replicas: 3, text: "P0 S1", expected: 0 },
  { replicas: 3, text: "P0 S1 S2-", expected: 0 },
  { replicas: 3, text: "P0 S1 U2=-", expected: 0 },
  { replicas: 3, text: "P0 S1 Y2", expected: 0 },
  { replicas: 3, text: "P0 S1 H2", expected: 0 },
  { replicas: 3, text: "P0- S1 S2", expected: 0 },
  { replicas: 3, text: "P0 Y1 S2/", expected: -1 },
];

test.each(GATES.flatMap((gate) => STATES.map((state) => ({ ...gate, ...state }))))(
  "one member may be evicted only while all others could serve: %j",
  ({ gate, areStandbysReady, replicas, text, expected }) => {
    expect(allowed({ gate }, replicas, withPods(text, areStandbysReady))).toBe(expected);
  },
);

test("the primary stays while a drain may evict its unprotected standby at the same time", () => {
  expect(allowed({ gate: "HoldStart" }, 2, withPods("P0! S1!", false))).toBe(0);
  expect(allowed({ gate: "HoldProcess" }, 2, withPods("P0! S1!"))).toBe(1);
});

test("primaryEviction: AfterSwitchover keeps the only member, and changes nothing else", () => {
  const spec = { primaryEviction: "AfterSwitchover" };
  expect(allowed(spec, 0, [])).toBe(0);
  expect(allowed(spec, 1, withPods("P0"))).toBe(0);
  expect(allowed(spec, 2, withPods("P0 S1"))).toBe(1);
});

test.each([
  ["P0! S1", "drained", 1],
  ["P0! S1", "other", 0],
  ["P0!", "drained", 0],
])(
  "with %s and an evicted member that waits for the %s node, %d may go",
  (text, node, expected) => {
    const running = withPods(text).map((each) => ({
      ...each,
      pod: { ...each.pod, spec: { nodeName: "drained", containers: [] } },
    }));
    const status = { conditions: [{ type: "PodScheduled", status: "False" }] };
    const evicted = testMember(running.length, "Unknown", { pod: { status } });
    const metadata = {
      name: `data-${evicted.name}`,
      labels: { "metamaster.io/cluster": "m" },
      annotations: { "volume.kubernetes.io/selected-node": node },
    };
    expect(allowed({}, running.length + 1, [...running, evicted], [{ metadata }])).toBe(expected);
  },
);
