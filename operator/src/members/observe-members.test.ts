import type { V1ContainerStatus, V1Pod, V1PodStatus } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { ManualClock } from "../../../sidecar/src/base/testing/test-clock.ts";
import { testCluster } from "../testing/test-cluster.ts";
import { observeMembers } from "./observe-members.ts";
import { ReplicationLag } from "./replication-lag.ts";
import { TlsError } from "./status-client.ts";

const crashing = (name: string): V1ContainerStatus => ({
  name,
  image: "",
  imageID: "",
  ready: false,
  restartCount: 9,
  state: { waiting: { reason: "CrashLoopBackOff", message: "back-off" } },
});

const running = (name: string): V1ContainerStatus => ({
  ...crashing(name),
  ready: true,
  restartCount: 0,
  state: { running: {} },
});

function pod(role: string | undefined, status: V1PodStatus): V1Pod {
  const labels = role === undefined ? {} : { "metamaster.io/role": role };
  return { metadata: { name: "meta-0", labels }, status: { podIP: "10.0.0.1", ...status } };
}

test.each<[string, V1Pod, boolean, boolean]>([
  ["a primary", pod("primary", { phase: "Running" }), true, false],
  ["a standby", pod("standby", { phase: "Running" }), false, true],
  ["a member without a role", pod(undefined, { phase: "Running" }), false, false],
  [
    "a primary whose exporter crashes",
    pod("primary", { phase: "Running", containerStatuses: [crashing("exporter")] }),
    true,
    false,
  ],
  [
    "a standby whose master waits to be started",
    pod("standby", { phase: "Pending", initContainerStatuses: [running("metamaster")] }),
    false,
    true,
  ],
  [
    "a standby whose sidecar crashes",
    pod("standby", { phase: "Running", initContainerStatuses: [crashing("metamaster")] }),
    false,
    false,
  ],
  ["a primary that was evicted", pod("primary", { phase: "Failed" }), false, false],
])(
  "%s doesn't answer: it may still be primary or standby",
  async (_who, found, maybePrimary, maybeStandby) => {
    const [member] = await observeMembers(testCluster(), {
      pods: [found],
      slices: [],
      nodeNamed: () => undefined,
      lag: new ReplicationLag(new ManualClock()),
      readReport: async () => undefined,
    });
    expect(member).toMatchObject({ maybePrimary, maybeStandby });
  },
);

test("a pod with the annotation is asked over HTTPS, and a TLS error is its own", async () => {
  const asked: string[] = [];
  const found = pod("standby", { phase: "Running" });
  const secured = { ...found, metadata: { ...found.metadata, name: "meta-1" } };
  secured.metadata.annotations = { "metamaster.io/scheme": "https" };
  const members = await observeMembers(testCluster(), {
    pods: [found, secured],
    slices: [],
    nodeNamed: () => undefined,
    lag: new ReplicationLag(new ManualClock()),
    readReport: async (url) => {
      asked.push(url);
      if (url.startsWith("https")) throw new TlsError("expired");
      return undefined;
    },
  });
  expect(asked).toEqual(["http://10.0.0.1:8400", "https://10.0.0.1:8400"]);
  expect(members.map(({ role, tlsError }) => [role, tlsError])).toEqual([
    ["Unknown", undefined],
    ["Unknown", "expired"],
  ]);
});

test("a master that keeps failing is named before Kubernetes reports CrashLoopBackOff", async () => {
  const times = {
    startedAt: new Date("2026-01-01T00:00:10Z"),
    finishedAt: new Date("2026-01-01T00:00:11Z"),
  };
  const state = { terminated: { exitCode: 1, ...times } };
  const failed = { ...running("master"), restartCount: 1, state };
  const [member] = await observeMembers(testCluster(), {
    pods: [pod("standby", { phase: "Running", containerStatuses: [failed] })],
    slices: [],
    nodeNamed: () => undefined,
    lag: new ReplicationLag(new ManualClock()),
    readReport: async () => ({
      role: "Promoting",
      reason: "",
      epoch: 1,
      since: "2026-01-01T00:00:00Z",
    }),
  });
  expect(member?.podFailure).toMatch(
    /^container master exits right after its start with exit code 1;/,
  );
});
