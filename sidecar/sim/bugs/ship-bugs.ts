import { ManifestState } from "../../src/rocksdb/manifest-state.ts";
import { WalCursor } from "../../src/rocksdb/wal-cursor.ts";
import { ManifestTracker } from "../../src/replica/ship/source/manifest-tracker.ts";
import { ShippedDatabase } from "../../src/replica/ship/source/shipped-database.ts";
import { RequiredCheckpoint } from "../../src/replica/ship/checkpoint/required-checkpoint.ts";
import { checkingEveryBarrier, onlyFaults, type PlantedBug } from "./planted-bug.ts";
import { overriding, patched, patchedGetter } from "./patching.ts";
import { withTwoPhaseCommit } from "../master/model-profile.ts";
import type { Profile } from "../profile.ts";

/**
 * WAL is shipped after a reopen without a checkpoint. Three safeguards prevent this, so all three
 * are off: the checkpoint after a restart, the one after sequences that go back, and the dependent
 * edits of a new MANIFEST.
 */
export function shipBeforeCheckpointAfterReopen(): PlantedBug {
  return {
    adjust: (profile) => checkingEveryBarrier(manyReopens(profile)),
    install: () => {
      const undoRequire = patched(
        RequiredCheckpoint.prototype,
        "require",
        (require) =>
          function (this: RequiredCheckpoint, cause) {
            if (cause.reason === "Start") require.call(this, cause);
          },
      );
      const undoDependent = patchedGetter(
        ShippedDatabase.prototype,
        "hasDependentEdits",
        () => false,
      );
      return () => {
        undoDependent();
        undoRequire();
      };
    },
  };
}

/** WAL is shipped past MANIFEST edits that must commit with it. */
export function shipPastDependentEdits(): PlantedBug {
  return {
    adjust: (profile) => {
      const plain = seldomCheckpoints(onlyFaults(profile, { crash: 1, wipe: 3 }));
      const { workload, process } = plain.master;
      const ingesting = {
        ...workload,
        ingests: true,
        addsFamilies: true,
        losesTailOnReopen: false,
      };
      return {
        ...plain,
        master: { workload: ingesting, process: { ...process, jobEveryMs: 100, writeEveryMs: 30 } },
      };
    },
    install: () => patchedGetter(ShippedDatabase.prototype, "hasDependentEdits", () => false),
  };
}

/**
 * After a promotion all new WAL counts as a continuation of the file set, whatever else the master
 * changed since.
 */
export function continueEveryFileSet(): PlantedBug {
  return {
    adjust: (profile) => {
      const plain = seldomCheckpoints(
        onlyFaults(checkingEveryBarrier(profile), { wipe: 3, switchover: 3 }),
      );
      const { workload, process } = plain.master;
      const changing = { ...workload, ingests: true, addsFamilies: true, losesTailOnReopen: false };
      return {
        ...plain,
        master: { workload: changing, process: { ...process, jobEveryMs: 100, writeEveryMs: 50 } },
      };
    },
    install: () => {
      const undoContinues = patchedGetter(ShippedDatabase.prototype, "continuesFileSet", (self) => {
        const shipped = self.shippedManifest();
        return !self.replaced && shipped !== undefined && shipped !== self.manifest.name;
      });
      const undoDependent = patched(
        ManifestTracker.prototype,
        "hasDependentAfter",
        (hasDependentAfter) =>
          function (this: ManifestTracker, offset) {
            return offset > 0 && hasDependentAfter.call(this, offset);
          },
      );
      return () => {
        undoDependent();
        undoContinues();
      };
    },
  };
}

/** WAL is shipped to its last byte, even within a record. */
export function shipPartialRecords(): PlantedBug {
  return {
    adjust: (profile) => {
      const torn = withMaster(onlyFaults(profile, { crash: 2, wipe: 2, freeze: 1 }), {
        tornShare: 0.5,
      });
      const { master } = torn;
      const workload = { ...master.workload, refusesTornTail: true };
      return {
        ...torn,
        master: { workload, process: { ...master.process, writeEveryMs: 100, stepMsMax: 200 } },
      };
    },
    install: () => patchedGetter(WalCursor.prototype, "wholeEnd", (cursor) => cursor.nextOffset),
  };
}

/** A barrier succeeds before the data is durable. */
export function acknowledgeBeforeDurable(): PlantedBug {
  return {
    shipper: (shipper) =>
      overriding(shipper, {
        requestBarrier: (waiter) =>
          waiter.resolve({
            position: shipper.status.durable,
            absent: undefined,
            unprotectedFiles: [],
          }),
      }),
  };
}

/** Files and directories are never synced. */
export function skipFsync(): PlantedBug {
  return {
    adjust: (profile) => ({
      ...onlyFaults(profile, { power: 4, wipe: 1 }),
      chaosMs: 10 * profile.leaseMs,
      faultEveryMs: profile.leaseMs / 4,
      pauseMsMax: profile.leaseMs / 2,
    }),
    fs: (fs) =>
      overriding(fs, {
        syncDirectory: () => Promise.resolve(),
        open: async (path, mode, permissions) => {
          const file = await fs.open(path, mode, permissions);
          return overriding(file, { sync: () => Promise.resolve() });
        },
      }),
  };
}

function manyReopens(profile: Profile): Profile {
  const plain = seldomCheckpoints(withMaster(profile, { walStyle: "Plain", twoPhase: false }));
  const { master } = plain;
  const workload = { ...master.workload, losesTailOnReopen: true, ingests: false, note: false };
  const process = { ...master.process, barrierShare: 0.1, writeEveryMs: 30 };
  // A master that loses the tail of one database has no common instant with its shards.
  const reopening = { ...workload, addsFamilies: false, shards: false };
  return { ...plain, faults: { killMaster: 5, wipe: 2 }, master: { workload: reopening, process } };
}

/** Few rows are written to the WAL, and many are ingested. */
export function withIngestedRows(profile: Profile): Profile {
  const plain = seldomCheckpoints(
    withMaster(onlyFaults(profile, { wipe: 3, crash: 1 }), { walStyle: "Plain", twoPhase: false }),
  );
  const { workload } = plain.master;
  const ingesting = {
    ...workload,
    ingests: true,
    binlog: false,
    ringBytes: 0,
    losesTailOnReopen: false,
  };
  const process = { ...plain.master.process, jobEveryMs: 100, writeEveryMs: 300 };
  return {
    ...plain,
    master: { workload: ingesting, process: { ...process, barriersAfterJobs: true } },
  };
}

/** One database, with only the required checkpoints. */
function seldomCheckpoints(profile: Profile): Profile {
  const { ship, master } = profile;
  const workload = {
    ...master.workload,
    databases: master.workload.databases.slice(0, 1),
    checkpoints: false,
  };
  return {
    ...profile,
    faultEveryMs: profile.leaseMs / 2,
    ship: { ...ship, maxDelayMs: 50, checkpointIntervalMs: 60_000, checkpointWalBytes: 1e9 },
    master: { ...master, workload },
  };
}

export function withMaster(
  profile: Profile,
  change: Partial<Profile["master"]["workload"]["databases"][number]>,
): Profile {
  const { master } = profile;
  const databases = master.workload.databases.map((database) => ({ ...database, ...change }));
  return { ...profile, master: { ...master, workload: { ...master.workload, databases } } };
}

/** Reads an absent `min_log_number_to_keep` as "no old WAL is needed". */
export function dropPreparedTransactions(): PlantedBug {
  return {
    adjust: (profile) => ({
      ...onlyFaults(profile, { wipe: 3, crash: 1, switchover: 2 }),
      chaosMs: 12 * profile.leaseMs,
      // RocksDB flushes when it opens, and the first flush after that comes late.
      master: withTwoPhaseCommit(
        withMaster(profile, { walStyle: "Plain", flushesOnOpen: true }).master,
      ),
    }),
    install: () =>
      patched(
        ManifestState.prototype,
        "oldestWalToKeep",
        (oldestWalToKeep) =>
          function (this: ManifestState) {
            return oldestWalToKeep.call(this);
          },
      ),
  };
}
