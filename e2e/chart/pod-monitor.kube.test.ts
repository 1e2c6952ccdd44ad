import { execFile } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll, describe, expect, test } from "@jest/globals";
import { podTemplate, statefulSet } from "../../operator/src/objects/stateful-set.ts";
import { testCluster } from "../../operator/src/testing/test-cluster.ts";
import { requirePromtool } from "../tools/promtool.ts";
import { Helm } from "./helm.ts";

// Runs the relabeling rules of the chart in Prometheus, on the pods that the operator describes.

interface Case {
  readonly pod: string;
  readonly type: "New" | "Adopt";
  readonly hasTls: boolean;
  /** The Service of an existing StatefulSet, which can't be changed. */
  readonly serviceName?: string;
  readonly url: string;
}

interface MonitorSpec {
  readonly podMetricsEndpoints: [{ relabelings: Record<string, unknown>[] }];
}

type Target = Record<"discoveredLabels" | "labels", Record<string, string>>;

const cases: Case[] = [
  { pod: "meta-0", type: "New", hasTls: false, url: "http://10.0.0.1:8400" },
  { pod: "meta-1", type: "Adopt", hasTls: false, url: "http://10.0.0.1:8400" },
  { pod: "meta-2", type: "New", hasTls: true, url: "https://meta-2.meta.default.svc:8400" },
  {
    pod: "meta-3",
    type: "Adopt",
    hasTls: true,
    url: "https://meta-3.meta-members.default.svc:8400",
  },
  // Version 0.1.0 gave the Service of an adopted cluster no suffix.
  {
    pod: "meta-4",
    type: "Adopt",
    hasTls: true,
    serviceName: "meta",
    url: "https://meta-4.meta.default.svc:8400",
  },
  {
    pod: "meta-5",
    type: "New",
    hasTls: true,
    serviceName: "meta-members",
    url: "https://meta-5.meta-members.default.svc:8400",
  },
];

const promtool = await requirePromtool();
let helm: Helm;
let folder: string;

/**
 * Returns the target that Prometheus discovers for a member's pod. Debian builds Prometheus without
 * Kubernetes discovery, so the test can't leave this step to it.
 */
function targetOf({ pod, type, hasTls, serviceName }: Case): object {
  const sidecar = hasTls ? { tls: { secretRef: { name: "meta-tls" } } } : {};
  const cluster = testCluster({ bootstrap: { type }, sidecar });
  const template = podTemplate(cluster, { image: "metamaster", restartedAt: undefined });
  const existing =
    serviceName === undefined ? {} : { spec: { serviceName, selector: {}, template } };
  const set = statefulSet(cluster, { template, annotations: {}, replicas: 1, existing });

  const { metadata } = set.spec.template;
  const labels = {
    __meta_kubernetes_namespace: "default",
    __meta_kubernetes_pod_name: pod,
    ...metaLabels("label", metadata?.labels),
    ...metaLabels("annotation", metadata?.annotations),
  };
  return { targets: ["10.0.0.1:8400"], labels };
}

function metaLabels(kind: string, values: Record<string, string> = {}): Record<string, string> {
  return Object.fromEntries(
    Object.entries(values).map(([key, value]) => [
      `__meta_kubernetes_pod_${kind}_${key.replaceAll(/\W/g, "_")}`,
      value,
    ]),
  );
}

/** Translates the members' PodMonitor into a scrape job, and returns the targets of that job. */
async function discoverTargets(): Promise<Target[]> {
  const manifests = await helm.manifests({
    podMonitor: { enabled: true },
    tls: { secretName: "client" },
  });
  const monitor = manifests.find(
    ({ kind, metadata }) => kind === "PodMonitor" && metadata.name.endsWith("-members"),
  );
  const [{ relabelings }] = (monitor!["spec"] as MonitorSpec).podMetricsEndpoints;
  const job = {
    job_name: "members",
    static_configs: cases.map((each) => targetOf(each)),
    relabel_configs: relabelings.map(({ sourceLabels, targetLabel, ...rest }) => ({
      source_labels: sourceLabels,
      target_label: targetLabel,
      ...rest,
    })),
  };
  const file = join(folder, "prometheus.yaml");
  writeFileSync(file, JSON.stringify({ scrape_configs: [job] }));

  const args = ["check", "service-discovery", "--timeout=2s", file, job.job_name];
  const { stdout } = await promisify(execFile)(promtool ?? "", args);
  return JSON.parse(stdout) as Target[];
}

describe("the members' PodMonitor", () => {
  let targets: Target[];

  beforeAll(async () => {
    folder = mkdtempSync(join(tmpdir(), "metamaster-monitor-"));
    helm = await Helm.open();
    targets = await discoverTargets();
  }, 30 * 60_000);

  afterAll(async () => {
    await helm?.close();
    rmSync(folder, { recursive: true });
  });

  test.each(cases)("leads to $url with bootstrap.type $type", ({ pod, url }) => {
    const urls = targets
      .filter(({ discoveredLabels }) => discoveredLabels["__meta_kubernetes_pod_name"] === pod)
      .map(({ labels }) => `${labels["__scheme__"]}://${labels["__address__"]}`);
    expect(urls).toEqual([url]);
  });
});
