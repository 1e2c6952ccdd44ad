import type { SeededRandom } from "../environment/seeded-random.ts";
import type { DatabaseConfig } from "./database-config.ts";
import type { ProcessConfig } from "./master-process.ts";
import type { WorkloadConfig } from "./workload.ts";

export interface MasterProfile {
  readonly workload: WorkloadConfig;
  readonly process: ProcessConfig;
}

/** Draws the kind of master that a simulation runs. */
export function masterProfile(
  random: SeededRandom,
  dataDirectory: string,
  slow = false,
): MasterProfile {
  const journalAndState = random.chance(0.3);
  const shared = {
    manifestBytesMax: random.pick([400, 1500, 1_000_000]),
    flushesOnOpen: random.chance(0.6),
    atomicFlush: random.chance(0.3),
    twoPhase: false,
    tornShare: random.pick([0, 0.1, 0.5]),
    syncShare: random.pick([0, 0.3, 1]),
  };
  const path = (index: number): string => `${dataDirectory}/db${index}`;
  const separateWal = random.chance(0.2);
  const walStyle = random.weighted({ Plain: 6, Recycled: 1, Compressed: 1 });
  const databases: DatabaseConfig[] = [
    {
      ...shared,
      path: path(0),
      walPath: separateWal ? `${path(0)}/wal` : path(0),
      walDisabled: false,
      walStyle,
    },
  ];
  if (journalAndState) {
    databases.push({
      ...shared,
      path: path(1),
      walPath: path(1),
      walDisabled: true,
      walStyle: "Plain",
    });
  }
  const ingests = !journalAndState && random.chance(0.4);
  const twoPhase =
    !journalAndState && walStyle !== "Recycled" && random.stream("two-phase").chance(0.15);
  const losesTail = !journalAndState && !ingests && walStyle === "Plain" && random.chance(0.3);
  const profile: MasterProfile = {
    workload: {
      dataDirectory,
      databases,
      ingests,
      addsFamilies: !journalAndState && random.chance(0.5),
      checkpoints: journalAndState && random.chance(0.7),
      note: !losesTail && random.chance(0.3),
      noteBytes: random.chance(0.1) ? 300_000 : 0,
      shards: !losesTail && random.stream("shards").chance(0.2),
      ringBytes: random.stream("ring").chance(0.15) ? 16_384 : 0,
      binlog: random.stream("binlog").chance(twoPhase ? 0.5 : 0.05),
      refusesTornTail: random.chance(0.4),
      hugeShare: random.pick([0, 0, 0.02]),
      hugeBytes: 20_000,
      losesTailOnReopen: losesTail,
    },
    process: {
      writeEveryMs: random.pick([40, 120, 400]) * (slow ? 10 : 1),
      jobEveryMs: random.pick([100, 300, 1000]) * (slow ? 10 : 1),
      stepMsMax: random.pick([1, 5, 20]),
      barrierShare: random.pick([0.2, 0.6, 1]),
      barriersAfterJobs: random.stream("barriers after jobs").chance(0.2),
      stopMsMax: random.pick([5, 50, 1000]),
      flushesOnStop: random.chance(0.5),
    },
  };
  return twoPhase ? withTwoPhaseCommit(profile) : profile;
}

/**
 * Rows of an open transaction have numbers, so no other job may write rows or remove some in the
 * meantime.
 */
export function withTwoPhaseCommit({ workload, process }: MasterProfile): MasterProfile {
  const databases = workload.databases.slice(0, 1).map((each) => ({ ...each, twoPhase: true }));
  return {
    workload: {
      ...workload,
      databases,
      ingests: false,
      checkpoints: false,
      shards: false,
      losesTailOnReopen: false,
    },
    process,
  };
}
