import { collectDefaultMetrics, Counter, Gauge, Histogram, Registry } from "prom-client";
import { registerClusterMetrics, type CountedCluster } from "./cluster-metrics.ts";

/** The sources of the values that are read at each scrape. */
export interface OperatorMetricsDeps {
  /** The number of clusters in the work queue. */
  readonly depth: () => number;
  /** The number of write requests since the start. */
  readonly writes: () => number;
  readonly clusters: () => readonly CountedCluster[];
  /** The used share of the object cache, from 0 to 1. */
  readonly cacheUsed?: () => number;
}

/** The operator's metrics (docs/reference/operator-metrics.md). */
export class OperatorMetrics {
  readonly registry = new Registry();
  readonly reconciles: Counter<"result">;
  readonly seconds: Histogram;
  readonly leader: Gauge;
  readonly queueDepth: Gauge;
  readonly apiWrites: Counter;
  readonly apiRequests: Counter<"verb" | "resource">;

  constructor({ depth, writes, clusters, cacheUsed }: OperatorMetricsDeps) {
    const registers = [this.registry];
    registerClusterMetrics(this.registry, clusters);
    collectDefaultMetrics({ register: this.registry });

    this.reconciles = new Counter({
      name: "metamaster_operator_reconciles_total",
      help: "Reconciliations of a MetaMasterCluster, by result (ok or error).",
      labelNames: ["result"],
      registers,
    });
    this.seconds = new Histogram({
      name: "metamaster_operator_reconcile_duration_seconds",
      help: "Duration of a reconciliation.",
      buckets: [0.005, 0.02, 0.1, 0.5, 2, 10],
      registers,
    });

    this.leader = new Gauge({
      name: "metamaster_operator_leader",
      help: "1 if this replica of the operator is the leader.",
      registers,
    });
    this.queueDepth = new Gauge({
      name: "metamaster_operator_queue_depth",
      help: "Number of MetaMasterClusters that are being reconciled or are queued.",
      registers,
      collect() {
        this.set(depth());
      },
    });
    void new Gauge({
      name: "metamaster_operator_cache_used_ratio",
      help: "Used share of the memory for watched objects. At 1 the operator stops managing the largest namespace, so raise its memory limit before that happens.",
      registers,
      collect() {
        this.set(cacheUsed?.() ?? 0);
      },
    });

    let counted = 0;
    this.apiWrites = new Counter({
      name: "metamaster_operator_api_writes_total",
      help: "Write requests to the API server, excluding those for the operator's own Lease.",
      registers,
      collect() {
        const now = writes();
        this.inc(now - counted);
        counted = now;
      },
    });
    this.apiRequests = new Counter({
      name: "metamaster_operator_api_requests_total",
      help: "All requests to the API server, by verb (get includes lists) and resource.",
      labelNames: ["verb", "resource"],
      registers,
    });
  }
}
