import type { KubeConfig } from "@kubernetes/client-node";
import { getHeapStatistics } from "node:v8";
import type { Clock } from "../../sidecar/src/base/clock.ts";
import type { Logger } from "../../sidecar/src/base/logger.ts";
import { Unmanaged } from "./controller/limits/unmanaged.ts";
import { Reconciler, type ReconcilerConfig } from "./controller/reconciler.ts";
import { WorkQueue } from "./controller/work-queue.ts";
import { ApiLookup } from "./kube/api-lookup.ts";
import { EventRecorder } from "./kube/event-recorder.ts";
import { ObjectStore } from "./kube/object-store.ts";
import { Writer } from "./kube/writer.ts";
import { nodeReader } from "./members/node-reader.ts";
import { OperatorReach } from "./members/operator-reach.ts";
import type { ReadMemberReport } from "./members/status-client.ts";
import { OperatorMetrics } from "./metrics/operator-metrics.ts";

/** The operator's settings, which `main.ts` reads from environment variables. */
export interface OperatorConfig extends Omit<ReconcilerConfig, keyof typeof INTERVALS> {
  /** The only namespace to watch, or undefined for all namespaces. */
  readonly namespace: string | undefined;
  /** The memory for the watched objects. Default: a share of the heap. */
  readonly cacheBytes?: number | undefined;
}

/** What the operator uses to reach the API server and the members. */
export interface OperatorDeps {
  readonly kubeConfig: KubeConfig;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly readReport: ReadMemberReport;
  /** The operator writes nothing while this returns false. */
  readonly isLeader?: () => boolean;
}

/**
 * The share of the heap for cached objects. The rest is for the program itself, and for parsing one
 * object of any size.
 */
const CACHE_SHARE = 0.45;
const QUEUE = { parallel: 8, backoffMsMin: 500, backoffMsMax: 60_000 };
/**
 * How often a steady and a changing cluster are reconciled. A member needs up to 8 s to notice a
 * hang, and the status must show the hang within 15 s.
 */
const INTERVALS = { steadyMs: 5000, busyMs: 1000 };

/** Reconciles all MetaMasterClusters while this process is the leader. */
export class Operator {
  readonly metrics: OperatorMetrics;
  readonly writer: Writer;
  readonly reach: OperatorReach;
  readonly #deps: OperatorDeps;
  readonly #queue: WorkQueue;
  readonly #store: ObjectStore;
  #isSynced = false;

  constructor(
    {
      namespace,
      cacheBytes = CACHE_SHARE * getHeapStatistics().heap_size_limit,
      ...config
    }: OperatorConfig,
    deps: OperatorDeps,
  ) {
    const { kubeConfig, clock, logger } = deps;
    const { clusterWide } = config;
    this.#deps = deps;
    this.writer = new Writer(kubeConfig, deps.isLeader);
    this.reach = new OperatorReach(config.node, clock);
    this.#store = new ObjectStore({ ...deps, namespace, clusterWide, cacheBytes }, (key) =>
      this.#enqueue(key),
    );

    const reconciler = new Reconciler(
      { ...config, ...INTERVALS },
      {
        ...deps,
        store: this.#store,
        writer: this.writer,
        reach: this.reach,
        lookup: new ApiLookup(kubeConfig),
        nodes: nodeReader(this.#store, { kubeConfig, clock, clusterWide }),
        recorder: new EventRecorder(this.writer, clock, logger),
      },
    );

    const unmanaged = new Unmanaged({ store: this.#store, writer: this.writer, clock });
    this.#queue = new WorkQueue(QUEUE, {
      clock,
      work: async (key) => {
        if (unmanaged.includes(key)) {
          reconciler.forget(key);
          return await unmanaged.report(key);
        }
        const stopTimer = this.metrics.seconds.startTimer();
        const requeueAfterMs = await reconciler.reconcile(key).finally(stopTimer);
        this.metrics.reconciles.inc({ result: "ok" });
        return requeueAfterMs;
      },
      onFailure: (...failure) => this.#onFailure(...failure),
    });

    this.metrics = new OperatorMetrics({
      depth: () => this.#queue.depth,
      writes: () => this.writer.writes,
      // A leader that is cut off from the API server would report an outdated status.
      clusters: () => (deps.isLeader?.() === false ? [] : this.#store.summaries()),
      cacheUsed: () => this.#store.usedShare,
    });
  }

  /**
   * Starts the watches. Resolves once all existing objects are cached and all clusters are queued.
   */
  async start(): Promise<void> {
    await this.#store.start();
    this.#isSynced = true;
    this.#enqueue(undefined);
  }

  /** Stops the work queue, and then the watches. */
  async stop(): Promise<void> {
    await this.#queue.stop();
    this.#store.stop();
  }

  /**
   * Queues the cluster `namespace/name` for reconciliation, or all clusters if `key` is undefined.
   * Does nothing until the cache has been filled.
   */
  #enqueue(key: string | undefined): void {
    // With an incomplete cache, existing objects would seem to be missing.
    if (!this.#isSynced) return;
    for (const each of key === undefined ? this.#store.keys() : [key]) this.#queue.add(each);
  }

  /** Counts and logs a failed reconciliation: first as a warning, and as an error if it repeats. */
  #onFailure(key: string, error: unknown, failures: number): void {
    this.metrics.reconciles.inc({ result: "error" });
    const message = error instanceof Error ? error.message : String(error);
    this.#deps.logger[failures > 1 ? "error" : "warn"](
      { err: error, key, failures },
      `Can't reconcile ${key}, retrying: ${message}`,
    );
  }
}
