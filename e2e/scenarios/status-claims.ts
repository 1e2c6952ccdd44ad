import { setTimeout as sleep } from "node:timers/promises";
import { KubectlPlugin } from "../cluster/kubectl-plugin.ts";
import type { Claim } from "./client-timeline.ts";
import { OPERATOR_NAMESPACE, type MetaCluster } from "./meta-cluster.ts";

const RESOURCE_MS = 500;
const METRIC_MS = 2000;
/** Each run takes a second of CPU time. */
const PLUGIN_MS = 8000;

const OUTAGE = /^(NoPrimary|WaitingForTails|NotServing|LedElsewhere|HistoryLost)$/;
/** Words of the column STATUS that don't say whether clients can write. */
const OPEN =
  /^(|Starting|SwitchingOver|Deleting|BucketFailing|WritesNotDurable|Unknown|ScaledToZero)$/;

type Said = Omit<Claim, "askedMs" | "atMs">;

/**
 * Records until `signal` aborts what each source says about the Service: `Ready`, STATUS, the
 * alert's metric and the plugin's exit code. Only the plugin works without the operator.
 */
export async function watchClaims(
  meta: MetaCluster,
  withoutOperator: boolean,
  signal: AbortSignal,
): Promise<readonly (readonly Claim[])[]> {
  const plugin = await KubectlPlugin.open(meta.cluster.kubeconfig);
  const sources: [number, () => Promise<Said>][] = [
    [PLUGIN_MS, () => exitCode(meta, plugin)],
    [RESOURCE_MS, () => ready(meta)],
    [RESOURCE_MS, () => phase(meta)],
    [METRIC_MS, () => metric(meta)],
  ];
  const used = withoutOperator ? sources.slice(0, 1) : sources;
  const claims = await Promise.all(used.map(([ms, read]) => record(ms, read, signal)));
  await plugin.close();
  return claims;
}

async function record(
  ms: number,
  read: () => Promise<Said>,
  signal: AbortSignal,
): Promise<Claim[]> {
  const claims: Claim[] = [];
  while (!signal.aborted) {
    const askedMs = Date.now();
    // Scenarios stop the API server.
    const said = await read().catch((): Said => ({ serves: undefined, text: "" }));
    claims.push({ askedMs, atMs: Date.now(), ...said });
    await sleep(ms, undefined, { signal }).catch(() => undefined);
  }
  return claims;
}

async function ready(meta: MetaCluster): Promise<Said> {
  const text = await meta.condition("Ready");
  const serves = /^(True|False) /.test(text) ? text.startsWith("True") : undefined;
  return { serves, text: `Ready is ${text}` };
}

async function phase(meta: MetaCluster): Promise<Said> {
  const { status } = (await meta.get()) as { status?: { phase?: string } };
  const word = status?.phase ?? "";
  return { serves: OPEN.test(word) ? undefined : !OUTAGE.test(word), text: `STATUS is ${word}` };
}

async function metric(meta: MetaCluster): Promise<Said> {
  const pods = (await meta.cluster.api.list("pod", "", OPERATOR_NAMESPACE)) as {
    status: { podIP?: string };
  }[];
  const pages = await Promise.all(
    pods.map(({ status }) =>
      fetch(`http://${status.podIP}:8080/metrics`, { signal: AbortSignal.timeout(METRIC_MS) })
        .then((answer) => answer.text())
        .catch(() => ""),
    ),
  );
  const series = `^metamaster_cluster_serving\\{.*metamaster_cluster="${meta.name}".*\\} (\\d)$`;
  const [text = "", value] = new RegExp(series, "m").exec(pages.join("\n")) ?? [];
  return { serves: value === undefined ? undefined : value === "1", text };
}

async function exitCode(meta: MetaCluster, plugin: KubectlPlugin): Promise<Said> {
  const { code, out } = await plugin.run("status", meta.name, "--output=json");
  const { health, summary } = JSON.parse(out) as { health: string; summary: string };
  // Whether writes that don't reach the bucket fail depends on the master.
  const isOpen = code === 5 || health === "NotDurable";
  return {
    serves: isOpen ? undefined : code !== 4,
    text: `The plugin exits with ${code}: ${summary}`,
  };
}
