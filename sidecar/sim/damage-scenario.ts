import type { Machine } from "./cluster/machine.ts";
import { findMissingObject } from "./checks/restore-checker.ts";
import { filesOf, type Earlier, damageObject, damageFile } from "./cluster/damage-targets.ts";
import { Violation } from "./checks/violation.ts";
import { Cluster } from "./cluster/cluster.ts";
import { type ScenarioContext, every } from "./scenario.ts";
import { noFaults } from "./environment/network.ts";
import { SeededRandom } from "./environment/seeded-random.ts";
import { type Cell, isSilent } from "./damage-table.ts";
import { withDamage } from "./draw-profile.ts";
import { type Profile, dataDirectory } from "./profile.ts";

/** How often an expensive condition is evaluated. */
const CHECK_MS = 100;
/** A primary knows this long after its last change that an extra file is shipped. */
const SETTLED_MS = 3000;

/** The profile for a cell: no faults but the one, and a master that has such a file. */
export function withDamageCell(profile: Profile, cell: Cell, random: SeededRandom): Profile {
  const { workload, process } = profile.master;
  const needsStandby = cell.place !== "Primary" || ["Failover", "Switchover"].includes(cell.event);
  const databases = workload.databases.map((each) => ({ ...each, blobs: cell.file === "Blob" }));
  return {
    ...withDamage(profile),
    scenario: "Damage",
    cell,
    members: random.pick(needsStandby ? [2, 3] : [1, 2]),
    foreignMember: false,
    listingDelayMsMax: 0,
    network: noFaults,
    ship: {
      ...profile.ship,
      checkpointIntervalMs: random.pick([1000, 4000]),
      maxRetainedBytes: 1e9,
    },
    master: {
      workload: {
        ...workload,
        databases,
        checkpoints: false,
        shards: false,
        losesTailOnReopen: false,
        note: workload.note || cell.file === "ExtraFile",
        noteBytes: cell.file === "ExtraFile" ? workload.noteBytes : 0,
        // A primary takes damage of a file that its master writes to for a change.
        ringBytes: cell.file === "ExtraFile" && cell.place === "Primary" ? 0 : workload.ringBytes,
        binlog: workload.binlog && (cell.file !== "ExtraFile" || cell.place !== "Primary"),
      },
      process: { ...process, writeEveryMs: 120, jobEveryMs: 400, barrierShare: 1 },
    },
  };
}

/**
 * One cell of damage-table.ts. Afterwards every member has all acknowledged rows, without a person,
 * and so does the bucket alone.
 */
export async function runDamageScenario(context: ScenarioContext): Promise<void> {
  await new DamageRun(context).run();
}

class DamageRun {
  readonly #context: ScenarioContext;
  readonly #cell: Cell;
  readonly #cluster: Cluster;
  readonly #random: SeededRandom;

  constructor(context: ScenarioContext) {
    const { cell } = context.profile;
    if (cell === undefined) throw new Error("the profile has no cell");
    this.#context = context;
    this.#cell = cell;
    this.#cluster = context.addCluster("", "m");
    this.#random = context.environment.random.stream("damage cell");
  }

  async run(): Promise<void> {
    const cluster = this.#cluster;
    const { file, place, event, fault } = this.#cell;
    cluster.start();
    await this.#progress();
    await this.#until("all members follow", () =>
      cluster.machines.every(({ member }) =>
        /Primary|Standby/.test(member?.roles.state.role ?? ""),
      ),
    );
    const [primary] = cluster.primaries;
    if (primary === undefined) throw new Violation("Progress", "there is no primary");
    const standby = cluster.machines.find((machine) => machine !== primary);
    const opensOnStandby = place === "Opening" && ["Failover", "Switchover"].includes(event);
    const victim = ((place === "Standby" || opensOnStandby) && standby) || primary;
    const earlier = new Map(filesOf(victim.disk, dataDirectory));
    await this.#wait(500 + this.#random.float() * 2000);
    const damage = (): boolean => this.#damage(victim, earlier);
    if (place === "Opening") {
      victim.beforeOpen = damage;
    } else if (file === "ExtraFile" && place === "Primary") {
      await this.#until("the master has an extra file", () =>
        victim.disk.exists(`${dataDirectory}/NOTE`),
      );
      cluster.quiet = true;
      await this.#until("the master is idle", () => primary.master?.settled === true);
      await this.#wait(SETTLED_MS);
      if (!isSilent(fault)) await this.#stop(victim);
      damage();
    } else {
      await this.#until("there is such a file", damage);
    }
    await this.#event(primary, victim, standby);
    cluster.quiet = false;
    await this.#checkOutcome();
  }

  #damage(victim: Machine, earlier: Earlier): boolean {
    const random = this.#random;
    const what =
      this.#cell.place === "Bucket"
        ? damageObject(this.#cluster, this.#cell, random)
        : damageFile(victim, this.#cluster, this.#cell, { earlier, random });
    if (what === undefined) return false;
    if (this.#cell.place !== "Bucket") victim.wasDamaged = true;
    // New files would soon replace the damaged one.
    if (this.#cell.place !== "Opening" && random.chance(0.5)) this.#cluster.quiet = true;
    this.#context.environment.trace.line(
      "world",
      `${this.#cell.fault} in ${what} at ${victim.name}`,
    );
    return true;
  }

  async #event(primary: Machine, victim: Machine, standby: Machine | undefined): Promise<void> {
    const { faults, machines } = this.#cluster;
    const { signal } = new AbortController();
    if (this.#random.chance(0.3)) await this.#wait(this.#random.float() * 500);
    this.#context.environment.trace.line("world", this.#cell.event);
    switch (this.#cell.event) {
      case "Failover":
        if (victim === primary && this.#cell.place === "Primary") primary.crash();
        else primary.wipe();
        await this.#until("a standby leads", () => this.#cluster.primaries.length > 0);
        return faults.restart(primary);
      case "Switchover":
        return void primary.member
          ?.switchover({ to: standby?.name }, signal)
          .catch(() => undefined);
      case "MasterRestart":
        return primary.killMaster();
      case "MemberRestart":
        if (this.#random.chance(0.5)) await this.#stop(victim);
        else victim.crash();
        this.#cluster.retired.delete(victim);
        return faults.restart(victim);
      case "Checkpoint":
        return void primary.member?.checkpoint("OnDemand", signal).catch(() => undefined);
      case "NewMember":
        return this.#cluster.addMachine();
      case "Restore":
        if (this.#cell.place === "Bucket") await this.#bucketIsWhole();
        // The loss of both tails may cost the rows that only they have.
        await this.#untilLogged();
        for (const machine of machines) machine.wipe();
        for (const machine of machines) faults.restart(machine);
    }
    return undefined;
  }

  async #checkOutcome(): Promise<void> {
    const cluster = this.#cluster;
    const { leaseMs } = this.#context.profile;
    await this.#wait(3 * leaseMs);
    await this.#progress();
    await this.#bucketIsWhole();
    for (const machine of cluster.machines) machine.beforeOpen = undefined;
    // It finds what a running primary can't know to be needed.
    cluster.primaries[0]?.killMaster();
    await this.#context.recover(cluster);
    for (const machine of cluster.machines) machine.wipe();
    cluster.quiet = false;
    cluster.machines[0]?.start();
    await this.#progress();
  }

  async #stop(machine: Machine): Promise<void> {
    this.#cluster.retired.add(machine);
    machine.stopGracefully();
    await this.#until(`${machine.name} has stopped`, () => !machine.running);
  }

  async #untilLogged(): Promise<void> {
    if (this.#context.profile.successor?.waitFor !== "Standby") return;
    const { logChecker, tailChecker } = this.#cluster;
    this.#cluster.quiet = true;
    await this.#until("the log has all pieces", () =>
      tailChecker.isLogged(logChecker.slot(logChecker.lastSlot)?.entry.header),
    );
  }

  #bucketIsWhole(): Promise<void> {
    const { store, logChecker } = this.#cluster;
    return this.#until(
      "the bucket is whole",
      () => findMissingObject(store, logChecker) === undefined,
    );
  }

  #progress(): Promise<void> {
    const before = this.#cluster.rowChecker.acknowledgements;
    return this.#until("the cluster writes", () => this.#cluster.progressed(before));
  }

  #until(what: string, isReached: () => boolean): Promise<void> {
    const { environment, recoveryMs } = this.#context;
    return this.#context.until(what, recoveryMs, every(environment.scheduler, CHECK_MS, isReached));
  }

  #wait(ms: number): Promise<void> {
    // So that the time passes even if nothing else is scheduled.
    this.#context.environment.scheduler.after(ms, () => undefined);
    return this.#context.until("a while passes", ms, () => false, true);
  }
}
