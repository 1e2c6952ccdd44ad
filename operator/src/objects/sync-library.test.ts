import type { V1EnvVar, V1PodSpec } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import { testCluster } from "../testing/test-cluster.ts";
import { sidecarConfig } from "./sidecar-config.ts";
import { podTemplate } from "./stateful-set.ts";

function clusterWith(durability: string, env?: readonly V1EnvVar[]): MetaMasterCluster {
  const containers = [{ name: "master", image: "m", ...(env && { env }) }];
  const template = { spec: { containers } };
  return testCluster({ durability, template, gate: "HoldStart" });
}

function podSpec(durability: string, env?: readonly V1EnvVar[]): V1PodSpec {
  const config = { image: "i", restartedAt: undefined };
  return podTemplate(clusterWith(durability, env), config).spec as V1PodSpec;
}

test("with OnSync the master preloads the library from a volume that it shares with the sidecar", () => {
  const { containers, initContainers, volumes } = podSpec("OnSync");
  const mount = { name: "metamaster-sync", mountPath: "/run/metamaster-sync" };
  expect(volumes).toContainEqual(expect.objectContaining({ name: mount.name }));
  expect(containers[0]?.volumeMounts).toContainEqual(mount);
  expect(containers[0]?.env).toEqual(
    expect.arrayContaining([
      { name: "LD_PRELOAD", value: "/run/metamaster-sync/sync-barrier.so" },
      {
        name: "METAMASTER_SYNC",
        value: "/run/metamaster-sync/sync.sock",
      },
    ]),
  );
  const sidecar = initContainers?.find(({ name }) => name === "metamaster");
  expect(sidecar?.volumeMounts).toContainEqual(mount);
  expect(sidecarConfig(clusterWith("OnSync"))).toContain("syncDirectory: /run/metamaster-sync\n");
  expect(JSON.stringify(podSpec("Async"))).not.toContain("sync-barrier");
});

test("what the user preloads stays, also if the value comes from elsewhere", () => {
  const valueFrom = { configMapKeyRef: { name: "settings", key: "preload" } };
  for (const source of [{ value: "jemalloc.so" }, { valueFrom }]) {
    const { env = [] } = podSpec("OnSync", [{ name: "LD_PRELOAD", ...source }]).containers[0]!;
    expect(env[0]).toEqual({ name: "METAMASTER_USER_LD_PRELOAD", ...source });
    expect(env.filter(({ name }) => name === "LD_PRELOAD")).toEqual([
      {
        name: "LD_PRELOAD",
        value: "/run/metamaster-sync/sync-barrier.so:$(METAMASTER_USER_LD_PRELOAD)",
      },
    ]);
  }
});

test.each(["HoldStart", "HoldProcess"])(
  "with a command and %s, the image's LD_PRELOAD stays",
  (gate) => {
    const template = { spec: { containers: [{ name: "master", image: "m", command: ["serve"] }] } };
    const cluster = testCluster({ durability: "OnSync", template, gate });
    const { spec } = podTemplate(cluster, { image: "i", restartedAt: undefined });
    const { command, env = [] } = (spec as V1PodSpec).containers[0]!;
    expect(command?.[0]).toBe("/run/metamaster-sync/hold");
    expect(env.map(({ name }) => name)).toEqual(["METAMASTER_SYNC", "METAMASTER_URL"]);
  },
);
