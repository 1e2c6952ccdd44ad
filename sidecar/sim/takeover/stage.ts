import { transferDefaults } from "../../src/bucket/transfer.ts";
import { Violation } from "../checks/violation.ts";
import type { Cluster } from "../cluster/cluster.ts";
import type { Machine } from "../cluster/machine.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import { withProductionTimes } from "../outage/outage-scenario.ts";
import type { Profile, SuccessorSetting } from "../profile.ts";
import { every, type ScenarioContext } from "../scenario.ts";
import { isNamed } from "../successor/successor-scenario.ts";

/** The settings of a cell. With a successor, `successor` is the value of `barrier.waitFor`. */
interface Settings {
  readonly election: Profile["election"];
  readonly successor: SuccessorSetting;
}

/** Returns the profile of three members with the times of production, and no random faults. */
export function withSettings(plain: Profile, cell: Settings, random: SeededRandom): Profile {
  const waitFor = cell.successor === "Standby" ? "Standby" : "Bucket";
  // With a Lease it always has a successor.
  const { successor, master, ...profile } = withProductionTimes(
    plain,
    { waitFor, election: "Lease" },
    random,
  );
  return {
    ...profile,
    ...(cell.successor === "None" || successor === undefined ? {} : { successor }),
    election: cell.election,
    members: 3,
    // A sidecar that exits is restarted within this time.
    pauseMsMax: 500,
    network: { ...profile.network, deadlineMs: transferDefaults.callMs },
    master: {
      ...master,
      workload: { ...master.workload, shards: false },
      process: { ...master.process, writeEveryMs: 200 },
    },
  };
}

/** A healthy cluster, on which a scenario measures the write downtime of one failure. */
export class Stage {
  readonly cluster: Cluster;
  readonly primary: Machine;
  /** The successor comes first, if there is one. */
  readonly standbys: readonly Machine[];
  readonly #context: ScenarioContext;

  /** Starts a cluster, and waits until all members are ready and a random moment has come. */
  static async set(context: ScenarioContext): Promise<Stage> {
    const { profile, environment, recoveryMs } = context;
    const cluster = context.addCluster("", "m");
    cluster.start();
    const isReady = every(
      environment.scheduler,
      100,
      () => cluster.isGreen() && (!profile.successor || isNamed(cluster)),
    );
    await context.until("rows are acknowledged", recoveryMs, () => cluster.progressed(0));
    // Writes would only make the run slower while the standbys load.
    cluster.quiet = true;
    await context.until("the cluster is ready", recoveryMs, isReady);
    cluster.quiet = false;
    const restMs = 2000 + 5000 * environment.random.stream("stage").float();
    await context.until("a random moment", restMs, () => false, true);
    await context.until("the cluster is still ready", recoveryMs, isReady);
    return new Stage(context, cluster);
  }

  private constructor(context: ScenarioContext, cluster: Cluster) {
    this.#context = context;
    this.cluster = cluster;
    this.primary = cluster.primaries[0] as Machine;
    const successor = this.primary.member?.status.successor?.member;
    this.standbys = cluster.machines
      .filter((each) => each !== this.primary)
      .toSorted((one, other) => Number(other.name === successor) - Number(one.name === successor));
  }

  /** Runs `action` after `ms`. */
  after(ms: number, action: () => void): void {
    this.#context.environment.scheduler.after(ms, action);
  }

  /** Lets `ms` pass. */
  async pass(ms: number): Promise<void> {
    this.after(ms, () => undefined);
    await this.#context.until("some time has passed", ms, () => false, true);
  }

  /** Keeps a machine off until `finish`. */
  lose(machine: Machine): void {
    this.cluster.retired.add(machine);
    machine.powerFailure();
  }

  /**
   * Causes a failure, and waits until a new master has acknowledged a row. Throws if that takes
   * longer than `limitMs`. `watch` runs after each event in the meantime. With `overMs`, any master
   * counts once that time has passed.
   */
  async measure(
    limitMs: number,
    fail: () => void,
    watch?: () => void,
    overMs = Infinity,
  ): Promise<void> {
    const { scheduler, trace } = this.#context.environment;
    const { cluster } = this;
    const { rowChecker } = cluster;
    const { opens } = rowChecker;
    const startMs = scheduler.nowMs;
    trace.line("world", "the failure begins");
    fail();

    await this.#context.until("a master opens", this.#context.recoveryMs, () => {
      watch?.();
      return rowChecker.opens > opens || scheduler.nowMs - startMs >= overMs;
    });
    const before = rowChecker.acknowledgements;
    const isBack = (): boolean => rowChecker.acknowledgements > before;
    await this.#context.until("it acknowledges a row", this.#context.recoveryMs, isBack);

    const ms = Math.round(scheduler.nowMs - startMs);
    trace.line("world", `the write downtime was ${ms} ms, of at most ${limitMs}`);
    if (ms > limitMs) {
      throw new Violation("NoNeedlessWait", `writes stopped for ${ms} ms instead of ${limitMs}`);
    }
  }

  /** Starts all machines again, and waits until the members agree. */
  async finish(): Promise<void> {
    this.cluster.retired.clear();
    for (const machine of this.cluster.machines) machine.start();
    await this.#context.recover(this.cluster);
  }
}
