import { execFile } from "node:child_process";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { parse, stringify } from "yaml";
import type { Cluster } from "../../cluster/cluster.ts";
import { textOf } from "../../docs/documents.ts";
import { requirePromtool } from "../../tools/promtool.ts";
import { operatorMetrics } from "../meta-cluster.ts";

const run = promisify(execFile);

interface Group {
  readonly name: string;
  readonly rules: readonly { alert: string; expr: string; for: string }[];
}

/**
 * Gives Prometheus the operator's current metrics, unchanged for `minutes`. Throws unless exactly
 * these alerts about backups and drills then fire for the cluster `meta`.
 */
export async function expectAlerts(
  cluster: Cluster,
  minutes: number,
  firing: readonly string[],
): Promise<void> {
  const promtool = await requirePromtool();
  const { groups } = parse(textOf("charts/metamaster/files/alerts.yaml")) as { groups: Group[] };
  const rules = groups
    .flatMap((group) => (group.name === "metamaster-backup" ? group.rules : []))
    .map(({ alert, expr, for: wait }) => ({ alert, expr, for: wait }));
  const nowSeconds = Math.round(Date.now() / 1000);
  const input = [...(await operatorMetrics(cluster))]
    .filter(([series]) => series.startsWith("metamaster_cluster_"))
    // The clock of promtool starts at 0.
    .map(([series, value]) => ({
      series,
      values: `${series.includes("_timestamp_") ? value - nowSeconds : value}+0x${minutes}`,
    }));
  const labels = { namespace: "default", metamaster_cluster: "meta" };
  const expected = rules.map(({ alert }) => ({
    eval_time: `${minutes}m`,
    alertname: alert,
    exp_alerts: firing.includes(alert) ? [{ exp_labels: labels }] : [],
  }));
  const tests = [{ interval: "1m", input_series: input, alert_rule_test: expected }];
  const folder = await mkdtemp(join(tmpdir(), "metamaster-alerts-"));
  try {
    await writeFile(join(folder, "rules.yaml"), stringify({ groups: [{ name: "all", rules }] }));
    await writeFile(join(folder, "test.yaml"), stringify({ rule_files: ["rules.yaml"], tests }));
    await run(promtool, ["test", "rules", join(folder, "test.yaml")]);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}
