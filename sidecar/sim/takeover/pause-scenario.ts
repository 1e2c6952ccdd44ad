import { Violation } from "../checks/violation.ts";
import type { Machine } from "../cluster/machine.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import type { MasterProcess } from "../master/master-process.ts";
import type { Profile } from "../profile.ts";
import type { ScenarioContext } from "../scenario.ts";
import { causeMs, type PauseCell } from "./pause-table.ts";
import { Stage, withSettings } from "./stage.ts";

/** A master that is `Starting` loads for so long, which is longer than a primary can lead. */
const LOAD_MS = 14_000;
/** After a frozen machine wakes up, its master may run until the watchdog has woken too. */
const WAKE_MS = 50;

/** Returns the profile for a cell of the scenario `Pause`. */
export function withPause(plain: Profile, pause: PauseCell, random: SeededRandom): Profile {
  const { master, ...profile } = withSettings(plain, pause, random);
  const load = pause.moment === "Starting" ? { loadMs: LOAD_MS } : {};
  return {
    ...profile,
    scenario: "Pause",
    pause,
    durability: pause.durability,
    master: { ...master, process: { ...master.process, ...load } },
  };
}

/** Keeps the primary from renewing its leadership, and checks what becomes of its master. */
export async function runPauseScenario(context: ScenarioContext): Promise<void> {
  const cell = context.profile.pause as PauseCell;
  const stage = await Stage.set(context);
  const { primary, cluster } = stage;
  if (cell.moment === "Starting") {
    primary.killMaster();
    await context.until("the master restarts", context.recoveryMs, () => !!primary.master);
  }
  const master = primary.master as MasterProcess;
  const { opens } = cluster.rowChecker;

  if (cell.standbys === "Away") for (const standby of stage.standbys) stage.lose(standby);
  setCause(primary, cell.cause, true);
  if (cell.standbys === "Ready") {
    const isReplaced = (): boolean => cluster.rowChecker.opens > opens;
    await context.until("another master opens", context.recoveryMs, isReplaced);
  }
  // Writes would only make the run slower.
  cluster.quiet = true;
  // The simulation must not run out of events while all machines are frozen or off.
  stage.after(causeMs[cell.length] + 1, () => undefined);
  await stage.pass(causeMs[cell.length]);
  cluster.quiet = false;
  checkIsKept(master);
  if (!master.isPaused && cell.cause !== "FrozenMachine") {
    throw new Violation("DoubtPauses", "the master of a primary that doesn't lead is running");
  }

  setCause(primary, cell.cause, false);
  if (cell.standbys === "Away") await untilContinued(context, stage, master);
  else await untilKilled(context, stage, master);
  await stage.finish();
}

/** Begins or ends what keeps the primary from renewing. */
function setCause(primary: Machine, cause: PauseCell["cause"], isOn: boolean): void {
  if (cause === "CutOff" || cause === "Mute") {
    const broken = cause === "Mute" ? "mute" : "cut";
    for (const route of [primary.route, primary.apiRoute]) route.state = isOn ? broken : "open";
    primary.peer.partition(isOn ? "both" : "none");
  } else if (!isOn) {
    primary.thaw();
  } else if (cause === "FrozenMachine") {
    primary.freeze();
  } else {
    primary.freezeSidecar();
  }
}

/** Waits until the same master acknowledges rows again, and checks that it is not stopped later. */
async function untilContinued(
  context: ScenarioContext,
  stage: Stage,
  master: MasterProcess,
): Promise<void> {
  const { rowChecker } = stage.cluster;
  const before = rowChecker.acknowledgements;
  await context.until("the master acknowledges a row", context.recoveryMs, () => {
    checkIsKept(master);
    return rowChecker.acknowledgements > before;
  });
  await stage.pass(2 * context.profile.leaseMs);
  checkIsKept(master);
}

/** Waits until a replaced master is killed, and checks that it stays paused until then. */
async function untilKilled(
  context: ScenarioContext,
  stage: Stage,
  master: MasterProcess,
): Promise<void> {
  if (!master.isPaused) await stage.pass(WAKE_MS);
  await context.until("the replaced master is killed", context.recoveryMs, () => {
    if (master.exit === undefined && !master.isPaused) {
      throw new Violation("DoubtPauses", "a master continues although it was replaced");
    }
    return master.exit !== undefined;
  });
}

function checkIsKept(master: MasterProcess): void {
  if (master.exit === undefined) return;
  const what = "a sound master was stopped, although its primary knew of no other";
  throw new Violation("OnlyKnowledgeKills", what);
}
