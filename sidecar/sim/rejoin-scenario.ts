import { Violation } from "./checks/violation.ts";
import { LOG_PREFIX, logKey } from "../src/log/format/entry.ts";
import type { ScenarioContext } from "./scenario.ts";
import { noFaults } from "./environment/network.ts";
import type { Profile } from "./profile.ts";

const ENTRIES = 300;
/** Those of the last two seconds of a primary, or the last lease of a standby, read three times. */
const READS_MAX = 150;

/** Many small entries and no checkpoint, as on a busy cluster. */
export function withRejoin(profile: Profile): Profile {
  const { ship, master } = profile;
  const [database] = master.workload.databases;
  const databases = database === undefined ? [] : [{ ...database, manifestBytesMax: 1e9 }];
  return {
    ...profile,
    scenario: "Rejoin",
    members: 2,
    leaseMs: 1000,
    foreignMember: false,
    adoption: undefined,
    listingDelayMsMax: 0,
    network: noFaults,
    ship: { ...ship, checkpointIntervalMs: 1e9, checkpointWalBytes: 1e9, maxRetainedBytes: 1e9 },
    master: {
      workload: { ...master.workload, databases, checkpoints: false, losesTailOnReopen: false },
      process: { ...master.process, writeEveryMs: 100, jobEveryMs: 1e9, barrierShare: 1 },
    },
  };
}

/**
 * The rule: the time until a killed member is a standby again depends on what differs, not on the
 * number of entries since the last checkpoint. Its cases: {primary, standby} x {killed, stopped} x
 * {before, after another member has taken over}.
 */
export async function runRejoinScenario(context: ScenarioContext): Promise<void> {
  const { environment, recoveryMs } = context;
  const random = environment.random.stream("rejoin");
  const cluster = context.addCluster("", "m");
  const { logChecker, store } = cluster;
  cluster.start();
  await context.until(
    "the log is long",
    10 * recoveryMs,
    () => logChecker.lastSlot >= ENTRIES && cluster.primaries.length === 1,
  );
  const machine = random.chance(0.7) ? cluster.primaries[0] : random.pick(cluster.machines);
  if (machine === undefined) return;
  cluster.retired.add(machine);
  if (random.chance(0.7)) machine.crash();
  else machine.stopGracefully();
  await context.until("it has ended", recoveryMs, () => !machine.running);
  const { lastSlot } = logChecker;
  if (random.chance(0.7)) {
    await context.until("another member leads", recoveryMs, () => cluster.primaries.length > 0);
  }
  let reads = 0;
  store.onGet = (who, key) => {
    if (
      who.startsWith(`${machine.name}.`) &&
      key.startsWith(LOG_PREFIX) &&
      key <= logKey(lastSlot)
    ) {
      reads++;
    }
  };
  cluster.retired.delete(machine);
  cluster.faults.restart(machine);
  await context.until(
    "it is a standby",
    recoveryMs,
    () => machine.member?.roles.state.role === "Standby",
  );
  if (reads > READS_MAX) {
    throw new Violation("RejoinReadsWhatDiffers", `${machine.name} has read ${reads} old entries`);
  }
  await context.recover(cluster);
}
