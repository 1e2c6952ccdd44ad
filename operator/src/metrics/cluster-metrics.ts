import { Gauge, type Registry } from "prom-client";
import {
  findCondition,
  runKinds,
  type MetaMasterCluster,
  type RunStatus,
} from "../../../crds/src/index.ts";

/**
 * The fields of a cluster that the metrics use. They are known even if it is too large to cache.
 */
export type CountedCluster = Pick<MetaMasterCluster, "metadata" | "status"> & {
  readonly spec: { readonly replicas: number };
};

interface ClusterMetric {
  readonly name: string;
  readonly help: string;
  /** A label in addition to those of the cluster. */
  readonly label?: string;
  /**
   * Returns the cluster's samples, each with its value for `label`. Undefined values are not
   * exported.
   */
  readonly samples: (cluster: CountedCluster) => [value: number | undefined, ...label: string[]][];
}

const BIT = { True: 1, False: 0, Unknown: undefined };

/**
 * Returns a `samples` function that applies `valueOf` to the status of the backups and of the
 * drills.
 */
function ofRuns(valueOf: (run: RunStatus) => number | undefined): ClusterMetric["samples"] {
  return ({ status }) => runKinds.map((run) => [status?.[run] && valueOf(status[run]), run]);
}

/** Converts an ISO 8601 time to Unix seconds. */
function secondsAt(time: string | undefined): number | undefined {
  return time === undefined ? undefined : Date.parse(time) / 1000;
}

/** Returns how many members should run. The alerts take 0 to mean that no service is expected. */
function desiredMembers({ spec, status }: CountedCluster): number {
  if (findCondition(status, "Ready")?.reason === "NoPrimary") return Math.max(1, spec.replicas);
  return status?.preflight === undefined ? spec.replicas : 0;
}

const metrics: readonly ClusterMetric[] = [
  {
    name: "metamaster_cluster_run_last_success_timestamp_seconds",
    help: "When the last backup or drill succeeded, by the label `run`. 0 if none has.",
    label: "run",
    samples: ofRuns(({ lastSuccess }) => secondsAt(lastSuccess?.time) ?? 0),
  },
  {
    name: "metamaster_cluster_run_due_timestamp_seconds",
    help: "The time by which the next backup or drill must have succeeded.",
    label: "run",
    samples: ofRuns(({ dueBy }) => secondsAt(dueBy)),
  },
  {
    name: "metamaster_cluster_run_failing",
    help: "1 if the last backup or drill has failed, its Job can't start, or its settings are invalid.",
    label: "run",
    samples: ofRuns(({ state }) => (["Failed", "Blocked", "Invalid"].includes(state) ? 1 : 0)),
  },
  {
    name: "metamaster_cluster_successor_ready",
    help: "1 if the condition SuccessorReady is True, 0 if it is False. Missing if it is Unknown, or no successor is needed.",
    samples: (cluster) => {
      const { status = "Unknown", reason } = findCondition(cluster.status, "SuccessorReady") ?? {};
      return reason === "Disabled" ? [] : [[BIT[status]]];
    },
  },
  {
    name: "metamaster_cluster_waits_for",
    help: "1 while a failover must wait for one of the members in the label `members` to return.",
    label: "members",
    samples: ({ status }) =>
      status?.successor?.waitsFor ? [[1, status.successor.waitsFor.join(" or ")]] : [],
  },
  {
    name: "metamaster_cluster_condition",
    help: "1 if the condition of the MetaMasterCluster is True, 0 if it is False or Unknown.",
    label: "condition",
    samples: ({ status }) => status?.conditions?.map((it) => [BIT[it.status] ?? 0, it.type]) ?? [],
  },
  {
    name: "metamaster_cluster_serving",
    help: "1 if clients can write through the Service, 0 if they can't. Missing if that is unknown.",
    samples: ({ status }) => [[BIT[findCondition(status, "Ready")?.status ?? "Unknown"]]],
  },
  {
    name: "metamaster_cluster_members_desired",
    help: "Desired number of members. 0 while the StatefulSet that is to be adopted serves. At least 1 while `cutover` or `leave` has stopped the master.",
    samples: (cluster) => [[desiredMembers(cluster)]],
  },
  {
    name: "metamaster_cluster_members_ready",
    help: "Number of members that are the primary or follow it.",
    samples: ({ status }) => [[status?.readyReplicas ?? 0]],
  },
];

/**
 * Registers gauges about each cluster, which are computed from `clusters()` at each scrape. They
 * let alerts fire even when no member is running to export metrics. The labels are the same as
 * those of the members' metrics.
 */
export function registerClusterMetrics(
  registry: Registry,
  clusters: () => readonly CountedCluster[],
): void {
  for (const { name, help, label, samples } of metrics) {
    void new Gauge({
      name,
      help,
      labelNames: ["namespace", "metamaster_cluster", ...(label === undefined ? [] : [label])],
      registers: [registry],
      collect() {
        this.reset();
        for (const cluster of clusters()) {
          const own = [cluster.metadata.namespace ?? "default", cluster.metadata.name];
          for (const [value, ...more] of samples(cluster)) {
            if (value !== undefined) this.labels(...own, ...more).set(value);
          }
        }
      },
    });
  }
}
