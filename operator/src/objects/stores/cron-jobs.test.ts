import { expect, test } from "@jest/globals";
import type { V1Container, V1PodTemplateSpec } from "@kubernetes/client-node";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parse } from "yaml";
import type { RunKind } from "../../../../crds/src/index.ts";
import { loadConfig, parseConfig } from "../../../../sidecar/src/runtime/config/load-config.ts";
import { sourceBucketOf } from "../../../../sidecar/src/runtime/config/source-bucket.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { inputsDigestOf } from "../rendering.ts";
import { CONFIG_FILE, sidecarConfig } from "../sidecar-config.ts";
import { podTemplate } from "../stateful-set.ts";
import { runOf, runTemplate } from "./cron-jobs.ts";

const store = (name: string): object => ({
  url: `s3://${name}/meta`,
  ...Object.fromEntries(
    ["credentials", "encryption", "ca"].map((each) => [each, { secretRef: { name } }]),
  ),
});

const master = {
  name: "master",
  image: "m",
  ports: [{ containerPort: 80, hostPort: 80 }],
  env: [{ name: "METAMASTER_URL", value: "http://meta-0:8401" }],
  volumeMounts: ["shared", "scratch"].map((name) => ({ name, mountPath: `/${name}` })),
};

const cluster = testCluster({
  bucket: store("main"),
  bootstrap: { from: { ...store("source"), backup: "latest" } },
  backup: {
    bucket: store("backups"),
    schedule: "@daily",
    drill: { schedule: "@weekly", check: ["/check"] },
  },
  inheritedMetadata: { labels: { team: "a" } },
  restoreInPlace: "Allow",
  retention: { window: "2h" },
  template: {
    metadata: { labels: { app: "meta" } },
    spec: {
      automountServiceAccountToken: true,
      initContainers: [{ ...master, name: "prepare" }],
      containers: [master],
      volumes: [
        { name: "shared", persistentVolumeClaim: { claimName: "data-meta-0" } },
        { name: "scratch", emptyDir: {} },
      ],
    },
  },
});

function templateOf(kind: RunKind): V1PodTemplateSpec {
  const run = runOf(cluster, kind);
  return run === undefined ? {} : runTemplate(cluster, run, "i");
}

/** The Secrets that each container mounts. */
function secretsOf({ spec }: V1PodTemplateSpec): Record<string, readonly string[]> {
  const entries = [...(spec?.initContainers ?? []), ...(spec?.containers ?? [])].map(
    ({ name, volumeMounts = [] }) => {
      const volumes = spec?.volumes?.filter((each) =>
        volumeMounts.some((m) => m.name === each.name),
      );
      return [
        name,
        [...new Set(volumes?.flatMap(({ secret }) => secret?.secretName ?? []))],
      ] as const;
    },
  );
  return Object.fromEntries(entries.filter(([, secrets]) => secrets.length > 0));
}

test("each container mounts only the Secrets of the stores that it uses", () => {
  const member = podTemplate(cluster, { image: "i", restartedAt: undefined });
  expect(secretsOf(member)).toEqual({ metamaster: ["main", "source"] });
  expect(secretsOf(templateOf("backup"))).toEqual({ metamaster: ["main", "backups"] });
  expect(secretsOf(templateOf("drill"))).toEqual({ metamaster: ["backups"] });
});

test("bootstrap.from reaches the members with its own store", () => {
  expect(parse(sidecarConfig(cluster))).toMatchObject({
    bootstrap: {
      from: { backup: "latest", credentialsDirectory: "/etc/metamaster-source-credentials" },
    },
  });
});

test("members get the store of the backups only while bootstrap.from has no URL", () => {
  const clusterWith = (bucket: object, from?: object) =>
    testCluster({
      bucket: store("main"),
      backup: { bucket, schedule: "@daily" },
      bootstrap: { from },
    });
  const secrets = (from?: object): unknown =>
    secretsOf(
      podTemplate(clusterWith(store("backups"), from), { image: "i", restartedAt: undefined }),
    );
  expect(secrets({ backup: "latest" })).toEqual({ metamaster: ["main", "backups"] });
  expect(secrets()).toEqual({ metamaster: ["main"] });
  const needsPods = (from?: object): boolean =>
    inputsDigestOf(clusterWith(store("one"), from)) !==
    inputsDigestOf(clusterWith(store("two"), from));
  expect([needsPods({}), needsPods(store("source")), needsPods()]).toEqual([true, false, false]);
  const config = sidecarConfig(clusterWith(store("backups"), { backup: "latest" }));
  const file = { file: "f", assignments: ["member=meta-0"], environment: {} };
  expect(sourceBucketOf(parseConfig(config, file).config)).toMatchObject({
    url: "s3://backups/meta",
    credentialsDirectory: "/etc/metamaster-backup-credentials",
  });
});

test.each(["backup", "drill"] as const)("the pod of a %s has nothing of a member", (kind) => {
  const { metadata, spec } = templateOf(kind);
  expect(metadata?.labels).toEqual({ [`metamaster.io/${kind}`]: "meta" });
  expect(spec).toMatchObject({
    serviceAccountName: `meta-${kind}`,
    automountServiceAccountToken: false,
  });
});

test.each(["backup", "drill"] as const)(
  "the pod of a %s has the cluster's values of the reloaded settings",
  async (kind) => {
    const { metadata, spec } = templateOf(kind);
    using folder = mkdtempDisposableSync(join(tmpdir(), "metamaster-config-"));
    const files = spec?.volumes?.flatMap(({ downwardAPI }) => downwardAPI?.items ?? []) ?? [];
    for (const { path, fieldRef } of files) {
      const annotation = fieldRef?.fieldPath.split("'")[1] ?? "";
      writeFileSync(join(folder.path, path), metadata?.annotations?.[annotation] ?? "");
    }

    const file = join(folder.path, CONFIG_FILE);
    const { config, settings } = await loadConfig({ file, assignments: [], environment: {} });
    expect(settings?.problem).toBeUndefined();
    expect(config).toMatchObject({ restoreInPlace: "Allow", retention: { window: 7_200_000 } });
  },
);

const exec = { exec: { command: ["/ready"] } };
const http = { httpGet: { port: 81, path: "/up" } };

test.each<[what: string, probes: object, kubelet: object, awaited: object | undefined]>([
  ["only a port", {}, { tcpSocket: { port: 80 } }, { port: 80 }],
  ["an HTTP probe", { readinessProbe: http }, http, { port: 81, path: "/up" }],
  ["a gRPC probe", { startupProbe: { grpc: { port: 82 } } }, { grpc: { port: 82 } }, { port: 82 }],
  ["an exec probe", { readinessProbe: exec, livenessProbe: http }, exec, undefined],
])(
  "a drill waits for a master with %s, with and without a network",
  (_what, probes, kubelet, awaited) => {
    const containersWith = (network?: string): V1Container[] => {
      const drill = { schedule: "@weekly", check: ["/check"], network };
      const proxy = { name: "proxy", image: "p", restartPolicy: "Always", startupProbe: http };
      const drilled = testCluster({
        backup: { bucket: store("backups"), schedule: "@daily", drill },
        template: { spec: { initContainers: [proxy], containers: [{ ...master, ...probes }] } },
      });
      return runTemplate(drilled, runOf(drilled, "drill")!, "i").spec?.initContainers ?? [];
    };

    const open = containersWith("Open");
    expect(open.at(-2)?.startupProbe).toMatchObject({ ...kubelet });
    expect(JSON.stringify(open)).not.toMatch(/NET_ADMIN|--set=probes/);

    const isolated = containersWith();
    expect(JSON.stringify(isolated)).not.toMatch(/httpGet|tcpSocket|grpc/);
    const setting = isolated.at(-1)?.args?.find((each) => each.startsWith("--set=probes="));
    const [probe] = JSON.parse(setting?.replace("--set=probes=", "") ?? "[]") as object[];
    expect(probe).toEqual(awaited && expect.objectContaining({ ...awaited }));
    expect(isolated.at(-2)?.startupProbe?.exec).toEqual(awaited ? undefined : exec.exec);
  },
);

test("a drill can't write to shared volumes, takes no port of the node and knows no member", () => {
  const { spec } = templateOf("drill");
  const [restore, stub, isolation, ...others] = [
    ...(spec?.initContainers ?? []),
    ...(spec?.containers ?? []),
  ];
  expect([restore, stub, isolation, ...others].map((each) => each?.name)).toEqual([
    "metamaster",
    "metamaster-stub",
    "metamaster-isolate",
    "prepare",
    "master",
    "metamaster-databases",
    "metamaster-check",
  ]);
  const [databasesCheck] = others.splice(2, 1);
  expect(databasesCheck?.volumeMounts?.filter(({ readOnly }) => readOnly !== true)).toEqual([
    { name: "metamaster-tmp", mountPath: "/tmp" },
  ]);
  for (const { volumeMounts = [] } of others) {
    expect(volumeMounts.filter(({ readOnly }) => readOnly).map(({ name }) => name)).toEqual([
      "shared",
    ]);
  }
  expect(JSON.stringify(templateOf("drill"))).not.toMatch(/hostPort|s3:\/\/main/);
  expect(others[1]?.env).toEqual([{ name: "METAMASTER_URL", value: "http://127.0.0.1:8401" }]);
});
