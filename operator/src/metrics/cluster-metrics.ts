import { Gauge, type Registry } from "prom-client";
import {
  findCondition,
  runKinds,
  type MetaMasterCluster,
  type RunStatus,
} from "../../../crds/src/index.ts";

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
  registerRunMetrics(registry, clusters);
  registerSuccessorMetrics(registry, clusters);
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

function registerSuccessorMetrics(
  registry: Registry,
  clusters: () => readonly CountedCluster[],
): void {
  void new Gauge({
    name: "metamaster_cluster_successor_ready",
    help: "1 if the condition SuccessorReady is True, 0 if it is False. Missing if it is Unknown, or no successor is needed.",
    labelNames: LABELS,
    registers: [registry],
    collect() {
      this.reset();
      for (const cluster of clusters()) {
        const { status = "Unknown", reason } =
          findCondition(cluster.status, "SuccessorReady") ?? {};
        if (status !== "Unknown" && reason !== "Disabled")
          this.set(labelsOf(cluster), status === "True" ? 1 : 0);
      }
    },
  });
  void new Gauge({
    name: "metamaster_cluster_waits_for",
    help: "1 while no member can take over before one of those in the label `members` is back.",
    labelNames: [...LABELS, "members"],
    registers: [registry],
    collect() {
      this.reset();
      for (const cluster of clusters()) {
        const members = cluster.status?.successor?.waitsFor?.join(" or ");
        if (members !== undefined) this.set({ ...labelsOf(cluster), members }, 1);
      }
    },
  });
}

const runMetrics: readonly {
  readonly name: string;
  readonly help: string;
  readonly valueOf: (run: RunStatus) => number | undefined;
}[] = [
  {
    name: "metamaster_cluster_run_last_success_timestamp_seconds",
    help: "When the last backup or drill succeeded, by the label `run`. 0 if none has.",
    valueOf: ({ lastSuccess }) => secondsAt(lastSuccess?.time) ?? 0,
  },
  {
    name: "metamaster_cluster_run_due_timestamp_seconds",
    help: "The time by which the next backup or drill must have succeeded.",
    valueOf: ({ dueBy }) => secondsAt(dueBy),
  },
  {
    name: "metamaster_cluster_run_failing",
    help: "1 if the last backup or drill has failed, its Job can't start, or its settings are invalid.",
    valueOf: ({ state }) => (["Failed", "Blocked", "Invalid"].includes(state) ? 1 : 0),
  },
];

function secondsAt(time: string | undefined): number | undefined {
  return time === undefined ? undefined : Date.parse(time) / 1000;
}

function registerRunMetrics(registry: Registry, clusters: () => readonly CountedCluster[]): void {
  for (const { name, help, valueOf } of runMetrics)
    void new Gauge({
      name,
      help,
      labelNames: [...LABELS, "run"],
      registers: [registry],
      collect() {
        this.reset();
        for (const cluster of clusters())
          for (const run of runKinds) {
            const status = cluster.status?.[run];
            const value = status && valueOf(status);
            if (value !== undefined) this.set({ ...labelsOf(cluster), run }, value);
          }
      },
    });
}
