import { Gauge, type Registry } from "prom-client";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";

/** What the operator knows even of a resource that is too large. */
export type CountedCluster = Pick<MetaMasterCluster, "metadata" | "status"> & {
  readonly spec: { readonly replicas: number };
};

const LABELS = ["namespace", "metamaster_cluster"] as const;

function labelsOf({ metadata }: CountedCluster): Record<(typeof LABELS)[number], string> {
  return { namespace: metadata.namespace ?? "default", metamaster_cluster: metadata.name };
}

/**
 * Metrics about each cluster, for alerts that must also fire when no member runs and so none
 * exports metrics. The labels are the same as those of the members' metrics.
 */
export function registerClusterMetrics(
  registry: Registry,
  clusters: () => readonly CountedCluster[],
): void {
  const registers = [registry];
  void new Gauge({
    name: "metamaster_cluster_condition",
    help: "1 if the condition of the MetaMasterCluster is True, 0 if it is False or Unknown.",
    labelNames: [...LABELS, "condition"],
    registers,
    collect() {
      this.reset();
      for (const cluster of clusters())
        for (const { type, status } of cluster.status?.conditions ?? [])
          this.set({ ...labelsOf(cluster), condition: type }, status === "True" ? 1 : 0);
    },
  });
  void new Gauge({
    name: "metamaster_cluster_serving",
    help: "1 if clients can write through the Service, 0 if they can't. Missing if that is unknown.",
    labelNames: LABELS,
    registers,
    collect() {
      this.reset();
      for (const cluster of clusters()) {
        const ready = cluster.status?.conditions?.find(({ type }) => type === "Ready")?.status;
        if (ready === "True" || ready === "False")
          this.set(labelsOf(cluster), ready === "True" ? 1 : 0);
      }
    },
  });
  void new Gauge({
    name: "metamaster_cluster_members_desired",
    help: "Desired number of members.",
    labelNames: LABELS,
    registers,
    collect() {
      this.reset();
      for (const cluster of clusters()) this.set(labelsOf(cluster), cluster.spec.replicas);
    },
  });
  void new Gauge({
    name: "metamaster_cluster_members_ready",
    help: "Number of members that are the primary or follow it.",
    labelNames: LABELS,
    registers,
    collect() {
      this.reset();
      for (const cluster of clusters())
        this.set(labelsOf(cluster), cluster.status?.readyReplicas ?? 0);
    },
  });
}
