import type { V1Container, V1PodSpec, V1Probe } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { parse } from "yaml";
import { testCluster } from "../testing/test-cluster.ts";
import { sidecarConfig } from "./sidecar-config.ts";
import { podTemplate } from "./stateful-set.ts";

function rendered(
  container: Partial<V1Container>,
  gate = "HoldProcess",
  sidecar = {},
  durability?: string,
) {
  const containers = [{ name: "master", image: "m", ...container }];
  const cluster = testCluster({ durability, gate, sidecar, template: { spec: { containers } } });
  const config = { image: "i", restartedAt: undefined };
  const { containers: made } = podTemplate(cluster, config).spec as V1PodSpec;
  const { probes } = parse(sidecarConfig(cluster)) as { probes?: unknown };
  return { master: made[0]!, probes };
}

function through(type: string, scheme = "HTTP"): object {
  return { httpGet: { path: `/v1/probe?type=${type}`, port: 8400, scheme } };
}

const ports = [{ name: "web", containerPort: 80 }];
const rhythm = { periodSeconds: 3, timeoutSeconds: 2 };

test("the sidecar answers the kubelet's probes, and knows what to ask the master", () => {
  const { master, probes } = rendered({
    ports,
    readinessProbe: {
      ...rhythm,
      httpGet: {
        port: "web",
        path: "ready?now",
        scheme: "HTTPS",
        httpHeaders: [{ name: "Host", value: "a: b" }],
      },
    },
    livenessProbe: { tcpSocket: { port: 81 }, initialDelaySeconds: 300, failureThreshold: 30 },
  });
  const { readinessProbe, livenessProbe, startupProbe } = master;
  expect(readinessProbe).toMatchObject({ timeoutSeconds: 2, ...through("readiness") });
  expect(livenessProbe).toMatchObject(through("liveness"));
  expect(startupProbe).toBeUndefined();
  expect(probes).toEqual([
    { type: "liveness", grace: "600s", port: 81 },
    {
      type: "readiness",
      grace: "9s",
      port: 80,
      path: "/ready?now",
      scheme: "HTTPS",
      headers: ["Host: a: b"],
    },
  ]);
});

test.each([
  [{ periodSeconds: 1, failureThreshold: 2 }, 4],
  [{ failureThreshold: 1 }, 8],
  [{ periodSeconds: 1, timeoutSeconds: 5 }, 5],
  [{}, undefined],
])("a probe with %j can't kill the master while the sidecar is busy", (timing, seconds) => {
  const probe: V1Probe = { tcpSocket: { port: 81 }, ...timing };
  const { master } = rendered({ startupProbe: probe, livenessProbe: probe, readinessProbe: probe });
  const { failureThreshold = 0, timeoutSeconds = 1 } = master.startupProbe ?? {};
  expect(failureThreshold * timeoutSeconds).toBeGreaterThanOrEqual(8);
  expect(master.livenessProbe?.timeoutSeconds).toBe(seconds);
  expect(master.readinessProbe?.timeoutSeconds).toBe(probe.timeoutSeconds);
});

test("the kubelet asks a sidecar with TLS over HTTPS", () => {
  const tls = { tls: { secretRef: { name: "t" } } };
  const container = { livenessProbe: { tcpSocket: { port: 81 } } };
  const { master } = rendered(container, "HoldProcess", tls);
  expect(master.livenessProbe).toEqual(through("liveness", "HTTPS"));
});

test("commands ask the sidecar first, and then nothing is preloaded", () => {
  const hold = "/run/metamaster-sync/hold";
  const container = {
    command: ["/master", "--fast"],
    livenessProbe: { exec: { command: ["check"] }, ...rhythm },
  };
  const { master, probes } = rendered(container);
  expect(master.command).toEqual([hold, "master", "/master", "--fast"]);
  expect(master.livenessProbe).toEqual({
    exec: { command: [hold, "liveness", "check"] },
    ...rhythm,
  });
  expect(probes).toEqual([{ type: "liveness", grace: "9s" }]);
  expect(JSON.stringify(master.env)).not.toContain("LD_PRELOAD");
});

test("an image's entry point is held by the preloaded library, also if Helm renders empty fields", () => {
  const empty = { command: null, livenessProbe: null } as unknown as V1Container;
  for (const container of [{}, { command: [] }, empty]) {
    const { master, probes } = rendered(container);
    expect(master.command ?? []).toEqual([]);
    expect(probes).toBeUndefined();
    expect(master.env).toContainEqual({
      name: "METAMASTER_HOLD",
      value: "/run/metamaster-sync/hold.sock",
    });
  }
});

test("with OnSync, another gate also starts the command with the program that preloads the library", () => {
  const { master } = rendered({ command: ["/master"] }, "HoldStart", {}, "OnSync");
  expect(master.command).toEqual(["/run/metamaster-sync/hold", "preload", "/master"]);
  expect(rendered({}, "HoldStart", {}, "OnSync").master.command).toBeUndefined();
});

test.each(["HoldStart", "RoleAware"])("with %s, only the liveness probe is rewritten", (gate) => {
  const kept = { command: ["/master"], readinessProbe: { tcpSocket: { port: 81 } } };
  const { master, probes } = rendered({ ...kept, livenessProbe: kept.readinessProbe }, gate);
  expect(master).toMatchObject({ ...kept, livenessProbe: through("liveness") });
  expect(probes).toMatchObject([{ type: "liveness", port: 81 }]);

  const withExec = rendered({ livenessProbe: { exec: { command: ["check"] } } }, gate).master;
  expect(withExec.livenessProbe?.exec?.command?.[0]).toBe("/run/metamaster-sync/hold");
  expect(withExec.volumeMounts).toContainEqual(
    expect.objectContaining({ mountPath: "/run/metamaster-sync" }),
  );
  expect(JSON.stringify(withExec)).not.toContain("LD_PRELOAD");
});

test.each([{ grpc: { port: 81 } }, { tcpSocket: { host: "other", port: 81 } }])(
  "with HoldStart, a liveness probe that the sidecar can't run stays as it is: %j",
  (livenessProbe) => {
    const { master, probes } = rendered({ livenessProbe }, "HoldStart");
    expect([master.livenessProbe, probes]).toEqual([livenessProbe, undefined]);
  },
);

test.each(["HoldStart", "RoleAware"])(
  "with OnSync and %s, the probes that a sync can delay go through the sidecar",
  (gate) => {
    const container = {
      startupProbe: { httpGet: { path: "/", port: 81 } },
      livenessProbe: { exec: { command: ["check"] } },
      readinessProbe: { httpGet: { path: "/", port: 81 } },
    };
    const { master, probes } = rendered(container, gate, {}, "OnSync");
    expect(master).toMatchObject({
      startupProbe: container.startupProbe,
      livenessProbe: { exec: { command: ["/run/metamaster-sync/hold", "liveness", "check"] } },
      readinessProbe: through("readiness"),
    });
    expect(probes).toMatchObject([{ type: "liveness" }, { type: "readiness", port: 81 }]);
  },
);
