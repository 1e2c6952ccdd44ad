import { join } from "node:path/posix";
import { runSlowClaimScenario } from "./slow-claim-scenario.ts";
import { runApiOutageScenario } from "./api-outage-scenario.ts";
import { runRejoinScenario } from "./rejoin-scenario.ts";
import { runUndoScenario } from "./undo-scenario.ts";
import { runDamageScenario } from "./damage-scenario.ts";
import { Cluster, type Environment } from "./cluster/cluster.ts";
import { runCloneScenario } from "./clone-scenario.ts";
import { runCompactionScenario } from "./compaction/compaction-scenario.ts";
import { runControlPlanesScenario } from "./control-planes-scenario.ts";
import { runLossScenario } from "./loss-scenario.ts";
import { runDatabasesScenario } from "./databases-scenario.ts";
import { runHangingScenario } from "./hanging-scenario.ts";
import { runDeletionScenario } from "./deletion-scenario.ts";
import { runRetentionScenario } from "./retention-scenario.ts";
import { runSuspensionScenario } from "./suspension-scenario.ts";
import { type ScenarioContext, every } from "./scenario.ts";
import { noBug } from "./bugs/planted-bug.ts";
import { BackingStore } from "./environment/object-store.ts";
import type { BootstrapSource } from "./cluster/machine-deps.ts";
import { runBootstrapScenario } from "./bootstrap-scenario.ts";
import { runOutageScenario } from "./outage/outage-scenario.ts";
import { runSharedOutageScenario } from "./outage/shared-outage-scenario.ts";
import { dataDirectory, type Scenario, type Profile } from "./profile.ts";
import { epochMs } from "./environment/sim-clock.ts";
import { SeededRandom } from "./environment/seeded-random.ts";
import { Scheduler } from "./environment/scheduler.ts";
import { runSuccessorScenario } from "./successor/successor-scenario.ts";
import { runSlowStoreScenario } from "./slow-store/slow-store-scenario.ts";
import { runHandoverScenario } from "./takeover/handover-scenario.ts";
import { runLongOutageScenario } from "./outage/long-outage-scenario.ts";
import { runPauseScenario } from "./takeover/pause-scenario.ts";
import { runStallScenario } from "./takeover/stall-scenario.ts";
import { profileOfSeed, type SeedOptions } from "./seed-profile.ts";
import { Trace } from "./trace.ts";
import { checkStream } from "./checks/stream-checker.ts";
import { Violation } from "./checks/violation.ts";

export interface SimulationOptions extends SeedOptions {
  readonly print?: (line: string) => void;
}

export interface Outcome {
  readonly seed: number;
  readonly violation: Error | undefined;
  /** The last trace lines before the violation. */
  readonly recent: readonly string[];
  readonly traceHash: string;
  readonly virtualMs: number;
  readonly steps: number;
  readonly slots: number;
  readonly epochs: number;
  readonly rows: number;
  readonly acknowledged: number;
  readonly opens: number;
  readonly faults: ReadonlyMap<string, number>;
  /** Namings, pieces and the like. Empty without a successor. */
  readonly successors: Readonly<Record<string, number>>;
}

const stepsMax = 3_000_000;
/**
 * Time limit to recover after the last fault: first until a primary acknowledges rows, then until
 * all members agree. A number of leases, plus a constant for work that does not depend on the
 * lease.
 */
const recoveryLeases = 25;
const recoveryMs = 60_000;
const SAVE_MS = 500;

const scripts: Readonly<
  Record<Exclude<Scenario, "Cluster">, (context: ScenarioContext) => Promise<void>>
> = {
  Deletion: runDeletionScenario,
  Bootstrap: runBootstrapScenario,
  Loss: runLossScenario,
  Retention: runRetentionScenario,
  Suspension: runSuspensionScenario,
  ControlPlanes: runControlPlanesScenario,
  Clone: runCloneScenario,
  Damage: runDamageScenario,
  Rejoin: runRejoinScenario,
  Undo: runUndoScenario,
  ApiOutage: runApiOutageScenario,
  SlowClaim: runSlowClaimScenario,
  Databases: runDatabasesScenario,
  Hanging: runHangingScenario,
  Successor: runSuccessorScenario,
  Outage: runOutageScenario,
  SharedOutage: runSharedOutageScenario,
  Compaction: runCompactionScenario,
  SlowStore: runSlowStoreScenario,
  Handover: runHandoverScenario,
  StalledStore: runStallScenario,
  Pause: runPauseScenario,
  LongOutage: runLongOutageScenario,
};

/**
 * Runs one seed: a phase with faults, then one without. The checkers run after every event; at the
 * end all members must agree. A `script` runs on the seed's profile in place of the scenario's
 * own.
 */
export async function simulate(
  settings: SimulationOptions,
  script?: (context: ScenarioContext) => Promise<void>,
): Promise<Outcome> {
  const undo = settings.bug?.install?.();
  const run = new SimulationRun(settings);
  let violation: Error | undefined;
  try {
    await (script?.(run) ?? run.run());
    await run.checkStreams();
  } catch (error) {
    violation = error instanceof Error ? error : new Error(String(error));
  } finally {
    undo?.();
  }
  return run.outcome(violation);
}

class SimulationRun implements ScenarioContext {
  readonly #seed: number;
  readonly #scheduler = new Scheduler();
  readonly profile: Profile;
  readonly #trace: Trace;
  readonly environment: Environment;
  readonly #clusters: Cluster[] = [];
  #failure: Error | undefined;

  constructor(options: SimulationOptions) {
    const { seed, bug = noBug, print } = options;
    this.#seed = seed;
    const random = new SeededRandom(seed, "simulation");
    const scheduler = this.#scheduler;
    this.profile = profileOfSeed(options);
    this.#trace = new Trace(() => scheduler.nowMs, print);
    const report = (error: unknown): void => {
      this.#failure ??= error instanceof Error ? error : new Error(String(error));
    };
    this.environment = {
      scheduler,
      random,
      backingStore: new BackingStore(() => epochMs + scheduler.nowMs),
      trace: this.#trace,
      bug,
      report,
    };
    this.#trace.line("world", `seed ${seed}: ${JSON.stringify(this.profile)}`);
  }

  async run(): Promise<void> {
    const { scenario, chaosMs, foreignMember } = this.profile;
    if (scenario !== "Cluster") return await scripts[scenario](this);
    const cluster = this.addCluster("", "m");
    cluster.start();
    cluster.faults.start();
    if (foreignMember) cluster.addForeignMember();
    await this.until("chaos", chaosMs, () => false, true);
    await this.recover(cluster);
  }

  async checkStreams(): Promise<void> {
    const [journal, state] = this.profile.master.workload.databases;
    const mayExpire = (database: string, key: string): boolean =>
      state !== undefined && journal?.path === join(dataDirectory, database) && key.startsWith("r");
    const random = this.environment.random.stream("change stream");
    for (const { logChecker: log } of this.#clusters) await checkStream({ log, random, mayExpire });
  }

  outcome(violation: Error | undefined): Outcome {
    const faults = new Map<string, number>();
    for (const each of this.#clusters) {
      for (const [fault, count] of each.faults.counts) {
        faults.set(fault, (faults.get(fault) ?? 0) + count);
      }
    }
    const sum = (of: (cluster: Cluster) => number): number =>
      this.#clusters.reduce((total, cluster) => total + of(cluster), 0);
    return {
      seed: this.#seed,
      violation,
      recent: this.#trace.recent,
      traceHash: this.#trace.hash,
      virtualMs: this.#scheduler.nowMs,
      steps: this.#scheduler.steps,
      slots: sum(({ logChecker }) => logChecker.lastSlot + 1),
      epochs: sum(({ logChecker }) => logChecker.epoch),
      rows: sum(({ rowChecker }) => rowChecker.written),
      acknowledged: sum(({ rowChecker }) => rowChecker.acknowledgements),
      opens: sum(({ rowChecker }) => rowChecker.opens),
      faults,
      successors: this.#successorCounts(),
    };
  }

  #successorCounts(): Outcome["successors"] {
    const counts = this.#clusters[0]?.tailChecker.counts;
    if (this.profile.successor === undefined || counts === undefined) return {};
    return { seeds: 1, "seeds with pieces": Math.sign(counts.pieces), ...counts };
  }

  addCluster(prefix: string, letter: string, bootstrapFrom?: BootstrapSource): Cluster {
    const cluster = new Cluster(this.environment, {
      prefix,
      letter,
      profile: this.profile,
      bootstrapFrom,
    });
    this.#clusters.push(cluster);
    return cluster;
  }

  get recoveryMs(): number {
    const { leaseMs, master } = this.profile;
    return recoveryLeases * leaseMs + recoveryMs + (master.process.loadMs ?? 0);
  }

  async recover(cluster: Cluster): Promise<void> {
    this.#trace.line("world", "faults end");
    cluster.endFaults();
    const limitMs = this.recoveryMs;
    const before = cluster.rowChecker.acknowledgements;
    await this.until(
      "a primary acknowledges rows again",
      limitMs,
      () => cluster.progressed(before) || cluster.needsOperator(),
    );
    if (cluster.needsOperator()) return;
    cluster.quiet = true;
    this.#trace.line("world", "masters stop writing");
    await this.until("all members agree", limitMs, () => cluster.agreed());
    // A standby removes a replaced database's files a moment after it shows the new position.
    if (this.profile.master.workload.shards) {
      await this.until("the standbys save their state", SAVE_MS, () => false, true);
      await this.until("all members still agree", limitMs, () => cluster.agreed());
    }
    this.#trace.line("world", `agreed at slot ${cluster.logChecker.lastSlot}`);
    if (this.profile.damage) {
      // While masters write, compactions may remove a damaged table before anything reads it.
      if (this.profile.cell === undefined) {
        for (const machine of cluster.machines) machine.flipByte();
      }
      const isDone = every(this.#scheduler, 100, () => cluster.repaired() && cluster.agreed());
      await this.until("all damaged files are repaired", limitMs, isDone);
    }
    cluster.checkFinalState();
    await this.until("no member reports a problem", limitMs, () => cluster.isGreen());
  }

  async until(what: string, forMs: number, reached: () => boolean, mayEnd = false): Promise<void> {
    const untilMs = this.#scheduler.nowMs + forMs;
    const end = await this.#scheduler.run(reached, { untilMs, steps: stepsMax }, () => {
      if (this.#failure !== undefined) throw this.#failure;
    });
    if (end === "done" || (mayEnd && end === "late")) return;
    const states = this.#clusters.map((cluster) => cluster.describe());
    throw new Violation("Progress", `${end} while waiting for: ${what}; ${states.join("\n")}`);
  }
}
