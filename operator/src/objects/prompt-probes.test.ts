import type { V1Container, V1Probe } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { testCluster } from "../testing/test-cluster.ts";
import { withPromptProbes } from "./prompt-probes.ts";
import { podTemplate } from "./stateful-set.ts";

// The rule: no delay or period makes clients wait, and no master is killed earlier than its chart
// allows.

const check = { exec: { command: ["check"] } };
const timings: V1Probe[] = [undefined, 0, 30].flatMap((initialDelaySeconds) =>
  [undefined, 0, 1, 60].flatMap((periodSeconds) =>
    [undefined, 5, 90].flatMap((timeoutSeconds) =>
      [undefined, 1, 30].map((failureThreshold) =>
        JSON.parse(
          JSON.stringify({ initialDelaySeconds, periodSeconds, timeoutSeconds, failureThreshold }),
        ),
      ),
    ),
  ),
);

/** Returns when the kubelet acts on a probe whose attempts fail after `seconds` each. */
function secondsToAct(probe: V1Probe, seconds: number): number {
  const gap = Math.max(probe.periodSeconds || 10, seconds);
  return ((probe.failureThreshold || 3) - 1) * gap + seconds;
}

test("a start may take at least as long as the chart allows", () => {
  for (const timing of timings) {
    const { startupProbe, livenessProbe } = withPromptProbes({
      name: "master",
      startupProbe: { ...check, ...timing },
      livenessProbe: check,
    });
    const delay = timing.initialDelaySeconds ?? 0;
    for (const seconds of [0, timing.timeoutSeconds ?? 1]) {
      const allowed = delay + secondsToAct(timing, seconds);
      expect(secondsToAct(startupProbe!, seconds)).toBeGreaterThanOrEqual(allowed);
    }
    expect(livenessProbe?.initialDelaySeconds ?? 0).toBe(delay);
  }
});

test("a master that doesn't answer leaves the Service within one attempt of the chart's time", () => {
  for (const timing of timings) {
    const { readinessProbe } = withPromptProbes({ name: "m", readinessProbe: timing });
    const timeout = timing.timeoutSeconds ?? 1;
    const later = secondsToAct(readinessProbe!, timeout) - secondsToAct(timing, timeout);
    expect(later).toBeGreaterThanOrEqual(0);
    expect(later).toBeLessThan(timeout);
  }
});

const cells = ["HoldProcess", "HoldStart", "RoleAware"].flatMap((gate) =>
  ["OnReply", "OnSync", "Async"].map((durability) => [gate, durability]),
);

test.each(cells)("with %s and %s, clients wait for no probe's timer", (gate, durability) => {
  const tardy = { ...check, initialDelaySeconds: 30, periodSeconds: 60, successThreshold: 1 };
  const probes = {
    startupProbe: tardy,
    readinessProbe: { ...tardy, successThreshold: 3 },
    livenessProbe: tardy,
  };
  const exporter: V1Container = { name: "exporter", image: "e", ...probes };
  const spec = {
    initContainers: [{ name: "agent", image: "a", restartPolicy: "Always", ...probes }],
    containers: [
      { name: "master", image: "m", ports: [{ containerPort: 1 }], ...probes },
      exporter,
    ],
  };
  const cluster = testCluster({ gate, durability, template: { spec } });
  const made = podTemplate(cluster, { image: "i", restartedAt: undefined }).spec!;

  const [master, other] = made.containers;
  const awaited = [master?.startupProbe, master?.readinessProbe];
  for (const probe of [...awaited, made.initContainers?.at(-1)?.startupProbe]) {
    expect(probe).toMatchObject({ initialDelaySeconds: 0, periodSeconds: 1, successThreshold: 1 });
    expect(probe?.exec?.command?.at(-1)).toBe("check");
  }
  expect(master?.livenessProbe).toMatchObject({ initialDelaySeconds: 30, periodSeconds: 60 });
  // The Service doesn't wait for it.
  expect(other).toEqual(exporter);
});
