import { expect, test } from "@jest/globals";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { openApiSchema } from "../../../crds/src/crd.ts";
import { effectOf, type MetaMasterCluster } from "../../../crds/src/index.ts";
import type { Structural } from "../../../crds/src/structural-schema.ts";
import { schemaRoot, type SchemaNode } from "../../../sidecar/src/runtime/config/schema-walk.ts";
import { readSettings } from "../../../sidecar/src/runtime/config/settings-file.ts";
import { testCluster } from "../testing/test-cluster.ts";
import { inputsDigestOf, sourceOf } from "./rendering.ts";
import { sidecarConfig, sidecarSettings } from "./sidecar-config.ts";
import { podTemplate } from "./stateful-set.ts";

type Field = readonly [name: string, node: Structural];

function fieldsOf(node: Structural | undefined, prefix = ""): Field[] {
  return Object.entries(node?.properties ?? {}).flatMap(([name, child]): Field[] =>
    child.properties === undefined
      ? [[`${prefix}${name}`, child]]
      : fieldsOf(child, `${prefix}${name}.`),
  );
}

/** A value that differs from the `usual` one. It need not be valid. */
function otherValue({ type, enum: choices }: Structural, usual: unknown): unknown {
  if (choices !== undefined) return choices.find((each) => each !== usual);
  if (type === "array") return [{ name: "other" }];
  if (type === "object") return { other: "other" };
  return type === "boolean" ? usual !== true : type === "integer" ? 77 : "77s";
}

function changed([name, node]: Field): MetaMasterCluster {
  const cluster = structuredClone(testCluster());
  const path = name.split(".");
  let holder = cluster.spec as Record<string, unknown>;
  for (const key of path.slice(0, -1)) holder = (holder[key] ??= {}) as Record<string, unknown>;
  const key = path.at(-1) ?? "";
  holder[key] = otherValue(node, holder[key] ?? node.default);
  return cluster;
}

const templateOf = (cluster: MetaMasterCluster): object =>
  podTemplate(cluster, { image: "i", restartedAt: undefined });

const fields = fieldsOf(openApiSchema().properties?.["spec"]);

test.each(fields)("a change of %s has the effect that is listed for it", (name, node) => {
  const effect = effectOf(name.split("."));
  const before = testCluster();
  const after = changed([name, node]);
  const needsPods = effect === "NewPods" || effect === "Never";
  expect(effect).toBeDefined();
  expect(inputsDigestOf(after) !== inputsDigestOf(before)).toBe(needsPods);
  expect(templateOf(needsPods ? before : after)).toEqual(templateOf(before));
  const [settings, usual] = [after, before].map(({ spec }) => sidecarSettings(spec));
  expect(JSON.stringify(settings) !== JSON.stringify(usual)).toBe(effect === "Reload");
});

const settingsOf = ({ path, children }: SchemaNode): string[] =>
  children.length > 0 ? children.flatMap(settingsOf) : [path];
const settingNames = new Set(settingsOf(schemaRoot));

test.each(
  fields.filter(([name]) => settingNames.has(name) && effectOf(name.split(".")) === "NewPods"),
)("a change of %s reaches the sidecar's configuration file", (name, node) => {
  expect(sidecarConfig(changed([name, node]))).not.toBe(sidecarConfig(testCluster()));
});

test.each([
  ["default", {}],
  [
    "least",
    {
      barrier: { maxBacklog: "8MiB", maxBacklogAge: "5s" },
      wal: { maxDelay: "1ms", maxRetained: "16MiB" },
      checkpoint: { interval: "1s", walBytes: "1MiB" },
      retention: { snapshots: 1, window: "0s", gracePeriod: "1s" },
      failover: { restartGrace: "0s" },
    },
  ],
  [
    "largest",
    {
      barrier: { maxBacklog: "1024TiB", maxBacklogAge: "24h" },
      wal: { maxDelay: "1m", maxRetained: "1024TiB" },
      checkpoint: { interval: "24h", walBytes: "1024TiB" },
      retention: { snapshots: 1000, window: "8760h", gracePeriod: "720h" },
      failover: { restartGrace: "24h" },
    },
  ],
])("the sidecar reloads the %s value of each setting", async (_what, spec) => {
  const values = sidecarSettings(testCluster(spec).spec);
  const folder = mkdtempSync(join(tmpdir(), "metamaster-settings-"));
  try {
    writeFileSync(join(folder, "file"), JSON.stringify(values));
    expect(await readSettings(join(folder, "file"))).toEqual({ values, problem: undefined });
  } finally {
    rmSync(folder, { recursive: true });
  }
});

test("`rollout undo` doesn't see the labels of the claims, and so keeps them", () => {
  const labeled = changed(["volumeClaimTemplate.metadata.labels", { type: "object" }]);
  expect(sourceOf(labeled)).toEqual(sourceOf(testCluster()));
});

test("by default, a member gets no limit of the backlog, which version 0.4.0 doesn't know", () => {
  const cluster = testCluster();
  expect(sidecarConfig(cluster) + JSON.stringify(sidecarSettings(cluster.spec))).not.toMatch(
    /backlog/i,
  );
});
