import { hasCode, isKind, messageOf } from "../../src/base/errors.ts";
import { retrying } from "../../src/bucket/retrying-bucket.ts";
import type { Liveness } from "../../src/log/purge/fence.ts";
import { purge, type PurgeDeps, type PurgeConfig } from "../../src/log/purge/purge-cluster.ts";
import { surveyPrefix } from "../../src/log/purge/survey.ts";
import { leaseLife } from "../../src/election/lease-life.ts";
import { simulatedBucket, storeRoutes, type StoreRoutes } from "./stores.ts";
import { MachineClock, SimulatedClock } from "../environment/sim-clock.ts";
import type { Cluster, Environment } from "./cluster.ts";
import { SimulatedProcess } from "../environment/sim-process.ts";
import { SimulatedLeases } from "../environment/lease-server.ts";
import type { PurgePlan } from "../profile.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import { Violation } from "../checks/violation.ts";

export interface PurgeProcessDeps {
  readonly environment: Environment;
  readonly cluster: Cluster;
  readonly plan: PurgePlan;
  /** Called when the purge refuses because the cluster is alive. */
  readonly onRefused: () => void;
}

const retryDelay = { minMs: 50, maxMs: 3000 } as const;

/**
 * Runs `metamaster purge --yes --if-exists` until it succeeds. The process may crash at any
 * request.
 */
export class PurgeProcess {
  readonly #deps: PurgeProcessDeps;
  readonly #random: SeededRandom;
  readonly #clock: MachineClock;
  readonly #routes: StoreRoutes;
  #runs = 0;
  #crashesLeft: number;
  evenIfAlive: boolean;
  /** Time of the last crash. The last request of the crashed process may still be in flight. */
  crashedMs = -Infinity;
  refusals = 0;
  stopped = false;
  done = false;

  constructor(deps: PurgeProcessDeps) {
    const { environment, cluster, plan } = deps;
    this.#deps = deps;
    this.#random = environment.random.stream("purge");
    this.#clock = new MachineClock(environment.scheduler, {
      bootMs: this.#random.between(1000, 1_000_000),
      drift: (this.#random.float() - 0.5) * 0.002,
      wallOffsetMs: this.#random.between(-2000, 2000),
    });
    this.#routes = storeRoutes(cluster.profile, environment.random);
    this.#crashesLeft = plan.crashes;
    this.evenIfAlive = plan.evenIfAlive;
  }

  start(): void {
    if (this.stopped || this.done) return;
    const { scheduler, trace, report } = this.#deps.environment;
    const process = new SimulatedProcess(scheduler, `purge.${++this.#runs}`);
    const random = this.#random.stream(`run ${this.#runs}`);
    trace.line(
      "purge",
      `starts, run ${this.#runs}${this.evenIfAlive ? " with --even-if-alive" : ""}`,
    );
    if (this.#crashesLeft-- > 0) {
      process.crashAtOperation(random.between(0, this.#deps.plan.crashWithin), () => {
        trace.line("purge", "CRASH");
        process.crash();
        this.crashedMs = scheduler.nowMs;
        this.#later();
      });
    }
    void this.#end(process, this.#run(process, random)).catch(report);
  }

  async #end(process: SimulatedProcess, run: Promise<void>): Promise<void> {
    const { trace } = this.#deps.environment;
    try {
      await run;
      if (!process.alive) return;
      trace.line("purge", "is done");
      this.done = true;
    } catch (error) {
      if (!process.alive) return;
      trace.line("purge", messageOf(error));
      this.#failed(error);
    }
  }

  #failed(error: unknown): void {
    const { cluster, onRefused } = this.#deps;
    if (hasCode(error, "ClusterAlive")) {
      this.refusals++;
      if (cluster.logChecker.purge.started)
        throw new Violation(
          "PurgeLeavesNothing",
          "the purge refused after it had started to delete",
        );
      onRefused();
    } else if (hasCode(error, "HistoryMissing") && cluster.logChecker.purge.finished) {
      // Only objects of members that ran during the purge are left, and those can't be attributed
      // to a cluster.
      this.done = true;
      return;
    } else if (!hasCode(error, "PurgeIncomplete") && !isKind(error, "transient")) throw error;
    this.#later();
  }

  #later(): void {
    const { scheduler } = this.#deps.environment;
    scheduler.after(this.#random.between(retryDelay.minMs, retryDelay.maxMs), () => this.start());
  }

  async #run(process: SimulatedProcess, random: SeededRandom): Promise<void> {
    const { environment, cluster, plan } = this.#deps;
    const { scheduler, trace, bug } = environment;
    const { profile } = cluster;
    const end = {
      scheduler,
      machine: this.#clock,
      process,
      random: random.stream("bucket"),
      route: this.#routes.main,
    };
    const simulated = simulatedBucket({ ...end, store: cluster.store }, this.#routes);
    const clock = new SimulatedClock(this.#clock, process);
    let tries = 0;
    const bucket = retrying(bug.purgeBucket?.(simulated, environment.backingStore) ?? simulated, {
      clock,
      random,
      policy: {
        attempt: { callMs: 600, minBytesPerSecond: 1_000_000 },
        totalMs: 4 * profile.leaseMs,
        backoff: { minMs: 10, maxMs: 300, jitter: 1 },
      },
      onRetry: ({ operation }) => {
        if (operation === "putIfAbsent" || operation === "put" || operation === "delete") tries++;
      },
    });
    const leases = new SimulatedLeases(cluster.leases, { ...end, random: random.stream("api") });
    const liveness: Liveness =
      profile.election === "Log" ? "Log" : async (signal) => leaseLife(await leases.read(signal));
    const { signal } = new AbortController();
    const survey = await surveyPrefix(bucket, signal);
    const config: PurgeConfig = {
      evenIfAlive: this.evenIfAlive,
      by: "purge",
      leaseMs: profile.leaseMs,
      pollMs: profile.leaseMs / 6,
      settleMs: plan.settleMs,
      parallel: 4,
    };
    const deps: PurgeDeps = {
      bucket,
      clock,
      logger: trace.logger("purge"),
      liveness,
      onDeleted: () => undefined,
      retryCount: () => tries,
    };
    await purge(survey, bug.purgeConfig?.(config) ?? config, bug.purgeDeps?.(deps) ?? deps, signal);
  }
}
