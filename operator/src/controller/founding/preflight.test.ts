import { expect, test } from "@jest/globals";
import type { V1ContainerState } from "@kubernetes/client-node";
import { testCluster } from "../../testing/test-cluster.ts";
import { podResult } from "./preflight.ts";

const exited = (exitCode: number): V1ContainerState => ({ terminated: { exitCode } });
const waiting = (reason: string): V1ContainerState => ({ waiting: { reason } });

const COMMAND = {
  succeeded: [exited(0), "Passed"],
  failed: [exited(1), "Failed"],
  runs: [{ running: {} }, undefined],
  "has no image": [waiting("ErrImagePull"), "Failed"],
  "has no program": [waiting("CreateContainerError"), "Failed"],
} as const;
const MASTER = {
  "has failed to start in containerd": [exited(128), "Passed"],
  "has failed to start in CRI-O": [waiting("CreateContainerError"), "Passed"],
  "is being pulled": [waiting("ContainerCreating"), undefined],
  "has no image": [waiting("ImagePullBackOff"), "Failed"],
  "lacks a Secret": [waiting("CreateContainerConfigError"), "Failed"],
} as const;

const cells = Object.entries(COMMAND).flatMap(([command, first]) =>
  Object.entries(MASTER).map(([master, second]) => [command, master, first, second] as const),
);

test.each(cells)(
  "the worse result counts, if the command %s and the master %s",
  (_command, _master, ...parts) => {
    const cluster = testCluster();
    // The proxy of a service mesh never exits.
    const states = { metamaster: parts[0][0], master: parts[1][0], proxy: { running: {} } };
    const containerStatuses = Object.entries(states).map(([name, state]) => ({
      name,
      state,
      image: "",
      imageID: "",
      ready: false,
      restartCount: 0,
    }));
    const results = parts.map(([, result]) => result);
    const worse = results.includes("Failed") ? "Failed" : results[0] && results[1];
    const pod = { metadata: { creationTimestamp: new Date(0) }, status: { containerStatuses } };
    expect(podResult(cluster, pod, 1000)?.state).toBe(worse);
  },
);
