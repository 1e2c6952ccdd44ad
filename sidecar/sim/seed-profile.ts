/**
 * Decides what a seed runs: the scenario, its cell, and the members' settings. Most seeds have the
 * product's defaults, and so does a planted bug unless it asks for other settings.
 */
import { DEFAULTS } from "../../api/src/settings.ts";
import { noBug, type PlantedBug } from "./bugs/planted-bug.ts";
import { cellOf } from "./cells.ts";
import { withCompactionCell } from "./compaction/compaction-profile.ts";
import { compactionCells } from "./compaction/compaction-table.ts";
import { mayHaveLargeCompactions, withLargeCompactions } from "./compaction/large-compactions.ts";
import { withDamageCell } from "./damage-scenario.ts";
import { cells as damageCells, type Cell as DamageCell } from "./damage-table.ts";
import { withDatabasesCell } from "./databases-scenario.ts";
import { profileOf, randomScenario } from "./draw-profile.ts";
import { SeededRandom } from "./environment/seeded-random.ts";
import { drawLayout, withLayout, type DatabaseLayout } from "./master/database-layouts.ts";
import { withLongOutage } from "./outage/long-outage-scenario.ts";
import { longOutageCells } from "./outage/long-outage-table.ts";
import { withOutage } from "./outage/outage-scenario.ts";
import { outageCells } from "./outage/outage-table.ts";
import { withSharedOutage } from "./outage/shared-outage-scenario.ts";
import { sharedOutageCells } from "./outage/shared-outage-table.ts";
import type { Durability, Profile, Scenario, SuccessorSetting } from "./profile.ts";
import { withSlowStoreCell } from "./slow-store/slow-store-scenario.ts";
import { slowStoreCells } from "./slow-store/slow-store-table.ts";
import { withSuccessor } from "./successor/successor-profile.ts";
import { withHandover } from "./takeover/handover-scenario.ts";
import { handoverCells } from "./takeover/handover-table.ts";
import { withPause } from "./takeover/pause-scenario.ts";
import { pauseCells } from "./takeover/pause-table.ts";
import { withStall } from "./takeover/stall-scenario.ts";
import { stallCells } from "./takeover/stall-table.ts";

/** A seed, and what overrides its random choices. */
export interface SeedOptions {
  readonly seed: number;
  readonly bug?: PlantedBug;
  readonly scenario?: Scenario | undefined;
  /** It has no effect where a table, or the scenario `Successor`, chooses the successor. */
  readonly successor?: SuccessorSetting | undefined;
  /** Whether the seed has limited links and large compactions, if its scenario may. */
  readonly largeCompactions?: boolean | undefined;
  /** Values that the cell must have, in a scenario with a table. */
  readonly cell?: readonly string[] | undefined;
  /** Where the databases are. */
  readonly layout?: DatabaseLayout | undefined;
}

const SUCCESSOR_WEIGHTS: Record<SuccessorSetting, number> = { Standby: 86, Bucket: 6, None: 8 };
const DURABILITY_WEIGHTS: Record<Durability, number> = { OnReply: 80, OnSync: 8, Async: 12 };
/** Only with `OnSync` does the sidecar learn which ranges of a ring the master has written. */
const RING_WEIGHTS: Record<Durability, number> = { OnReply: 45, OnSync: 50, Async: 5 };
/** Of the seeds that draw a scenario with a table, so many take only cells that have tails. */
const CELLS_WITH_TAILS_SHARE = 0.6;
const LARGE_COMPACTIONS_SHARE = 0.15;
/** A prime that doesn't divide the number of cells. */
const DAMAGE_CELL_STEP = 331;

/** Returns everything that the seed decides before its run starts. */
export function profileOfSeed(options: SeedOptions): Profile {
  const { seed, bug = noBug } = options;
  const random = new SeededRandom(seed, "simulation");
  const isFree = bug === noBug;
  // A bug runs in the scenario that contains the code it changes.
  const given = options.scenario ?? (isFree ? undefined : (bug.scenario ?? "Cluster"));
  const scenario = given ?? randomScenario(random.stream("profile"));
  const plain = profileOf(random.stream("profile"), scenario);

  const needsTails = given === undefined && random.stream("tails").chance(CELLS_WITH_TAILS_SHARE);
  const choice = { ...options, bug, scenario, needsTails, random };
  const inTable = withCellOfSettings(plain, choice);
  let profile = inTable ?? withSettings(plain, choice);

  const large = random.stream("large compactions");
  const isLarge = large.chance(LARGE_COMPACTIONS_SHARE) && isFree;
  if ((options.largeCompactions ?? isLarge) && mayHaveLargeCompactions(profile)) {
    profile = withLargeCompactions(profile, large);
  }

  const keepsElection = isFree || inTable !== undefined || scenario === "Successor";
  const layout = options.layout ?? (isFree ? drawLayout(random.stream("places")) : "Apart");
  profile = {
    ...profile,
    election: keepsElection ? profile.election : "Log",
    master: withLayout(profile.master, layout),
  };
  return bug.adjust?.(profile) ?? profile;
}

interface Choice extends SeedOptions {
  readonly bug: PlantedBug;
  readonly scenario: Scenario;
  readonly needsTails: boolean;
  readonly random: SeededRandom;
}

/**
 * Returns the profile of the seed's cell, or undefined unless the scenario has a table whose cells
 * choose the settings.
 */
function withCellOfSettings(plain: Profile, choice: Choice): Profile | undefined {
  const { seed, bug, scenario, needsTails } = choice;
  const random = choice.random.stream("successor");
  const pick = <Cell extends Readonly<Record<string, string>>>(cells: readonly Cell[]): Cell => {
    const withTails = cells.filter((cell) => (cell["waitFor"] ?? cell["successor"]) === "Standby");
    return cellOf(needsTails ? withTails : cells, seed, choice.cell ?? bug.values);
  };

  if (scenario === "Outage") {
    const cell = pick(outageCells);
    return withOutage(plain, bug.outage?.(cell) ?? cell, random);
  }
  if (scenario === "SharedOutage") return withSharedOutage(plain, pick(sharedOutageCells), random);
  if (scenario === "Handover") return withHandover(plain, pick(handoverCells), random);
  if (scenario === "StalledStore") return withStall(plain, pick(stallCells), random);
  if (scenario === "Pause") return withPause(plain, pick(pauseCells), random);
  if (scenario === "LongOutage") {
    const values = choice.cell ?? bug.values ?? [];
    const cell = cellOf(
      longOutageCells,
      seed,
      values.includes("Hours") ? values : [...values, "Minute"],
    );
    return withLongOutage(plain, cell, random);
  }
  if (scenario === "Compaction") return withCompactionCell(plain, pick(compactionCells), random);
  if (scenario === "SlowStore") return withSlowStoreCell(plain, pick(slowStoreCells), random);
  return undefined;
}

/** Draws the durability and the successor, in a scenario that is not about them. */
function withSettings(plain: Profile, choice: Choice): Profile {
  const { seed, bug, scenario, random } = choice;
  const drawn = random.stream("settings");
  const weights = plain.master.workload.ringBytes > 0 ? RING_WEIGHTS : DURABILITY_WEIGHTS;
  const durability = bug === noBug ? drawn.weighted(weights) : DEFAULTS.durability;
  const usual = bug === noBug ? drawn.weighted(SUCCESSOR_WEIGHTS) : DEFAULTS.barrier.waitFor;
  const successor = choice.successor ?? usual;

  let profile: Profile = { ...plain, durability };
  if (scenario === "Databases") profile = withDatabasesCell(profile, seed);
  if (scenario === "Damage") {
    // Consecutive seeds run all cells, and a few of them already have all values.
    const cell = damageCells[(seed * DAMAGE_CELL_STEP) % damageCells.length] as DamageCell;
    profile = withDamageCell(profile, bug.cell?.(cell) ?? cell, random.stream("cell"));
  }
  if (successor === "None") return profile;
  return withSuccessor(profile, random.stream("successor"), successor);
}
