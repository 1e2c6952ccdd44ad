/** Finds out whether a data directory can get the cluster's newest data, and puts that data there. */
import { hasCode } from "../../../base/errors.ts";
import { ENTRY_BODY_BYTES_MAX, type ReadEntry } from "../../../log/format/entry.ts";
import type { FileSet } from "../../../log/format/file-set.ts";
import { readUnlessDamaged } from "../../../log/log-positions.ts";
import { FileTail } from "../../../member/tail/file-tail.ts";
import { tailOwners, unloggedEntries } from "../../../member/tail/named-tails.ts";
import { RUNS_MAX, type LocalState } from "../../../replica/disk/local-state.ts";
import { findTornWals, truncateTornWals } from "../../../replica/disk/torn-wals.ts";
import { FAR_SLOTS } from "../../../replica/reconcile/far-behind.ts";
import { Reconciler } from "../../../replica/reconcile/reconcile.ts";
import { restoreForMaster, type RestoreDeps } from "../../../replica/restore/restore.ts";
import type { System } from "../system.ts";
import { checkPrimaryIntact, checkStandbyUnused } from "./disk-checks.ts";
import { leaveRefusal } from "./leave-rule.ts";
import type { LeavingDirectory } from "./leaving-directory.ts";

/** A data directory and the end of its cluster's log. `run.nonce` comes from `leaveNonce`. */
export interface DiskAndLog extends RestoreDeps {
  readonly system: System;
  readonly directory: LeavingDirectory;
  readonly state: LocalState | undefined;
  readonly last: ReadEntry;
  /** The file set at the end of the log. */
  readonly fileSet: FileSet;
}

/** Where the newest data is: already in this directory, or in the log. */
export type DataSource = "Disk" | "Log";

/**
 * Returns where the newest data is, and changes nothing. Throws `LeaveRefused` if another member
 * may have newer data, or if this directory has data that a restore from the log would undo.
 */
export async function findNewestData(found: DiskAndLog, signal: AbortSignal): Promise<DataSource> {
  const { directory, run, state } = found;
  const hasPrimaryFiles = await hasFilesOfLastPrimary(found);

  // An interrupted run has made this decision for the same end of the log. Since then it may have
  // replaced the local state on which the decision was based.
  if (state?.runs.includes(run.nonce) !== true) await checkNoNewerMember(found, hasPrimaryFiles);

  if (state !== undefined && hasPrimaryFiles) {
    await checkPrimaryIntact({ ...found, state }, signal);
    return "Disk";
  }
  if (state?.role === "follower") {
    await checkStandbyUnused({ ...found, state }, await directory.listDatabases());
  }
  return "Log";
}

/** Throws `LeaveRefused` if another member may have newer data. */
async function checkNoNewerMember(found: DiskAndLog, hasPrimaryFiles: boolean): Promise<void> {
  const { replica, run, last, fileSet } = found;
  const logHasDatabase = replica.layout.databasesOf(fileSet.files).length > 0;
  const refusal = leaveRefusal({
    member: run.member,
    last,
    logHasDatabase,
    isLastPrimary: hasPrimaryFiles || (logHasDatabase && isLastPrimaryAsStandby(found)),
    mayTailsHaveMore: await mayTailsHaveMore(found, hasPrimaryFiles),
  });
  if (refusal !== undefined) throw refusal;
}

/** Returns whether the directory has the files as the master of the last primary has left them. */
async function hasFilesOfLastPrimary(found: DiskAndLog): Promise<boolean> {
  const { store, run, state, last, fileSet } = found;
  if (state?.role !== "primary" || !state.runs.includes(last.header.writer.nonce)) return false;
  // As in `Reconciler`, a copy counts only while the bucket has nothing to restore.
  return fileSet.files.size === 0 || !(await store.isCopy(state, run));
}

/**
 * Returns whether the last primary ran in this directory, but the directory is a standby's by now.
 * That is so if the member has repaired its disk from the log, or never got to start its master.
 */
function isLastPrimaryAsStandby({ state, last }: DiskAndLog): boolean {
  if (state === undefined || state.role === "primary") return false;
  const { kind, writer, epoch } = last.header;
  // The nonce proves nothing, because a process keeps it when it turns from a standby into a
  // primary. A standby can also have the name of a primary that still runs, so the name counts only
  // after a release.
  return kind === "release" && state.member === writer.member && state.fileSet.epoch === epoch;
}

/**
 * Returns whether the last entry lists tails that may have writes which the log lacks. Only the
 * primary's own tail can rule that out, and only if it can't be a clone's.
 */
async function mayTailsHaveMore(found: DiskAndLog, hasPrimaryFiles: boolean): Promise<boolean> {
  const { store, run, state } = found;
  const { header } = found.last;
  if (tailOwners(header).length === 0) return false;
  if (state === undefined || !hasPrimaryFiles || (await store.mayBeClone(state, run))) return true;

  try {
    const first = await unloggedEntries(tailOf(found), header.writer.member, header).next();
    return first.done !== true;
  } catch (error) {
    if (hasCode(error, "TailDamaged")) return true;
    throw error;
  }
}

/**
 * Makes the directory ready for a master, with the newest data. `planned` is the result of
 * `findNewestData`. The last primary's files stay. Any other disk is brought to the end of the log,
 * reusing the tables that it has. Data that the log lacks then moves to quarantine.
 *
 * Returns where the data came from. Afterward the local state has `run.nonce`, which marks this
 * directory as the one that was prepared.
 */
export async function prepareNewestData(
  found: DiskAndLog,
  planned: DataSource,
  signal: AbortSignal,
): Promise<DataSource> {
  const { state } = found;
  await quarantineLostTail(found, signal);
  if (state !== undefined && planned === "Disk") return await keepPrimaryFiles(found, state);

  // The last primary has checked the bucket's conformance before its claim.
  const reconciler = new Reconciler(
    { ...found, untilConformant: async () => undefined },
    { beginning: { mayBeEmpty: false, mayAdopt: false, mayPredate: true }, farSlots: FAR_SLOTS },
  );
  const { reconciled } = await reconciler.run(signal);
  // A copy of the primary's directory is kept if the bucket has lost entries that it has.
  if (state !== undefined && reconciled.state === "Ahead") {
    return await keepPrimaryFiles(found, state);
  }

  await restoreForMaster(found, { kind: "end" }, signal);
  return "Log";
}

/** Truncates torn WALs, as a member does before it starts a master, and records `run.nonce`. */
async function keepPrimaryFiles(found: DiskAndLog, state: LocalState): Promise<"Disk"> {
  const { replica, directory, store, run } = found;
  await truncateTornWals(replica, await findTornWals(replica.fs, await directory.locateWals()));

  const runs = [run.nonce, ...state.runs.filter((nonce) => nonce !== run.nonce)];
  await store.write({ ...state, runs: runs.slice(0, RUNS_MAX) });
  return "Disk";
}

/** Moves the tail to quarantine if it has writes that `accept-loss` gave up, as a member would. */
async function quarantineLostTail(found: DiskAndLog, signal: AbortSignal): Promise<void> {
  const { replica, fileSet, last } = found;
  await tailOf(found).quarantine(async (epoch) => {
    const slot = fileSet.claims[epoch];
    // No claim has followed the last epoch, so only its release can record a loss.
    if (slot === undefined) {
      return last.header.acceptedLoss && { ...last.header, slot: last.header.slot + 1 };
    }
    const claim = await readUnlessDamaged(replica.reader, slot, signal);
    if (claim === "damaged") return { slot, wallTimeMs: last.header.wallTimeMs, acceptedLoss: {} };
    return claim?.header;
  });
}

function tailOf({ replica, system }: DiskAndLog): FileTail {
  return new FileTail(replica.folders, ENTRY_BODY_BYTES_MAX, { ...system, logger: replica.logger });
}
