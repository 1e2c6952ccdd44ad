import type { V1ContainerStatus, V1Pod } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { ROLE_LABEL } from "../../../api/src/labels.ts";
import { isCrashing, masterFailure, noAnswerReason, podFailure } from "./pod-failure.ts";

const log = [
  '{"level":"info","msg":"started"}',
  "error: first",
  '{"level":"info","msg":"restarted"}',
  "error: s3://b/p/ belongs to another cluster.",
  "  what to do: Check bucket and prefix.",
  "  code: ForeignCluster (docs/reference/errors.md)",
  "",
].join("\n");

const container = { image: "", imageID: "", ready: false };

function crashing(name: string, restartCount: number, message: string): V1Pod {
  const status: V1ContainerStatus = {
    ...container,
    name,
    restartCount,
    state: { waiting: { reason: "CrashLoopBackOff", message: "back-off 40s" } },
    lastState: { terminated: { exitCode: 1, message } },
  };
  return { metadata: { name: "m-0" }, status: { initContainerStatuses: [status] } };
}

function ended(restartCount: number): V1Pod {
  const state = { terminated: { reason: "Error", exitCode: 1 } };
  const status = { ...container, name: "master", restartCount, state };
  return { metadata: { name: "m-0" }, status: { containerStatuses: [status] } };
}

function waiting(name: string, reason: string, message: string): V1Pod {
  const state = { waiting: { reason, message } };
  return { status: { containerStatuses: [{ ...container, name, restartCount: 0, state }] } };
}

test.each<[string, V1Pod, string | undefined]>([
  [
    "the sidecar's last error and its remedy",
    crashing("metamaster", 3, log),
    "container metamaster: CrashLoopBackOff (s3://b/p/ belongs to another cluster.; what to do: Check bucket and prefix.; code: ForeignCluster (docs/reference/errors.md))",
  ],
  [
    "the kubelet's message if the sidecar has logged no error",
    crashing("metamaster", 3, "killed"),
    "container metamaster: CrashLoopBackOff (back-off 40s); see: kubectl logs m-0 -c metamaster --previous",
  ],
  [
    "the watchdog's last error and its remedy",
    crashing("metamaster-watchdog", 3, "error: Can't listen.\n  what to do: Mount a volume.\n"),
    "container metamaster-watchdog: CrashLoopBackOff (Can't listen.; what to do: Mount a volume.)",
  ],
  [
    "the kubelet's message for the user's own container",
    crashing("proxy", 3, log),
    "container proxy: CrashLoopBackOff (back-off 40s); see: kubectl logs m-0 -c proxy --previous",
  ],
  [
    "that a container has ended once more",
    ended(3),
    "container master: Error; see: kubectl logs m-0 -c master --previous",
  ],
  [
    "the field with an image that can't be pulled",
    waiting("master", "ImagePullBackOff", "no such image"),
    "container master: ImagePullBackOff (no such image); check its image in spec.template",
  ],
  ["nothing for the first crash", ended(0), undefined],
  ["nothing for a container that may still recover", crashing("metamaster", 2, log), undefined],
])("the failure of a pod names %s", (_what, pod, expected) => {
  expect(podFailure(pod)).toBe(expected);
});

const at = (second: number): Date => new Date(Date.UTC(2026, 0, 1, 0, 0, second));

/** The master's container has ended again, after a run from one second to another. */
function endedAgain(from: number, to: number, exitCode = 2, restartCount = 1): V1ContainerStatus {
  const message = "usage: master FLAGS\nunknown flag: --bogus\n";
  const terminated = { exitCode, startedAt: at(from), finishedAt: at(to), message };
  return { ...container, name: "master", restartCount, state: { terminated } };
}

const primarySince = (second: number) =>
  ({ role: "Promoting", since: at(second).toISOString() }) as const;

test.each<[string, V1ContainerStatus]>([
  ["has ended", endedAgain(10, 11)],
  [
    "waits for the next restart",
    {
      ...endedAgain(10, 11),
      state: { waiting: { reason: "CrashLoopBackOff" } },
      lastState: endedAgain(10, 11).state!,
    },
  ],
])(
  "a master whose second run fails at once is named with its last line, when it %s",
  (_, status) => {
    const pod = { metadata: { name: "m-0" }, status: { containerStatuses: [status] } };
    expect(masterFailure(pod, "master", primarySince(9))).toBe(
      "container master exits right after its start with exit code 2 (unknown flag: --bogus); see: kubectl logs m-0 -c master --previous",
    );
  },
);

test.each<[string, V1ContainerStatus, Parameters<typeof masterFailure>[2]]>([
  ["fails for the first time", endedAgain(10, 11, 2, 0), primarySince(9)],
  ["fails for the first time in this term", endedAgain(8, 11, 2, 5), primarySince(9)],
  ["has served for a while", endedAgain(10, 30), primarySince(9)],
  ["ended in order", endedAgain(10, 11, 0), primarySince(9)],
  ["was stopped with SIGTERM", endedAgain(10, 11, 143), primarySince(9)],
  ["was killed", endedAgain(10, 11, 137), primarySince(9)],
  [
    "runs again",
    { ...endedAgain(10, 11), state: { running: {} }, lastState: endedAgain(10, 11).state! },
    primarySince(9),
  ],
  ["is on a standby", endedAgain(10, 11), { ...primarySince(9), role: "Standby" }],
  ["is on a fenced member", endedAgain(10, 11), { ...primarySince(9), role: "Fencing" }],
  ["is on a member that doesn't answer", endedAgain(10, 11), undefined],
])("a master that %s isn't named", (_, status, report) => {
  const pod = { metadata: { name: "m-0" }, status: { containerStatuses: [status] } };
  expect(masterFailure(pod, "master", report)).toBeUndefined();
});

test.each<[string, V1Pod, string]>([
  ["is starting", { metadata: { name: "m-0" } }, "kubectl describe pod m-0"],
  [
    "can't be reached",
    { metadata: { labels: { [ROLE_LABEL]: "standby" } }, status: { podIP: "10.0.0.1" } },
    "the sidecar doesn't answer at 10.0.0.1:8400, although its node works; check",
  ],
  ["has just got its address", { status: { podIP: "10.0.0.1" } }, "the sidecar is starting on"],
  [
    "is being deleted",
    { metadata: { deletionTimestamp: new Date(0) }, status: { podIP: "10.0.0.1" } },
    "being deleted",
  ],
])("a member that doesn't answer because its pod %s", (_why, pod, expected) => {
  expect(noAnswerReason(pod, true)).toContain(expected);
});

test("a sidecar that runs again after a crash doesn't answer yet, and its last error is shown", () => {
  const pod = crashing("metamaster", 2, log);
  expect(noAnswerReason({ status: { ...pod.status, podIP: "10.0.0.1" } }, true)).toMatch(
    /has crashed and is restarting \(s3:\/\/b\/p\/ belongs to another cluster/,
  );
});

test("a crash from which the sidecar has recovered doesn't explain a later silence", () => {
  const [crashed] = crashing("metamaster", 5, log).status?.initContainerStatuses ?? [];
  const initContainerStatuses = [{ ...crashed!, ready: true, state: { running: {} } }];
  const pod = {
    spec: { nodeName: "n1", containers: [] },
    status: { podIP: "10.0.0.1", initContainerStatuses },
  };
  expect([isCrashing(pod), noAnswerReason(pod, false)]).toEqual([
    false,
    "the sidecar doesn't answer at 10.0.0.1:8400, and it is not known yet whether node n1 works",
  ]);
});

test("the first crash counts if the sidecar has never had a role, and later the third one", () => {
  const labels = { [ROLE_LABEL]: "standby" };
  const [once, thrice] = [1, 3].map((count) => crashing("metamaster", count, log));
  const withRole = [once, thrice].map((pod) => ({ ...pod, metadata: { name: "m-0", labels } }));
  expect([once ?? {}, ...withRole, {}].map(isCrashing)).toEqual([true, false, true, false]);
});

test("a pod whose volume is on a lost node can get a new volume", () => {
  const message = "0/3 nodes are available: 1 node(s) had volume node affinity conflict.";
  const condition = { type: "PodScheduled", status: "False", message };
  const pod = { metadata: { name: "m-1" }, status: { conditions: [condition] } };
  expect(podFailure(pod)).toMatch(/kubectl annotate pod m-1 metamaster\.io\/new-volume=true$/);
});
