import type { SeededRandom } from "../environment/seeded-random.ts";
import type { MasterProfile } from "../master/model-profile.ts";
import { withProductionTimes } from "../outage/outage-scenario.ts";
import type { Profile } from "../profile.ts";
import { isAlone, type CompactionCell } from "./compaction-table.ts";

/** A database of 2 GiB in tables of 64 MiB, scaled down. */
export const TABLES = 32;
/** Like a real table, it is too large to be sent a second time while its transfer runs. */
export const TABLE_BYTES = 264 * 1024;
const NEVER_MS = 1e12;

/** The times and limits of production, a good network, and a master whose jobs are scripted. */
export function withCompactionCell(
  plain: Profile,
  cell: CompactionCell,
  random: SeededRandom,
): Profile {
  const { waitFor, election } = cell;
  const profile = withProductionTimes(plain, { waitFor, election }, random);
  // 45 s exceed every fixed time limit of a switchover. The time to detect a failed disk varies by
  // about as much as 20 s would allow.
  const backlogSeconds = cell.event === "DiskFails" ? 45 : random.pick([20, 20, 45]);
  return {
    ...profile,
    scenario: "Compaction",
    compaction: cell,
    members: isAlone(cell) ? 1 : random.pick([2, 3]),
    linkBytesPerSecond: Math.round((TABLES * TABLE_BYTES) / backlogSeconds),
    ship: {
      maxDelayMs: 500,
      maxRetainedBytes: 1e9,
      checkpointIntervalMs: 300_000,
      checkpointWalBytes: 1e9,
      parallel: 4,
      backlogBytesMax: TABLE_BYTES / 16,
      entryBodyBytesMax: 8 * 1024 * 1024,
      chunkBytes: 65_536,
      baseAfterSlots: 4096,
      baseAfterBytes: 1e9,
    },
    master: scriptedMaster(profile.master, cell),
  };
}

function scriptedMaster(master: MasterProfile, { event }: CompactionCell): MasterProfile {
  const databases = master.workload.databases
    .slice(0, 1)
    .map((each) => ({ ...each, twoPhase: false, manifestBytesMax: 1e9 }));
  return {
    workload: {
      ...master.workload,
      databases,
      checkpoints: false,
      noteBytes: 0,
      binlog: false,
      ringBytes: 0,
      shards: event === "NewDatabase",
      hugeShare: 0,
    },
    process: { ...master.process, jobEveryMs: NEVER_MS, stepMsMax: 1, stopMsMax: 50 },
  };
}
