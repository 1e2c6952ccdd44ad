import { CLUSTER_KEY } from "../src/log/format/entry.ts";
import { CloneFolders } from "../src/replica/restore/clone.ts";
import { LocalFolders } from "../src/replica/disk/files/local-folders.ts";
import type { Cluster } from "./cluster/cluster.ts";
import { Disk } from "./environment/disk.ts";
import { localPath } from "./checks/disk-checker.ts";
import { bytesOf, type ReplicatedFiles } from "./checks/reference-file-set.ts";
import { RowChecker } from "./checks/row-checker.ts";
import type { ClonedMachine } from "./cluster/machine-deps.ts";
import type { Machine } from "./cluster/machine.ts";
import { Workload } from "./master/workload.ts";
import type { Route } from "./environment/network.ts";
import type { ScenarioContext } from "./scenario.ts";
import { databaseName } from "../src/log/format/database-name.ts";
import { relativeTo } from "../src/replica/disk/files/layout.ts";
import { dataDirectory, type BootstrapPlan } from "./profile.ts";
import { SeededRandom } from "./environment/seeded-random.ts";
import { Violation } from "./checks/violation.ts";

const sourcePrefix = "meta";
/** The only member that copies the source's state (`bootstrapFrom.member`). */
const copyingMember = "n1";

/**
 * Starts a cluster with the state of another one, whose members and prefix may fail in the
 * meantime.
 */
export async function runBootstrapScenario(context: ScenarioContext): Promise<void> {
  const { profile } = context;
  const plan = profile.bootstrap;
  if (plan === undefined) throw new Error("the profile has no bootstrap plan");
  const source = context.addCluster(sourcePrefix, "m");
  source.start();
  source.faults.start();
  await context.until("the source runs for a while", plan.atMs, () => false, true);
  const { databases = [] } = source.machines[0] ?? {};
  const hasHistory = (): boolean => {
    const files = source.logChecker.filesAt(source.logChecker.lastSlot);
    return databases.every(({ path }) =>
      files.has(`${databaseName(relativeTo(dataDirectory, path))}/CURRENT`),
    );
  };
  await context.until("the source has all databases", context.recoveryMs, hasHistory, true);
  if (!hasHistory()) {
    // A single member may be down most of the time.
    source.endFaults();
    await context.until("the source has all databases, without faults", context.recoveryMs, () => {
      source.faults.ofSuccessor?.acceptLoss();
      return hasHistory();
    });
  }
  const bootstrap = new BootstrapRun(context, source, plan);
  const cluster = bootstrap.start();
  await context.until("chaos", profile.chaosMs, () => bootstrap.crashOnStart(), true);
  bootstrap.endOutage();
  source.faults.end();
  source.endFaults();
  source.quiet = true;
  cluster.endFaults();
  await context.until(
    "the new cluster has started or reports why it can't",
    context.recoveryMs,
    () => bootstrap.isDecided,
  );
  if (bootstrap.hasStarted) return await context.recover(cluster);
  if (bootstrap.mayFail) return;
  throw new Violation("Progress", `the new cluster does not start: ${cluster.describe()}`);
}

class BootstrapRun {
  readonly #context: ScenarioContext;
  readonly #source: Cluster;
  readonly #plan: BootstrapPlan;
  readonly #random: SeededRandom;
  readonly #route: Route;
  readonly #slot: number | undefined;
  /** The source's last slot when the new cluster started. */
  readonly #newest: number;
  /** The copies that were checked, by machine and slot. */
  readonly #copies = new Set<string>();
  #cluster: Cluster | undefined;
  #crashesLeft: number;
  #seenStarts = 0;
  #repair: () => void = () => undefined;
  /** The source stays unusable. */
  #isUnusable = false;

  constructor(context: ScenarioContext, source: Cluster, plan: BootstrapPlan) {
    this.#context = context;
    this.#source = source;
    this.#plan = plan;
    this.#random = context.environment.random.stream("seeding");
    this.#route = { faults: context.profile.network, state: "open" };
    this.#newest = source.logChecker.lastSlot;
    this.#slot =
      plan.slotShare === undefined ? undefined : Math.floor(plan.slotShare * (this.#newest + 1));
    this.#crashesLeft = plan.crashes;
  }

  start(): Cluster {
    const { environment } = this.#context;
    const cluster = this.#context.addCluster("copy", "n", {
      source: {
        member: copyingMember,
        url: `${environment.backingStore.url}/${sourcePrefix}`,
        slot: this.#slot,
        // The last writes may be only in the tails if the source's members were killed, or lost
        // their power while they stopped. A person must then choose the log as it is.
        allowStale: this.#plan.source !== "Running",
      },
      store: this.#source.store,
      route: this.#route,
      onCloned: (machine) => this.#cloned(machine),
    });
    this.#cluster = cluster;
    cluster.rowChecker.startsWithData = true;
    this.#endSource();
    const first = cluster.makeMachine();
    for (let index = 1; index < this.#context.profile.members; index++) cluster.addMachine();
    environment.scheduler.after(this.#plan.delayMs, () => first.start());
    environment.scheduler.after(this.#plan.outageMs, () => this.#outage());
    cluster.faults.start();
    return cluster;
  }

  /** Called between events: crashes the copying member when it starts. */
  crashOnStart(): boolean {
    const first = this.#first;
    if (first === undefined || first.starts === this.#seenStarts || !first.running) return false;
    this.#seenStarts = first.starts;
    if (this.#crashesLeft-- <= 0) return false;
    const power = this.#random.chance(this.#plan.powerLossShare);
    first.crashSidecarAt(this.#random.between(0, this.#plan.crashWithin), () => {
      if (power) first.powerFailure();
      this.#cluster?.faults.restart(first);
    });
    return false;
  }

  endOutage(): void {
    this.#crashesLeft = 0;
    if (this.#plan.repairMs === undefined && this.#plan.outage !== "None") this.#isUnusable = true;
    else this.#repair();
  }

  get hasStarted(): boolean {
    const { logChecker } = this.#cluster ?? {};
    return logChecker !== undefined && logChecker.filesAt(logChecker.lastSlot).size > 0;
  }

  /** The source was deleted, is unusable for good, or may not have the chosen slot. */
  get mayFail(): boolean {
    return this.#isUnusable || this.#plan.source === "Deleted" || this.#slot !== undefined;
  }

  get isDecided(): boolean {
    if (this.hasStarted) return true;
    // Its members wait and none of them leads.
    return this.mayFail && this.#context.environment.scheduler.nowMs > this.#waitsUntilMs();
  }

  #waitedFromMs: number | undefined;

  #waitsUntilMs(): number {
    this.#waitedFromMs ??= this.#context.environment.scheduler.nowMs;
    return this.#waitedFromMs + 20 * this.#context.profile.leaseMs;
  }

  get #first(): Machine | undefined {
    return this.#cluster?.machines[0];
  }

  #endSource(): void {
    const { source: how } = this.#plan;
    if (how === "Running") return;
    this.#source.retire(how === "Killed" ? "Killed" : "Stopped");
    if (how !== "Deleted") return;
    const { environment, profile } = this.#context;
    environment.scheduler.after(this.#random.float() * 2 * profile.leaseMs, () => {
      this.#source.retire("Killed");
      this.#source.emptyPrefix(this.#random.pick([1, 20, 200]));
    });
  }

  #outage(): void {
    const { outage, repairMs } = this.#plan;
    const { scheduler, trace } = this.#context.environment;
    if (outage === "None") return;
    trace.line("world", `the source is ${outage}`);
    if (outage === "Away") {
      this.#route.state = this.#random.pick(["cut", "refused", "mute"]);
      this.#repair = () => (this.#route.state = "open");
    } else {
      this.#damage();
    }
    if (repairMs !== undefined) scheduler.after(repairMs, () => this.#repair());
  }

  /** Flips a bit in some objects of the source. */
  #damage(): void {
    const { objects } = this.#context.environment.backingStore;
    // A restarted member of the source would also report a damaged cluster.json.
    const mine = objects
      .entries()
      .filter(
        ([key, bytes]) =>
          key.startsWith(`${sourcePrefix}/`) && !key.endsWith(CLUSTER_KEY) && bytes.length > 0,
      );
    const undo: (() => void)[] = [];
    for (let count = this.#random.between(1, 5); count > 0 && mine.length > 0; count--) {
      const [key, bytes] = this.#random.pick(mine);
      const damaged = bytes.slice();
      const at = this.#random.between(0, damaged.length - 1);
      damaged[at] = (damaged[at] ?? 0) ^ 0x10;
      objects.poke(key, damaged);
      const slot = Number(/\/log\/(\d+)$/.exec(key)?.[1]);
      const { logChecker, tailChecker } = this.#source;
      if (logChecker.slot(slot)?.entry.header.kind === "claim") tailChecker.isClaimDamaged = true;
      undo.push(() => {
        if (objects.entries().some(([each, now]) => each === key && now === damaged)) {
          objects.poke(key, bytes);
        }
      });
    }
    this.#repair = () => {
      for (const each of undo.splice(0)) each();
    };
  }

  /** Checks the state that a machine copied from the source, in this run or in one that crashed. */
  #cloned(machine: ClonedMachine): void {
    const bad = (what: string): Violation =>
      new Violation("BootstrapMatchesSource", `${machine.name}: ${what}`);
    const { report, trace } = this.#context.environment;
    const { cloned } = new CloneFolders(new LocalFolders(dataDirectory));
    const { slot } = JSON.parse(Buffer.from(machine.disk.file(cloned).data.view()).toString()) as {
      slot: number;
    };
    const copy = `${machine.name} at ${slot}`;
    if (this.#copies.has(copy)) return;
    this.#copies.add(copy);
    trace.line("world", `${machine.name} copied the source's state at slot ${slot}`);
    const { logChecker, rowChecker } = this.#cluster ?? {};
    if (logChecker?.filesAt(logChecker.lastSlot).size === 0) rowChecker?.startOver();
    const files = this.#source.logChecker.filesAt(slot);
    if (machine.name !== copyingMember) {
      report(bad("it is not the configured member"));
    } else if (
      this.#slot === undefined &&
      files !== this.#source.logChecker.filesAt(Math.max(slot, this.#newest))
    ) {
      report(bad(`slot ${slot} is older than ${this.#newest}, which existed`));
    } else if (this.#slot !== undefined && files !== this.#source.logChecker.filesAt(this.#slot)) {
      report(bad(`slot ${slot} is not the state at ${this.#slot}`));
    } else {
      this.#cluster?.rowChecker.addExistingRows(copy, this.#rowsOf(files, machine));
    }
  }

  /** The rows that a master reads from these files. */
  #rowsOf(files: ReplicatedFiles, { layout }: ClonedMachine): readonly string[] {
    const disk = new Disk(1n, () => 0);
    for (const [name, file] of files) {
      const path = localPath(layout, name);
      const folder = file.kind === "directory" ? path : path.slice(0, path.lastIndexOf("/"));
      disk.makeDirectory(folder);
      if (file.kind !== "directory") disk.append(disk.create(path), bytesOf(file));
    }
    const rowChecker = new RowChecker();
    const random = new SeededRandom(1, "look");
    const parts = { disk, rowChecker, who: "source", epoch: 0, reopens: true, random };
    return new Workload(this.#context.profile.master.workload, parts).readRows();
  }
}
