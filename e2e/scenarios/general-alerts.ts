import { mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Cluster } from "../cluster/cluster.ts";
import { buildPrograms } from "../cluster/programs.ts";
import { GuardedProcess } from "../servers/guarded-process.ts";
import { freePort } from "../tools/free-port.ts";
import { eventually } from "../tools/wait.ts";
import { activeAlerts, parseSeries } from "./general-rules.ts";
import { OPERATOR_NAMESPACE } from "./meta-cluster.ts";

const SCRAPE_MS_MAX = 10_000;
/** The ports that the chart's PodMonitors scrape, by namespace. */
const TARGETS = [
  { namespace: "default", labels: "metamaster.io/cluster", port: 8400 },
  { namespace: OPERATOR_NAMESPACE, labels: "", port: 8080 },
];

interface Pod {
  readonly metadata: { readonly name: string };
  readonly status: { readonly podIP?: string };
}

/** Evaluates kube-prometheus' alerts on kube-state-metrics and on the metrics of our pods. */
export class GeneralAlerts {
  readonly #cluster: Cluster;
  readonly #url: string;
  readonly #process: GuardedProcess;

  private constructor(cluster: Cluster, url: string, process: GuardedProcess) {
    this.#cluster = cluster;
    this.#url = url;
    this.#process = process;
  }

  static async start(cluster: Cluster): Promise<GeneralAlerts> {
    const { "kube-state-metrics": program } = await buildPrograms(["kube-state-metrics"], () => {});
    const port = await freePort();
    const telemetryPort = await freePort();
    const options = [
      `--kubeconfig=${cluster.kubeconfig}`,
      "--host=127.0.0.1",
      `--port=${port}`,
      "--telemetry-host=127.0.0.1",
      `--telemetry-port=${telemetryPort}`,
      `--namespaces=default,${OPERATOR_NAMESPACE}`,
      "--resources=pods,statefulsets,deployments,poddisruptionbudgets,persistentvolumes",
    ];
    const folder = await mkdtemp(join(tmpdir(), "metamaster-alerts-"));
    const process = await GuardedProcess.start([program, ...options], {}, folder);
    return new GeneralAlerts(cluster, `http://127.0.0.1:${port}/metrics`, process);
  }

  /** The alerts that have a reason, each with its object. */
  async active(): Promise<readonly string[]> {
    const scrapes = await this.#scrapes();
    // Fails while a metric of a rule is missing, so that no rule is silent for lack of data.
    return await eventually("kube-state-metrics has listed all objects", async () => [
      ...activeAlerts(parseSeries(await (await fetch(this.#url)).text())),
      ...scrapes,
    ]);
  }

  /** Waits until exactly these alerts are active. Kubernetes' controllers need a moment. */
  async untilActive(expected: readonly string[]): Promise<void> {
    await eventually(`the active alerts are [${expected.join(", ")}]`, async () => {
      const found = (await this.active()).toSorted().join(", ");
      if (found !== expected.toSorted().join(", ")) throw new Error(`Active: ${found}`);
      return true;
    });
  }

  async #scrapes(): Promise<string[]> {
    const alerts: string[] = [];
    for (const { namespace, labels, port } of TARGETS) {
      const pods = (await this.#cluster.api.list("pod", labels, namespace)) as unknown as Pod[];
      for (const { metadata, status } of pods) {
        // Prometheus has no target for a pod without an address.
        const alert = status.podIP && (await scrape(`http://${status.podIP}:${port}/metrics`));
        if (alert !== undefined && alert !== "") alerts.push(`${alert} ${metadata.name}`);
      }
    }
    return alerts;
  }

  async stop(): Promise<void> {
    await this.#process.stop("remove");
  }
}

/** The alert that this target would cause in Prometheus. */
async function scrape(url: string): Promise<string | undefined> {
  const text = await fetch(url, { signal: AbortSignal.timeout(SCRAPE_MS_MAX) })
    .then(async (answer) => (answer.ok ? await answer.text() : ""))
    .catch(() => "");
  const names = parseSeries(text).map(({ name, labels }) => JSON.stringify([name, labels]));
  if (names.length === 0) return "TargetDown";
  return new Set(names).size < names.length ? "PrometheusDuplicateTimestamps" : undefined;
}
