import { Violation } from "../checks/violation.ts";
import type { Machine } from "../cluster/machine.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import type { Profile } from "../profile.ts";
import type { ScenarioContext } from "../scenario.ts";
import {
  catchUpMs,
  downtimeMsMax,
  LATE_MS,
  LOAD_MS,
  OUTAGE_MS,
  UNSHIPPED_MS,
  type HandoverCell,
} from "./handover-table.ts";
import { Stage, withSettings } from "./stage.ts";

const RESTART_MS = 500;
const SETTLE_MS = 20_000;

/** Returns the profile for a cell of the scenario `Handover`. */
export function withHandover(
  plain: Profile,
  handover: HandoverCell,
  random: SeededRandom,
): Profile {
  const gate =
    handover.standbys === "NotRoleAware"
      ? {}
      : { roleAwareLoadMs: LOAD_MS, coldMembers: new Set<string>() };
  // In that cell, the master acknowledges rows that are not durable.
  const durability = handover.failure === "CrashUnshipped" ? "Async" : plain.durability;
  return {
    ...withSettings(plain, handover, random),
    ...gate,
    scenario: "Handover",
    handover,
    durability,
  };
}

/** Makes the primary's master cold, and checks who serves next, and how soon. */
export async function runHandoverScenario(context: ScenarioContext): Promise<void> {
  const cell = context.profile.handover as HandoverCell;
  const stage = await Stage.set(context);
  const { primary } = stage;
  const cold = await makeCold(context, stage, cell);
  if (cell.failure === "CrashUnshipped") await writeUnshipped(stage);
  const before = primary.roleAwareMaster;
  const startsBefore = before?.coldStarts ?? 0;

  const fail = (): void => {
    failures[cell.failure](stage);
    for (const standby of stage.standbys) troubles[cell.standbys]?.(stage, standby);
  };
  const overMs = cell.failure === "Outage" ? OUTAGE_MS : Infinity;
  await stage.measure(downtimeMsMax(cell), fail, watcherOf(stage, cell), overMs);

  const after = primary.roleAwareMaster;
  const hasStartedCold = (after?.coldStarts ?? 0) > (after === before ? startsBefore : 0);
  // Without connections, the primary learns of a hot standby only after it has restarted its master.
  const isInPlace =
    (["MasterCrash", "LongCatchUp", "ReloadAfterCrash"].includes(cell.failure) &&
      cell.successor === "None") ||
    cell.failure === "CrashUnshipped";
  if (cell.standbys === "Hot" && hasStartedCold && !isInPlace) {
    throw new Violation("NoColdStartBesideHotStandby", `${primary.name} has started its master`);
  }
  const [next] = stage.cluster.primaries;
  // A cold master of the simulator has nothing to load, so the downtime doesn't show this.
  if (next !== undefined && cold.includes(next)) {
    throw new Violation("NoHandoverToColdStandby", `${next.name} has taken over`);
  }
  if (cell.failure.endsWith("CatchUp") && !stage.standbys.some(isHotStandby)) {
    throw new Violation("CatchUpStopsNoMaster", "no standby is hot any more");
  }
  await stage.finish();
}

function isHotStandby({ member }: Machine): boolean {
  return member?.roles.state.role === "Standby" && member.status.canTakeOver;
}

/** Restarts the cell's cold standbys with the default gate, and returns them. */
async function makeCold(
  { profile }: ScenarioContext,
  stage: Stage,
  { standbys }: HandoverCell,
): Promise<readonly Machine[]> {
  const cold = stage.standbys.slice(
    0,
    standbys === "BothCold" ? 2 : Number(standbys === "OneCold"),
  );
  for (const machine of cold) {
    profile.coldMembers?.add(machine.name);
    // The cluster restarts a sidecar that has exited.
    machine.stopGracefully();
  }
  if (cold.length > 0) await stage.pass(SETTLE_MS);
  return cold;
}

/** Lets the primary's PUT requests fail, and its master acknowledge rows as with `Async`. */
async function writeUnshipped(stage: Stage): Promise<void> {
  const { name, route, master, member } = stage.primary;
  route.puts = "refused";
  await stage.pass(2000);
  stage.after(UNSHIPPED_MS, () => void (route.puts = undefined));
  stage.cluster.rowChecker.acknowledges(name, member?.roles.state.epoch ?? 0, master?.written ?? 0);
}

function restart(stage: Stage, machine: Machine): void {
  machine.crashSidecar();
  stage.after(RESTART_MS, () => machine.start());
}

const failures: Readonly<Record<HandoverCell["failure"], (stage: Stage) => void>> = {
  SidecarCrash: (stage) => restart(stage, stage.primary),
  MasterCrash: ({ primary }) => primary.killMaster(),
  CrashUnshipped: ({ primary }) => primary.killMaster(),
  // The cluster restarts a sidecar that has exited.
  Restart: ({ primary }) => primary.stopGracefully(),
  Outage: (stage) => {
    for (const { route, apiRoute } of stage.cluster.machines) {
      route.state = apiRoute.state = "refused";
      stage.after(OUTAGE_MS, () => void (route.state = apiRoute.state = "open"));
    }
  },
  ReloadAtRelease: (stage) => stage.lose(stage.primary),
  ReloadAtPromotion: (stage) => stage.lose(stage.primary),
  ShortCatchUp: (stage) => stage.lose(stage.primary),
  LongCatchUp: ({ primary }) => primary.killMaster(),
  ReloadAfterCrash: ({ primary }) => primary.killMaster(),
};

type Trouble = (stage: Stage, standby: Machine) => void;

const troubles: Readonly<Partial<Record<HandoverCell["standbys"], Trouble>>> = {
  Loading: (_, standby) => standby.roleAwareMaster?.reload(LATE_MS),
  Behind: (stage, { route }) => {
    route.state = "refused";
    stage.after(LATE_MS, () => void (route.state = "open"));
  },
  Slow: (_, { route }) => void (route.slowStore = () => 1000),
  Restarting: restart,
  Gone: (stage, standby) => stage.lose(standby),
};

/** Returns a function that makes the first `count` promoted masters load for `ms`. */
function catchUpAtPromotion({ standbys }: Stage, ms: number, count = Infinity): () => void {
  const waiting = new Set(standbys);
  return () => {
    for (const machine of waiting) {
      if (machine.member?.roles.state.role !== "Primary") continue;
      if (standbys.length - waiting.size >= count) return;
      waiting.delete(machine);
      machine.roleAwareMaster?.reload(ms);
    }
  };
}

/** Returns a function that causes the cell's second fault, once its moment has come. */
function watcherOf(stage: Stage, { failure, standbys }: HandoverCell): () => void {
  const { cluster } = stage;
  const firstSlot = cluster.logChecker.lastSlot;
  if (failure === "ShortCatchUp" || failure === "LongCatchUp") {
    return catchUpAtPromotion(stage, catchUpMs[failure]);
  }
  if (failure === "ReloadAfterCrash") return catchUpAtPromotion(stage, LOAD_MS, 1);

  let hasStruck = false;
  return () => {
    if (hasStruck) return;
    const { lastSlot } = cluster.logChecker;
    const last = lastSlot > firstSlot ? cluster.logChecker.slot(lastSlot)?.entry.header : undefined;
    if (failure === "ReloadAtRelease" || failure === "ReloadAtPromotion") {
      const kind = failure === "ReloadAtRelease" ? "release" : "claim";
      const name = last?.kind === kind ? (last.by?.member ?? last.writer.member) : undefined;
      hasStruck = name !== undefined;
      cluster.machines.find((each) => each.name === name)?.roleAwareMaster?.reload(LOAD_MS);
    } else if (last?.kind === "release" && last.by === undefined) {
      hasStruck = true;
      const count = standbys === "BothDie" ? 2 : Number(standbys === "OneDies");
      for (const standby of stage.standbys.slice(0, count)) stage.lose(standby);
    }
  };
}
