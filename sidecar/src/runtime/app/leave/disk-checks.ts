/**
 * Checks for the two cases in which a member would repair its disk from the log, and keep newer
 * writes only in a quarantine. `leave` refuses instead, because it promises the newest data.
 */
import { hasCode, MetaMasterError } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import type { ReplicatedPath, ReadEntry } from "../../../log/format/entry.ts";
import type { ReplicatedFile, FileSet } from "../../../log/format/file-set.ts";
import { findDamage, isShipped } from "../../../replica/disk/damage.ts";
import type { Damage } from "../../../replica/disk/known-damage.ts";
import { localFilesOf } from "../../../replica/disk/local-files.ts";
import { identitiesIn, sameContent, type LocalState } from "../../../replica/disk/local-state.ts";
import { OwnFiles } from "../../../replica/disk/own-files.ts";
import { findSequenceGap } from "../../../replica/reconcile/sequence-gap.ts";
import type { RestoreDeps } from "../../../replica/restore/restore.ts";
import { isDenied } from "../../../replica/disk/files/unreadable-files.ts";
import { parseCurrent } from "../../../rocksdb/file-names.ts";

/** A real CURRENT file has about 16 bytes. */
const CURRENT_BYTES_MAX = 4096;

/** A data directory with a local state, and the end of its cluster's log. */
interface MemberDisk extends Pick<RestoreDeps, "replica" | "run"> {
  readonly state: LocalState;
  readonly last: ReadEntry;
  readonly fileSet: FileSet;
}

/**
 * Throws `LeaveRefused` if the last primary's directory is damaged, or may lack something that the
 * log has. Also throws `DatabaseExcluded`. Changes nothing.
 */
export async function checkPrimaryIntact(disk: MemberDisk, signal: AbortSignal): Promise<void> {
  // An adoption that has uploaded nothing leaves nothing to compare the files with.
  if (disk.fileSet.files.size === 0) return;
  disk.replica.layout.checkExclude(disk.fileSet.files);

  const damage = await findFirstDamage(disk, signal);
  if (damage === undefined) return;
  throw new MetaMasterError(
    "LeaveRefused",
    `The last primary's data directory is damaged: ${damage.path} ${damage.fault}.`,
    {
      hint: "Start this member, wait until it has repaired its disk and is primary, stop it, and run this command again. The repair moves writes that the log lacks to a quarantine. If the primary has stopped cleanly, you can run `metamaster leave` on another member instead.",
      details: { reason: "DiskDamaged", member: disk.run.member, file: damage.path },
    },
  );
}

/** Compares the disk with the log like `Reconciler`, but accepts the extra files that are newer. */
async function findFirstDamage(disk: MemberDisk, signal: AbortSignal): Promise<Damage | undefined> {
  const { replica, state, fileSet } = disk;
  const identities = identitiesIn(fileSet, hasRebooted(disk) ? undefined : state);
  const expectation = { isAhead: true, shippedThroughMs: Infinity, tablesMs: 0, identities };
  for (const damage of await findDamage(replica, fileSet, expectation, signal)) {
    if (!(await isNewerExtraFile(disk, damage.path))) return damage;
  }
  return hasRebooted(disk) ? await findSequenceGap(replica, fileSet) : undefined;
}

/**
 * Returns whether this is an extra file that the master has changed or removed after the log got
 * its version. The other reason for a difference is a power failure, which can bring back an older
 * version, and so undo an acknowledged write.
 */
async function isNewerExtraFile(disk: MemberDisk, path: ReplicatedPath): Promise<boolean> {
  const { replica, state, last, fileSet } = disk;
  if (replica.layout.rootOf(path) !== undefined) return false;
  const stat = await replica.fs.stat(replica.layout.toLocal(path));

  // A power failure can keep the time of a rewritten file, but lose its content.
  if (hasRebooted(disk) && stat?.size === 0) return false;
  if (stat !== undefined && Number(stat.modifiedNs) / 1e6 > last.header.wallTimeMs) return true;

  // The saved time says nothing about a version that the log got after the state was saved.
  const isSaved = isSameVersion(state.fileSet.files.get(path), fileSet.files.get(path));
  if (hasRebooted(disk) && !isSaved) return false;
  return !(await isShipped(replica, path, { shippedThroughMs: state.shippedThroughMs ?? 0 }));
}

/** Returns whether the state was saved in another boot of this machine, or on another machine. */
function hasRebooted({ state, run }: MemberDisk): boolean {
  return state.bootId !== run.bootId;
}

function isSameVersion(
  saved: ReplicatedFile | undefined,
  logged: ReplicatedFile | undefined,
): boolean {
  if (saved?.kind === "small" && logged?.kind === "small") {
    return Buffer.compare(saved.bytes, logged.bytes) === 0;
  }
  return (
    (saved?.kind === "directory" && logged?.kind === "directory") || sameContent(saved, logged)
  );
}

/**
 * Throws `LeaveRefused` if a master has opened one of these databases in a standby's directory.
 *
 * RocksDB starts a new MANIFEST whenever it opens a database for writing, so the sign is a current
 * MANIFEST that MetaMaster has not written. Whether the log has that name proves nothing, because a
 * primary that has opened the same files has chosen the same number.
 */
export async function checkStandbyUnused(
  { replica, run, state }: MemberDisk,
  databases: readonly string[],
): Promise<void> {
  const { fs, layout, folders } = replica;
  const own = new OwnFiles(replica, localFilesOf(layout, state.fileSet));
  for (const path of databases) {
    const manifest = await readManifestPath(fs, path);
    if (manifest === undefined || !(await own.isForeign(manifest, await fs.stat(manifest)))) {
      continue;
    }
    throw new MetaMasterError(
      "LeaveRefused",
      `A master without MetaMaster has opened the standby's database ${path}, so it may have writes that the log lacks.`,
      {
        hint: `To use the log's data, move that database out of the data directory. To keep the database as it is, without ending the cluster, remove ${folders.state} instead. Then run this command again.`,
        details: { reason: "UsedByMaster", member: run.member, path },
      },
    );
  }
}

/** Returns the path of the MANIFEST that CURRENT names, or undefined if CURRENT is unusable. */
async function readManifestPath(fs: FileSystem, database: string): Promise<string | undefined> {
  try {
    const { name } = parseCurrent(await fs.readFile(`${database}/CURRENT`, CURRENT_BYTES_MAX));
    return `${database}/${name}`;
  } catch (error) {
    const isDamaged = hasCode(error, "CurrentFileInvalid") || hasCode(error, "FileTooLarge");
    if (isDamaged || isDenied(error)) return undefined;
    throw error;
  }
}
