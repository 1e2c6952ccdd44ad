import { expect, test } from "@jest/globals";
import { notInPodReason } from "./pod-check.ts";

const MACHINE = "pid:[4026531836]";
const OTHER = "pid:[4026532301]";

test.each([
  ["a machine", undefined, MACHINE, false],
  ["a container without Kubernetes", undefined, OTHER, false],
  ["a pod with hostPID", "10.96.0.1", MACHINE, false],
  ["a pod", "10.96.0.1", OTHER, true],
])("sidecar and watchdog know whether they may run in %s", (_name, host, namespace, mayRun) => {
  expect(notInPodReason({ KUBERNETES_SERVICE_HOST: host }, namespace) === undefined).toBe(mayRun);
});
