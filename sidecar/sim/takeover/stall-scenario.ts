import type { SeededRandom } from "../environment/seeded-random.ts";
import type { Profile } from "../profile.ts";
import type { ScenarioContext } from "../scenario.ts";
import { Stage, withSettings } from "./stage.ts";
import { downtimeMsMax, STALL_MS, stallStartMs, type StallCell } from "./stall-table.ts";

/** Requests hang for so long in the cells `OneRequest`, which is less than the time to a repeat. */
const ONE_REQUEST_MS = 300;

/** Returns the profile for a cell of the scenario `StalledStore`. */
export function withStall(plain: Profile, stall: StallCell, random: SeededRandom): Profile {
  const isProtected = stall.master === "Protected";
  return { ...withSettings(plain, stall, random), scenario: "StalledStore", stall, isProtected };
}

/** Loses the primary around a short stall of the store, and checks the write downtime. */
export async function runStallScenario(context: ScenarioContext): Promise<void> {
  const cell = context.profile.stall as StallCell;
  const stage = await Stage.set(context);
  const setStore = (state: "cut" | "open") => (): void => {
    for (const { route } of stage.cluster.machines) route.state = state;
  };

  const isOne = cell.stall === "OneRequest";
  const startMs = isOne ? 0 : stallStartMs[cell.stall];
  stage.after(Math.max(0, startMs), setStore("cut"));
  stage.after(Math.max(0, startMs) + (isOne ? ONE_REQUEST_MS : STALL_MS), setStore("open"));
  if (startMs < 0) await stage.pass(-startMs);

  await stage.measure(downtimeMsMax(cell), () => {
    if (cell.loss === "Crash") stage.primary.crash();
    else stage.lose(stage.primary);
  });
  await stage.finish();
}
