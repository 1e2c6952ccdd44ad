import { describe, expect, test } from "@jest/globals";
import { allContainersEnded, isNodeReady, mayStartAgain } from "./pod-evidence.ts";

const pod = (master: object, sidecar: object, extra: object = {}) => ({
  spec: { containers: [{ name: "master" }], initContainers: [{ name: "sidecar" }] },
  status: {
    containerStatuses: [{ name: "master", state: master }],
    initContainerStatuses: [{ name: "sidecar", state: sidecar }],
    ...extra,
  },
});

describe("a pod that has ended", () => {
  const over = { terminated: { exitCode: 0 } };
  test.each([
    ["all ended", pod(over, over), true],
    ["the master runs", pod({ running: {} }, over), false],
    ["the sidecar runs, and may start the master again", pod(over, { running: {} }), false],
    [
      "the master waits to be restarted",
      pod({ waiting: { reason: "CrashLoopBackOff" } }, over),
      false,
    ],
    ["a container of which nothing is reported", pod(over, over, { containerStatuses: [] }), false],
    [
      "marked as failed, without a report of its kubelet",
      { ...pod(over, over), status: { phase: "Failed" } },
      false,
    ],
    ["no containers at all", { spec: {}, status: {} }, false],
    ["nothing", undefined, false],
  ])("%s", (_name, object, expected) => {
    expect(allContainersEnded(object)).toBe(expected);
  });

  test.each([
    ["True", true],
    ["False", false],
    ["Unknown", false],
  ])("a node whose Ready is %s", (status, expected) => {
    expect(isNodeReady({ status: { conditions: [{ type: "Ready", status }] } })).toBe(expected);
  });

  const going = { deletionTimestamp: "2026-01-02T03:04:05Z" };
  test.each([
    ["a running pod", {}, { phase: "Running" }, true],
    ["nothing is said of it", {}, {}, true],
    ["evicted, or shut down with its node", {}, { phase: "Failed" }, false],
    ["done", {}, { phase: "Succeeded" }, false],
    ["being deleted", going, { phase: "Running" }, false],
    [
      "being deleted, told before the kubelet knew",
      { ...going, generation: 2 },
      { observedGeneration: 1 },
      true,
    ],
    ["being deleted, told since", { ...going, generation: 2 }, { observedGeneration: 2 }, false],
  ])("a pod that may be started again: %s", (_name, metadata, status, expected) => {
    expect(mayStartAgain({ metadata, status })).toBe(expected);
  });

  test("a node without conditions is not ready", () => {
    expect(isNodeReady({})).toBe(false);
  });
});
