import { CLUSTER_KEY } from "../src/log/format/entry.ts";
import type { Cluster } from "./cluster/cluster.ts";
import type { ScenarioContext } from "./scenario.ts";
import type { DeletionPlan } from "./profile.ts";
import { Violation } from "./checks/violation.ts";

const prefix = "meta";

/**
 * A user empties the prefix while some members sleep. They wake up afterwards, when a new cluster
 * may already use the same prefix.
 */
export async function runDeletionScenario(context: ScenarioContext): Promise<void> {
  const { environment, profile } = context;
  const plan = profile.deletion;
  if (plan === undefined) throw new Error("the profile has no deletion plan");
  const cluster = context.addCluster(prefix, "m");
  cluster.start();
  cluster.faults.start();
  await context.until("chaos", plan.atMs, () => false, true);
  await deleteCluster(context, cluster, plan);

  const next = plan.recreate ? context.addCluster(prefix, "n") : undefined;
  let isInTheWay = false;
  cluster.logChecker.onChangeAfterDeletion = ({ who, what, key }) => {
    isInTheWay = true;
    if (what === "deleted" && next?.logChecker.hasSeen(key) === true) {
      environment.report(
        new Violation("NextClusterIsUntouched", `${who} deleted ${key} of the next cluster`),
      );
    }
  };
  if (next !== undefined) {
    next.start();
    await context.until("the next cluster runs", 3 * profile.leaseMs, () => false, true);
  }
  if (plan.restartMember) {
    cluster.retired.delete(environment.random.stream("revived").pick(cluster.machines));
  }
  environment.trace.line("world", "faults end");
  cluster.endFaults();
  await context.until(
    "all members notice that their cluster is deleted",
    context.recoveryMs,
    () => {
      cluster.faults.resumeHalted();
      checkNotRevived(cluster, next);
      return cluster.allSawDeletion;
    },
  );
  if (next === undefined) return;
  next.barriersAlways = true;
  if (isInTheWay) {
    await context.until(
      "the next cluster reports the objects that are in its way",
      context.recoveryMs,
      () => next.allSawDeletion || next.machines.some(hasMetStray) || next.progressed(0),
    );
  } else {
    await context.recover(next);
  }
  const uid = next.logChecker.clusterUid;
  if (uid !== undefined && uid === cluster.logChecker.clusterUid) {
    throw new Violation(
      "NextClusterHasNewUid",
      `the next cluster has the uid of the deleted one, ${uid}`,
    );
  }
}

/** Follows docs/guides/bucket.md, but misses the members that sleep. */
async function deleteCluster(
  context: ScenarioContext,
  cluster: Cluster,
  { sleepingShare, settleMs }: DeletionPlan,
): Promise<void> {
  const random = context.environment.random.stream("sleepers");
  cluster.faults.stop();
  cluster.isBeingDeleted = true;
  for (const machine of cluster.machines) {
    if (!random.chance(sleepingShare)) {
      cluster.retired.add(machine);
      machine.crash();
    } else if (random.chance(0.5)) {
      machine.freeze();
    } else {
      machine.route.state = random.pick(["cut", "refused"]);
    }
  }
  cluster.crashUnidentified();
  // Without this event the simulation would be idle if no member is left.
  context.environment.scheduler.after(settleMs + 1, () => undefined);
  await context.until("the user waits", settleMs, () => false, true);
  let isEmpty = false;
  cluster.emptyPrefix(1, () => (isEmpty = true));
  await context.until("the prefix is empty", context.recoveryMs, () => isEmpty);
}

/** Members that slept must not take the empty prefix for one that has lost its objects. */
function checkNotRevived({ store }: Cluster, next: Cluster | undefined): void {
  if (next === undefined && store.entries().some(([key]) => key === CLUSTER_KEY)) {
    throw new Violation("DeletedClusterStaysDeleted", `${CLUSTER_KEY} was stored again`);
  }
}

/** A late entry of the deleted cluster is in the next slot. */
function hasMetStray({ member }: Cluster["machines"][number]): boolean {
  return member?.status.halt?.details["isMisplaced"] === true;
}
