import type { DataListing } from "./files/data-directory.ts";
import type { ExtraFileListing } from "./files/extra-files.ts";
import { EXTRA_FILES } from "../../log/format/database-name.ts";
import { directoriesOf, type DatabaseLocation } from "./files/layout.ts";
import {
  checkExcluded,
  listDataDirectory,
  listLocalFiles,
  quarantineForeign,
  removeExcluded,
} from "./local-files.ts";
import { EXACT, TABLES_BEFORE_OPEN_MS, findDamage } from "./damage.ts";
import type { Position } from "../../log/format/entry.ts";
import type { MutableFileSet } from "../../log/format/mutable-file-set.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { OPTIONS_BYTES_MAX, rewriteOptions } from "../../rocksdb/options-file.ts";
import { breakLink } from "./append-files.ts";
import { checkMatchesFileSet } from "./database/consistency.ts";
import { DiskFileSet } from "./disk-file-set.ts";
import { RUNS_MAX, type LocalState, type StateStore, identitiesIn } from "./local-state.ts";
import type { ReplicaDeps, RunIdentity } from "./replica-deps.ts";
import { addRequiredWals } from "./required-wal.ts";
import { findTornWals, truncateTornWals } from "./torn-wals.ts";
import { removeLinks } from "./files/own-folders.ts";
import { settledAtMs } from "./files/listing.ts";
import { isUnreadableDirectory } from "./files/unreadable-files.ts";

/** What `prepareForOpen` needs to know about this member's claim and its disk. */
export interface PrepareForOpenInput {
  readonly replica: ReplicaDeps;
  readonly store: StateStore;
  readonly run: RunIdentity;
  /** The file set according to the log, at the slot of the claim. */
  readonly fileSet: FileSet;
  readonly claim: Position;
  readonly epoch: number;
  readonly disk: DiskFileSet;
  /** True if the disk holds exactly the file set, false if it is ahead of it. */
  readonly matchesFileSet: boolean;
  /** The local state that was saved last, if there is one. */
  readonly before:
    | Pick<LocalState, "fileSet" | "identities" | "runs" | "shippedThroughMs">
    | undefined;
  readonly signal: AbortSignal;
}

/**
 * Applies this member's own claim to `fileSet`, which it changes, and returns the resulting state.
 * The claim discards entries that were to take effect together and were never completed. Trims of
 * the log between those entries still count.
 */
export function claimedFileSet(fileSet: MutableFileSet, claim: Position, epoch: number): FileSet {
  fileSet.push({
    header: {
      version: 1,
      cluster: "",
      slot: claim.slot,
      epoch,
      kind: "claim",
      previous: "",
      writer: { member: "", nonce: "" },
      wallTimeMs: 0,
      more: false,
      sequences: [],
    },
    operations: [],
    position: claim,
    size: 0,
  });
  return fileSet.state();
}

/**
 * Prepares the data directory of a new primary before its master starts. Verifies the files against
 * the log, separates WALs and MANIFESTs from other hard links, rewrites OPTIONS for the local
 * directories, and adds an empty WAL where RocksDB requires one. It deletes the copies of excluded
 * files if the log no longer has any. Then it syncs the disk, and saves the state as primary of the
 * new epoch.
 *
 * If the disk equals the log, it also moves files that the log lacks to quarantine, so that they
 * don't pass for the master's writes. And it deletes the shipper's old hard links, and restores the
 * permissions of extra files. If the disk is ahead, it truncates the WALs that `findTornWals`
 * finds.
 *
 * Throws `LocalDamaged` and `ImageIncomplete` (corrupt), and `DatabaseExcluded` (invalid).
 */
export async function prepareForOpen(input: PrepareForOpenInput): Promise<void> {
  const { replica, store, run, fileSet, claim, epoch, disk, matchesFileSet, before } = input;
  checkExcluded(replica, fileSet);
  const { fs } = replica;
  if (matchesFileSet) await removeLinks(fs, replica.folders);
  await removeExcluded(replica, disk.own, fileSet);

  let listing = await listDataDirectory(replica, fileSet);
  if (matchesFileSet && hasUnknownFiles(listing, fileSet)) {
    const files = await listLocalFiles(replica, fileSet);
    await quarantineForeign(
      replica,
      disk.own,
      files.filter(({ path }) => !fileSet.files.has(path)),
    );
    listing = await listDataDirectory(replica, fileSet);
  }
  const { databases, extraFiles } = listing;
  if (matchesFileSet) await restoreAccess(input, extraFiles);
  for (const database of databases) await breakHardLinks(input, database);

  const identities = identitiesIn(fileSet, before);
  const expectation = {
    ...(matchesFileSet
      ? EXACT
      : { isAhead: true, shippedThroughMs: before?.shippedThroughMs ?? 0 }),
    tablesMs: TABLES_BEFORE_OPEN_MS,
    identities,
  };
  replica.damage.throwIfAny(await findDamage(replica, fileSet, expectation, input.signal));
  if (matchesFileSet) await checkMatchesFileSet(replica, fileSet);
  else await truncateTornWals(replica, await findTornWals(fs, databases));

  await adaptForMaster(replica, disk, databases);
  await syncAllDirectories(input, databases, extraFiles);

  // Don't trust the identity of a file that has just changed, because the master's first write may
  // leave its modification time as it is.
  for (const { path, stat } of extraFiles) {
    if (settledAtMs(stat.modifiedNs) >= replica.clock.wallMs()) {
      identities.delete(`${EXTRA_FILES}/${path}`);
    }
  }

  const runs = matchesFileSet ? [] : (before?.runs ?? []);
  await store.write({
    cluster: replica.reader.cluster.uid,
    member: run.member,
    runs: [run.nonce, ...runs.filter((nonce) => nonce !== run.nonce)].slice(0, RUNS_MAX),
    role: "primary",
    epoch,
    claim,
    bootId: run.bootId,
    fileSet,
    identities,
    shippedThroughMs: 0,
  });
}

/**
 * Returns whether the disk has a database or an extra file that the file set lacks. False while the
 * file set is empty, because the first primary supplies the files.
 */
function hasUnknownFiles({ found, extraFiles }: DataListing, { files }: FileSet): boolean {
  const isUnknown = extraFiles.some(
    ({ path, stat }) => stat.kind === "file" && !files.has(`${EXTRA_FILES}/${path}`),
  );
  return files.size > 0 && (found.length > 0 || isUnknown);
}

/**
 * Syncs all replicated directories, and the pending writes of `disk`.
 *
 * From now on, a removed file that a power failure brings back would count as the master's write.
 * An earlier process may have removed it, so even directories that look unchanged are synced.
 */
async function syncAllDirectories(
  { replica, disk }: PrepareForOpenInput,
  databases: readonly DatabaseLocation[],
  extraFiles: ExtraFileListing,
): Promise<void> {
  const { fs, layout } = replica;
  for (const directory of directoriesOf(databases)) {
    const archive = `${directory}/archive`;
    if (!(await isUnreadableDirectory(fs, archive))) disk.directories.markChanged(archive);
  }

  disk.directories.markChanged(layout.layout.dataDirectory);
  for (const directory of directoriesOf(databases)) disk.directories.markChanged(directory);
  for (const { local, stat } of extraFiles) {
    if (stat.kind === "directory") disk.directories.markChanged(local);
  }

  await disk.sync();
}

/**
 * Restores the permissions and owner that the log has, for each extra file that has lost a
 * permission of its owner or has another owner.
 *
 * Otherwise the master may fail. This primary would also ship the change, and then the master would
 * fail on every member. Added permissions alone cause no change, because a kubelet adds them for
 * `fsGroup`.
 */
async function restoreAccess(
  { fileSet, disk }: PrepareForOpenInput,
  extraFiles: ExtraFileListing,
): Promise<void> {
  for (const { path, local, stat } of extraFiles) {
    const file = fileSet.files.get(`${EXTRA_FILES}/${path}`);
    if (file?.permissions === undefined) continue;
    const hasLostRights = (file.permissions & ~stat.permissions & 0o700) !== 0;
    const hasOtherOwner = file.owner !== undefined && file.owner.uid !== stat.owner.uid;
    if (hasLostRights || hasOtherOwner) await disk.access.apply(local, file);
  }
}

/**
 * Makes sure that no WAL or MANIFEST of the database has a second hard link. Removes the file's
 * link in `.metamaster/links/`. If another link remains, it replaces the file with a copy and logs
 * a warning.
 */
async function breakHardLinks(
  { replica, disk }: PrepareForOpenInput,
  database: DatabaseLocation,
): Promise<void> {
  const { fs, folders, logger } = replica;
  for (const directory of directoriesOf([database])) {
    if ((await fs.stat(directory))?.kind !== "directory") continue;
    for (const { name } of await fs.list(directory)) {
      const type = parseFileName(name)?.type;
      if (type !== "wal" && type !== "manifest") continue;
      const path = `${directory}/${name}`;
      const stat = await fs.stat(path);
      if (stat === undefined || stat.links <= 1) continue;

      const link = `${folders.links}/${database.name}/${name}`;
      if ((await fs.stat(link))?.inode === stat.inode) await fs.unlink(link);
      if (((await fs.stat(path))?.links ?? 1) <= 1) continue;

      logger.warn(
        { path },
        `${path} has another hard link. Replacing it with a copy, so that RocksDB's writes don't change the linked file`,
      );
      await breakLink(fs, disk.staging, disk.directories, path, disk.access);
    }
  }
}

/**
 * Adapts replicated databases so that RocksDB can open them on this machine: rewrites the
 * directories in their OPTIONS files, and adds an empty WAL where RocksDB requires one.
 */
export async function adaptForMaster(
  replica: ReplicaDeps,
  disk: DiskFileSet,
  databases: readonly DatabaseLocation[],
): Promise<void> {
  await rewriteAllOptions(replica, disk, databases);
  await addRequiredWals(replica.fs, disk, databases);
}

/**
 * Rewrites each OPTIONS file of the databases that refers to another member's directories, and logs
 * the change. Otherwise RocksDB would read and delete the WALs in those directories.
 */
async function rewriteAllOptions(
  { fs, logger }: ReplicaDeps,
  disk: DiskFileSet,
  databases: readonly DatabaseLocation[],
): Promise<void> {
  for (const { path, walPath } of databases) {
    if ((await fs.stat(path))?.kind !== "directory") continue;
    for (const { name } of await fs.list(path)) {
      if (parseFileName(name)?.type !== "options") continue;
      const file = `${path}/${name}`;
      const stat = await fs.stat(file);
      const { bytes, changes } = rewriteOptions(
        await fs.readFile(file, OPTIONS_BYTES_MAX),
        walPath,
      );
      if (changes.length === 0) continue;
      await disk.staging.replace(disk.directories, file, bytes, stat ?? {});
      logger.info({ file, changes }, `removed another member's directories from ${file}`);
    }
  }
}
