import { CLUSTER_KEY } from "../src/formats/entry.ts";
import type { Cluster } from "./cluster/cluster.ts";
import type { Slot } from "./checks/log-checker.ts";
import type { ScenarioContext } from "./scenario.ts";
import type { PurgePlan } from "./profile.ts";
import { PurgeProcess } from "./cluster/purge-process.ts";
import { Violation } from "./checks/violation.ts";

const prefix = "meta";
/** Prefixes that start with the same letters, and one below the cluster's prefix. */
const otherPrefixes = ["met", "meta2", "meta-old", "meta/other"] as const;
/**
 * Objects of a user below the cluster's prefix. Objects below `log/` would disturb the members;
 * src/log/testing/purge-contract.ts tests those.
 */
const userObjects = ["cluster.json.bak", "logs/1", "notes/plan.txt", "tables.txt"] as const;

/** Purges a cluster while faults happen. A new cluster may then use the same prefix. */
export async function runPurgeScenario(context: ScenarioContext): Promise<void> {
  const { environment, profile } = context;
  const plan = profile.purge;
  if (plan === undefined) throw new Error("the profile has no purge plan");
  const cluster = context.addCluster(prefix, "m");
  cluster.start();
  cluster.faults.start();
  const deletion = new Deletion(context, cluster, plan);
  environment.scheduler.after(plan.atMs, () => deletion.start());
  await context.until("chaos", profile.chaosMs + plan.atMs, () => deletion.ended(), true);
  if (deletion.isGivenUp) {
    deletion.checkOtherObjects();
    return await context.recover(cluster);
  }
  const limitMs = context.recoveryMs + 20 * plan.settleMs;
  await context.until("the purge completes or is given up", limitMs, () => deletion.ended());
  if (deletion.isGivenUp) {
    deletion.checkOtherObjects();
    return await context.recover(cluster);
  }
  environment.trace.line("world", "the cluster is deleted; faults end");
  deletion.checkEmpty();
  const next = plan.recreate ? context.addCluster(prefix, "n") : undefined;
  if (next !== undefined) await deletion.startNext(next);
  cluster.endFaults();
  await context.until(
    "all members notice that their cluster is deleted",
    context.recoveryMs,
    () => {
      cluster.faults.resumeHalted();
      return cluster.allSawDeletion;
    },
  );
  deletion.checkOtherObjects();
  if (next === undefined) return deletion.checkNotRevived();
  if (deletion.isInTheWay)
    await context.until(
      "the next cluster reports the objects that are in its way",
      context.recoveryMs,
      () => next.allSawDeletion || next.machines.some(hasMetStray) || next.progressed(0),
    );
  else await context.recover(next);
  const uid = next.logChecker.clusterUid;
  if (uid !== undefined && uid === cluster.logChecker.clusterUid)
    throw new Violation(
      "NextClusterHasNewUid",
      `the cluster created after the purge has the uid of the deleted one, ${uid}`,
    );
}

/** A late entry of the deleted cluster is in the next slot. */
function hasMetStray({ member }: Cluster["machines"][number]): boolean {
  return member?.status.halt?.details["isMisplaced"] === true;
}

/** The purge of one cluster, and the checks on its result. */
class Deletion {
  readonly #context: ScenarioContext;
  readonly #cluster: Cluster;
  readonly #plan: PurgePlan;
  readonly #purgeProcess: PurgeProcess;
  #otherObjects: ReadonlyMap<string, Uint8Array> = new Map();
  #fenced = false;
  /** A member ran while the fence was already in the log. */
  #memberRan = false;
  #wasReleased = false;
  #next: Cluster | undefined;
  isGivenUp = false;
  /** A late request of the deleted cluster changed the prefix after the next cluster started. */
  isInTheWay = false;

  constructor(context: ScenarioContext, cluster: Cluster, plan: PurgePlan) {
    this.#context = context;
    this.#cluster = cluster;
    this.#plan = plan;
    this.#purgeProcess = new PurgeProcess({
      environment: context.environment,
      cluster,
      plan,
      onRefused: () => this.#onRefused(),
    });
    cluster.logChecker.purge.onLateChange = ({ who, what, key }) => {
      if (this.#next === undefined) return;
      this.isInTheWay = true;
      if (what === "deleted" && this.#next.logChecker.hasSeen(key))
        context.environment.report(
          new Violation("NextClusterIsUntouched", `${who} deleted ${key} of the next cluster`),
        );
    };
  }

  start(): void {
    const { scheduler } = this.#context.environment;
    const { members, restartMemberMs } = this.#plan;
    this.#addOtherObjects();
    if (members !== "Alive") this.#cluster.retire(members);
    if (restartMemberMs !== undefined)
      scheduler.after(restartMemberMs, () => this.#restartMember());
    this.#purgeProcess.start();
  }

  /** Called between events. True once the purge completed or was given up. */
  ended(): boolean {
    const { machines, logChecker } = this.#cluster;
    if (logChecker.purge.fencedMs !== undefined) {
      if (!this.#fenced) {
        this.#fenced = true;
        this.#checkNoPrimary(logChecker.slot(logChecker.lastSlot));
      }
      this.#cluster.crashUnidentified();
      this.#memberRan ||= machines.some(({ running }) => running);
    }
    // The purge ran before the cluster had written anything.
    if (this.#purgeProcess.done && !this.#fenced) this.#giveUp();
    return this.#purgeProcess.done || this.isGivenUp;
  }

  /**
   * A purge must refuse while a primary may be alive: one that wrote within its lease and did not
   * release it.
   */
  #checkNoPrimary(last: Slot | undefined): void {
    const { leaseMs, election } = this.#context.profile;
    this.#wasReleased = last?.entry.header.kind === "release";
    if (
      last === undefined ||
      this.#wasReleased ||
      this.#purgeProcess.evenIfAlive ||
      election !== "Log"
    )
      return;
    const agoMs = this.#context.environment.scheduler.nowMs - last.atMs;
    if (agoMs < leaseMs * 0.98)
      throw new Violation(
        "PurgeRefusesLivePrimary",
        `the log was fenced ${agoMs.toFixed(0)} ms after a ${last.entry.header.kind} entry`,
      );
  }

  checkEmpty(): void {
    const { purge } = this.#cluster.logChecker;
    const left = purge.remainingKeys();
    if (left.length > 0)
      throw new Violation("PurgeLeavesNothing", `the purge completed, but left ${left.join(", ")}`);
    const [late] = purge.lateKeys;
    if (late !== undefined && !this.#memberRan && !this.#wasReleased)
      throw new Violation(
        "PurgeLeavesNothing",
        `no member ran, but ${late} was written after the purge`,
      );
  }

  /** Members that slept must not take the empty prefix for one that has lost its objects. */
  checkNotRevived(): void {
    if (this.#cluster.store.entries().some(([key]) => key === CLUSTER_KEY))
      throw new Violation("DeletedClusterStaysDeleted", `${CLUSTER_KEY} was stored again`);
  }

  async startNext(next: Cluster): Promise<void> {
    const { scheduler } = this.#context.environment;
    const { lateMsMax } = this.#context.profile.network;
    // The last request of a crashed purge may still be in flight.
    const landedMs = this.#purgeProcess.crashedMs + lateMsMax;
    await this.#context.until(
      "late requests have arrived",
      Math.max(0, landedMs - scheduler.nowMs),
      () => false,
      true,
    );
    this.isInTheWay = this.#cluster.logChecker.purge.lateKeys.length > 0;
    this.#next = next;
    next.start();
    await this.#context.until(
      "the next cluster runs for a while",
      3 * this.#context.profile.leaseMs,
      () => false,
      true,
    );
  }

  checkOtherObjects(): void {
    const { objects } = this.#context.environment.backingStore;
    const now = new Map(objects.entries());
    for (const [key, bytes] of this.#otherObjects) {
      const found = now.get(key);
      if (found === undefined || Buffer.compare(found, bytes) !== 0)
        throw new Violation(
          "OtherPrefixesAreUntouched",
          `${key} was ${found === undefined ? "deleted" : "changed"}`,
        );
    }
    for (const key of now.keys()) {
      if (!this.#otherObjects.has(key) && !key.startsWith(`${prefix}/`))
        throw new Violation("OtherPrefixesAreUntouched", `${key} was added`);
    }
  }

  #addOtherObjects(): void {
    const { objects } = this.#context.environment.backingStore;
    const own = this.#cluster.store.entries();
    const added = new Map<string, Uint8Array>();
    const add = (key: string, bytes: Uint8Array): void => {
      objects.poke(key, bytes);
      added.set(key, bytes);
      if (key.startsWith(`${prefix}/`))
        this.#cluster.logChecker.purge.addForeignKey(key.slice(prefix.length + 1));
    };
    for (const each of otherPrefixes)
      for (const [key, bytes] of own) add(`${each}/${key}`, bytes.slice());
    for (const key of userObjects) add(`${prefix}/${key}`, Buffer.from("a user's object"));
    this.#otherObjects = added;
  }

  #restartMember(): void {
    const { random, trace } = this.#context.environment;
    const machine = random.stream("revived").pick(this.#cluster.machines);
    trace.line("world", `${machine.name} is restarted`);
    this.#cluster.retired.delete(machine);
    machine.start();
  }

  /** The cluster continues as before. */
  #giveUp(): void {
    this.isGivenUp = true;
    this.#purgeProcess.stopped = true;
    this.#cluster.retired.clear();
    for (const machine of this.#cluster.machines) machine.start();
  }

  #onRefused(): void {
    const { onRefusal } = this.#plan;
    const { trace } = this.#context.environment;
    if (this.#fenced) return;
    trace.line("world", `the purge was refused: ${onRefusal}`);
    if (onRefusal === "GiveUp") this.#giveUp();
    else if (onRefusal === "Insist") this.#purgeProcess.evenIfAlive = true;
    else this.#cluster.retire("Stopped");
  }
}
