import { asBackupError, isUnreadableObject } from "../disk/unreadable-object.ts";
import { findIntactAppends } from "../disk/file-fault.ts";
import { findDamage, EXACT, appendFileSizes } from "../disk/damage.ts";
import { dirname } from "node:path";
import { type MetaMasterError, hasCode, messageOf } from "../../base/errors.ts";
import type { FileSystem } from "../../base/file-system.ts";
import { MIB, type ReplicatedPath, type StoredPart } from "../../log/format/entry.ts";
import { EMPTY_FILE_SET, type Base, type FileSet } from "../../log/format/file-set.ts";
import { checkMatchesFileSet } from "../disk/database/consistency.ts";
import { allChunks, placeChunks, type LocalChunks } from "../disk/chunked-files.ts";
import { DiskFileSet, fileIdentity } from "../disk/disk-file-set.ts";
import { PRIVATE_DIRECTORY } from "../disk/files/file-access.ts";
import { checkTimeIsUnique } from "./ambiguous-time.ts";
import { DiskSink } from "./disk-sink.ts";
import { basesOf, LogReplay, type AppendSink } from "./log-replay.ts";
import {
  checkNotBefore,
  findReplayStart,
  type ReplayStart,
  type RestoreTarget,
} from "./restore-target.ts";
import { removeUnknown, freeSpaceAndDownload } from "./restore-room.ts";
import { TableRestore, type KnownFiles } from "./restore-tables.ts";
import { adaptForMaster } from "../disk/prepare-for-open.ts";
import { FileDigests, hashOf } from "../disk/file-digests.ts";
import { historyMismatch, comparePosition } from "../../log/log-positions.ts";
import type { FileIdentity, LocalState, StateStore } from "../disk/local-state.ts";
import { holdsSmallFile, listLocalFiles, localFilesOf } from "../disk/local-files.ts";
import { OwnFiles, type NewFile } from "../disk/own-files.ts";
import type { ReplicaDeps, RunIdentity } from "../disk/replica-deps.ts";
import type { SnapshotReader } from "../../log/log-types.ts";
import { databaseOf } from "../../log/format/database-name.ts";
import { syncFile } from "../disk/files/copy-file.ts";

export interface RestoreDeps {
  readonly replica: ReplicaDeps;
  readonly snapshots: SnapshotReader;
  readonly store: StateStore;
  readonly run: RunIdentity;
}

/** The result of a restore: the file set that the disk now holds, and how much work that took. */
export interface Restored {
  readonly fileSet: FileSet;
  readonly identities: ReadonlyMap<ReplicatedPath, FileIdentity>;
  /** Bytes of tables that were downloaded. */
  readonly fetchedBytes: number;
  /** Bytes of tables that were on the disk. */
  readonly reusedBytes: number;
  /** Bytes of WALs, MANIFESTs and chunked files that were written. */
  readonly logBytes: number;
}

/**
 * Makes the disk equal to the file set at a point in the log. Downloads and writes only what
 * differs, removes other files, verifies the result, and saves a follower's local state. Files that
 * are not MetaMaster's move to quarantine instead of being removed or overwritten. A successful
 * restore clears the known damage.
 *
 * Until then the local state says `restoring`, so that no master opens the directory. An
 * interrupted restore continues with the files that exist.
 */
export async function restore(
  deps: RestoreDeps,
  target: RestoreTarget,
  signal: AbortSignal,
): Promise<Restored> {
  const { replica, store } = deps;
  if (target.kind === "time") {
    await checkTimeIsUnique(replica, deps.snapshots, target.wallMs, signal);
  }

  const known = await knownFiles(replica, store);
  await writeRestoring(deps, known);

  const disk = new DiskFileSet(replica, new Map());
  try {
    await disk.staging.clear();
    // Record the old files as ours, because the states that are saved from now on don't list them.
    await disk.own.record(localFilesOf(replica.layout, known.fileSet));

    // Rebuild the WALs and MANIFESTs. The replay also computes the file set.
    const base = await placeStart(deps, disk, { target, saved: known.fileSet }, signal);
    const sink = new DiskSink(replica, disk);
    const fileSet = await replayFrom(replica, sink, base, target, signal);
    // Stop if the bucket was emptied a moment ago, because this disk may have the last copy.
    if (fileSet.position.slot < 0) throw historyMismatch(0, "the log is empty");
    await disk.own.takeOwnership(newFilesOf(replica, fileSet));
    await sink.finish(fileSet);

    // Put all other files in place.
    const tables = new TableRestore(replica, disk, new FileDigests(replica.fs), known);
    const missing = await tables.reuse(fileSet, signal);
    const chunkBytes = await freeSpaceAndDownload(
      { replica, disk, fileSet, known, tables },
      signal,
      async () => {
        await tables.run(missing, signal, () =>
          writeRestoring(deps, { fileSet, identities: tables.placed }),
        );
        return await placeChunked(replica, disk, fileSet, signal);
      },
    );
    await placeSmall(replica, disk, fileSet);
    for (const [path, file] of fileSet.files) {
      await disk.access.apply(replica.layout.toLocal(path), file);
    }
    await removeUnknown(replica, disk, fileSet);

    // Sync and verify the files before the local state says that they are complete.
    await disk.sync();
    await syncExisting(replica, disk, fileSet, tables.placed);
    const identities = await identitiesOf(replica, fileSet);
    replica.damage.throwIfAny(await findDamage(replica, fileSet, { ...EXACT, identities }, signal));
    await checkMatchesFileSet(replica, fileSet);
    await store.write(
      stateOf(deps, { role: "follower", fileSet, identities, epoch: fileSet.epoch }),
    );

    replica.damage.clear();
    await disk.own.reset();
    await disk.fetcher.clear(new Set([...fileSet.uploads.values()].map(({ sha256 }) => sha256)));
    await disk.staging.clear();
    const { fetchedBytes, reusedBytes } = tables;
    return {
      fileSet,
      identities,
      fetchedBytes,
      reusedBytes,
      logBytes: sink.writtenBytes + chunkBytes,
    };
  } catch (error) {
    throw target.kind === "backup" ? asBackupError(replica.bucket, error) : error;
  } finally {
    await disk.close();
  }
}

/** Writes only the WALs and MANIFESTs of the target, to an empty directory. */
export async function restoreAppends(
  deps: RestoreDeps,
  target: RestoreTarget,
  signal: AbortSignal,
): Promise<void> {
  const disk = new DiskFileSet(deps.replica, new Map());
  try {
    const base = await placeStart(deps, disk, { target, saved: EMPTY_FILE_SET }, signal);
    const sink = new DiskSink(deps.replica, disk);
    await sink.finish(await replayFrom(deps.replica, sink, base, target, signal));
  } finally {
    await disk.close();
  }
}

/**
 * Sets the local state to `restoring`, so that the next reconciliation makes the disk equal to the
 * log. That restore may delete the databases' files and the files in `shipped` without a
 * quarantine, so `shipped` must have all that the master wrote.
 */
export async function markRestoring(deps: RestoreDeps, shipped: FileSet): Promise<void> {
  const files = (await listLocalFiles(deps.replica, shipped)).filter(
    ({ path, kind }) => kind === "file" && (shipped.files.has(path) || databaseOf(path) !== ""),
  );
  await new OwnFiles(deps.replica).recordLeftByMaster(files.map(({ local }) => local));
  await writeRestoring(deps, await knownFiles(deps.replica, deps.store));
}

/**
 * Chooses the file set from which to replay the log, creates its directories, and downloads the
 * first bytes of its WALs and MANIFESTs. Falls back to an older snapshot if those are unreadable.
 *
 * A restore to the end of the log starts from `saved` instead, if no snapshot is newer and the disk
 * has its WALs and MANIFESTs.
 */
async function placeStart(
  { replica, snapshots }: RestoreDeps,
  disk: DiskFileSet,
  { target, saved }: { readonly target: RestoreTarget; readonly saved: FileSet },
  signal: AbortSignal,
): Promise<ReplayStart> {
  if (target.kind === "end" && saved.position.slot >= 0) {
    const intact = await findIntactAppends(replica, saved, signal);
    const isUsable =
      intact.size === appendFileSizes(saved).size &&
      saved.position.slot >= ((await snapshots.list(signal)).at(-1) ?? -1) &&
      (await comparePosition(replica.reader, saved.position, signal)) === "in";
    if (isUsable) return { fileSet: saved, errorIfTrimmed: undefined, intact };
  }

  let unusable: MetaMasterError | undefined;
  for (let before = Infinity; ;) {
    const found = await findReplayStart(replica, snapshots, target, signal, { before });
    const intact = await findIntactAppends(replica, found.fileSet, signal);
    const start = { ...found, errorIfTrimmed: unusable ?? found.errorIfTrimmed, intact };
    await makeRoots(replica, disk, start.fileSet);
    try {
      await placeBases(replica, disk, start, signal);
      return start;
    } catch (error) {
      if (!isUnreadableObject(error) || target.kind === "backup") throw error;
      unusable ??= error;
      before = start.fileSet.position.slot;
      replica.logger.warn({ err: error }, `${messageOf(error)} Using an older snapshot.`);
    }
  }
}

/**
 * Restores a directory like `restore`, and then adapts it for a master that runs without
 * MetaMaster: rewrites other members' directories in the OPTIONS files, and adds an empty WAL where
 * RocksDB requires one.
 */
export async function restoreForMaster(
  deps: RestoreDeps,
  target: RestoreTarget,
  signal: AbortSignal,
): Promise<Restored> {
  const restored = await restore(deps, target, signal);
  const { replica } = deps;
  const disk = new DiskFileSet(replica, new Map());
  await adaptForMaster(replica, disk, replica.layout.databasesOf(restored.fileSet.files));
  await disk.sync();
  await disk.staging.clear();
  return restored;
}

/**
 * Replays the log from `base` to the target and returns the file set. The sink, if given, receives
 * the bytes of WALs and MANIFESTs. Throws `base.errorIfTrimmed` if the log no longer goes back that
 * far.
 */
export async function replayFrom(
  replica: ReplicaDeps,
  sink: AppendSink | undefined,
  base: ReplayStart,
  target: RestoreTarget,
  signal: AbortSignal,
): Promise<FileSet> {
  try {
    const fileSet = await new LogReplay(replica, sink, base, target).run(signal);
    checkNotBefore(target, fileSet);
    return fileSet;
  } catch (error) {
    if (base.errorIfTrimmed !== undefined && hasCode(error, "TrimmedAway")) {
      throw base.errorIfTrimmed;
    }
    throw error;
  }
}

/**
 * Returns the local paths of all the file set's files for `OwnFiles.takeOwnership`, with the
 * content of small files and without directories.
 */
function newFilesOf({ layout }: ReplicaDeps, { files }: FileSet): NewFile[] {
  return [...files].flatMap(([path, file]) =>
    file.kind === "directory"
      ? []
      : [{ local: layout.toLocal(path), bytes: file.kind === "small" ? file.bytes : undefined }],
  );
}

/** Builds a local state from these fields and the identities of this cluster and process. */
function stateOf(
  { replica, run }: RestoreDeps,
  state: Pick<LocalState, "role" | "fileSet" | "identities" | "epoch">,
): LocalState {
  return {
    cluster: replica.reader.cluster.uid,
    member: run.member,
    runs: [run.nonce],
    claim: undefined,
    bootId: run.bootId,
    ...state,
  };
}

/**
 * Reads the file set and the file identities from the local state, or returns empty ones if it is
 * missing or unreadable. Leaves out the identities of damaged files, so that a restore doesn't
 * trust them.
 */
async function knownFiles(replica: ReplicaDeps, store: StateStore): Promise<KnownFiles> {
  const before = await store.read();
  if (before.found !== "state") return { fileSet: EMPTY_FILE_SET, identities: new Map() };
  const { fileSet, identities } = before.state;

  // Several names may be hard links to one damaged file.
  const damaged = new Set<bigint | undefined>();
  for (const path of replica.damage.paths) {
    const isTable = /\.(sst|blob)$/.test(path);
    const stat = isTable ? await replica.fs.stat(replica.layout.toLocal(path)) : undefined;
    damaged.add(identities.get(path)?.inode).add(stat?.inode);
  }
  const trusted = new Map([...identities].filter(([, { inode }]) => !damaged.has(inode)));
  return { fileSet, identities: trusted };
}

/**
 * Saves a local state with the role `restoring`, which marks the directory as incomplete. The next
 * attempt can still trust the tables that have an identity in `known`.
 */
function writeRestoring(deps: RestoreDeps, known: KnownFiles): Promise<void> {
  return deps.store.write(stateOf(deps, { role: "restoring", ...known, epoch: 0 }));
}

/**
 * Creates the missing directories of the databases, accessible only to this user. The restore sets
 * their real permissions once they are complete.
 */
async function makeRoots(
  { fs, layout }: ReplicaDeps,
  { directories }: DiskFileSet,
  { files }: FileSet,
): Promise<void> {
  for (const path of [...files.keys()].filter((each) => each.endsWith("/"))) {
    const directory = layout.toLocal(path);
    if ((await fs.stat(directory)) !== undefined) continue;
    await directories.ensure(dirname(directory));
    await fs.makeDirectory(directory, PRIVATE_DIRECTORY);
  }
}

/**
 * Downloads the bases of WALs and MANIFESTs into these files, except for the parts that they
 * already have. A base is a file's first bytes, and the log continues from there.
 */
async function placeBases(
  replica: ReplicaDeps,
  disk: DiskFileSet,
  start: ReplayStart,
  signal: AbortSignal,
): Promise<void> {
  const { fs, layout } = replica;
  for (const { path, base } of basesOf(start)) {
    const local = layout.toLocal(path);
    await disk.own.takeOwnership([{ local }]);
    let offset = 0;
    for (const part of base.parts) {
      if (!(await holdsPart(fs, local, offset, part, signal))) {
        const fetched = await disk.fetcher.fetch(part, signal);
        await disk.directories.ensure(dirname(local));
        if (offset === 0) {
          // An attempt with a newer snapshot may have begun to write this file.
          await disk.appends.forget(local);
          await fs.rename(fetched, local);
        } else {
          await appendPart(replica, disk, { fetched, local, offset });
        }
        disk.directories.markChanged(dirname(local));
      }
      offset += part.size;
    }
  }
}

/** Copies the downloaded file `fetched` into `local` at `offset`, and deletes the download. */
async function appendPart(
  { fs }: ReplicaDeps,
  { appends }: DiskFileSet,
  part: { readonly fetched: string; readonly local: string; readonly offset: number },
): Promise<void> {
  const source = await fs.open(part.fetched, "read");
  try {
    const slice = new Uint8Array(MIB);
    for (let done = 0; ;) {
      const got = await source.read(slice, done);
      if (got === 0) break;
      await appends.write(part.local, part.offset + done, slice.subarray(0, got));
      done += got;
    }
  } finally {
    await source.close();
  }
  await fs.unlink(part.fetched);
}

/**
 * Returns whether the local file begins with the bytes of a base, the objects that store the start
 * of a WAL or MANIFEST. It hashes the file, and downloads nothing.
 */
export async function startsWithBase(
  { fs }: Pick<ReplicaDeps, "fs">,
  local: string,
  { parts }: Base,
  signal: AbortSignal,
): Promise<boolean> {
  let offset = 0;
  for (const part of parts) {
    if (!(await holdsPart(fs, local, offset, part, signal))) return false;
    offset += part.size;
  }
  return true;
}

/** Returns whether the local file exists and has the part's bytes at `offset`, by hashing them. */
async function holdsPart(
  fs: FileSystem,
  local: string,
  offset: number,
  { size, sha256 }: StoredPart,
  signal: AbortSignal,
): Promise<boolean> {
  const stat = await fs.stat(local);
  if (stat?.kind !== "file" || stat.size < offset + size) return false;
  const file = await fs.open(local, "read");
  try {
    return (await hashOf(file, { offset, size }, signal)).digest("hex") === sha256;
  } finally {
    await file.close();
  }
}

/**
 * Makes the large extra files, which are stored in chunks, equal to the file set. Returns the
 * number of bytes written.
 */
async function placeChunked(
  { fs, layout }: ReplicaDeps,
  disk: DiskFileSet,
  fileSet: FileSet,
  signal: AbortSignal,
): Promise<number> {
  const files: LocalChunks[] = [];
  for (const [path, file] of fileSet.files) {
    if (file.kind !== "chunked") continue;
    const local = layout.toLocal(path);
    const stat = await fs.stat(local);
    if (stat !== undefined && stat.kind !== "file") await disk.displace(local);
    files.push({ ...file, local, chunks: allChunks(file) });
  }
  return await placeChunks(disk, files, signal);
}

/**
 * Creates the file set's directories, and writes the small files that are missing or differ.
 * Whatever has such a path but the wrong type is discarded, or moves to quarantine if it is not
 * MetaMaster's.
 */
async function placeSmall(
  replica: ReplicaDeps,
  disk: DiskFileSet,
  fileSet: FileSet,
): Promise<void> {
  const { fs, layout } = replica;
  // CURRENT comes last, after the MANIFEST that it names.
  const order = [...fileSet.files].toSorted(
    ([left], [right]) => Number(left.endsWith("/CURRENT")) - Number(right.endsWith("/CURRENT")),
  );
  for (const [path, file] of order) {
    if (file.kind !== "small" && file.kind !== "directory") continue;
    const local = layout.toLocal(path);
    const stat = await fs.stat(local);
    if (stat !== undefined && stat.kind !== (file.kind === "small" ? "file" : "directory")) {
      await disk.displace(local);
    }
    if (file.kind === "directory") {
      await disk.directories.ensure(local);
    } else if (stat?.kind !== "file" || !(await holdsSmallFile(replica, local, file))) {
      await disk.staging.replace(disk.directories, local, file.bytes, file);
    }
  }
}

/** Reads the current identity of each of the file set's files from the disk. Skips missing files. */
async function identitiesOf(
  { fs, layout }: ReplicaDeps,
  fileSet: FileSet,
): Promise<Map<ReplicatedPath, FileIdentity>> {
  const identities = new Map<ReplicatedPath, FileIdentity>();
  for (const path of fileSet.files.keys()) {
    const stat = await fs.stat(layout.toLocal(path));
    if (stat !== undefined) identities.set(path, fileIdentity(stat));
  }
  return identities;
}

/**
 * Syncs all files and directories of the file set, except `tables`, which are already synced. A
 * file that needed no change may have been written without a sync, by the master or an interrupted
 * restore.
 */
async function syncExisting(
  { fs, layout }: ReplicaDeps,
  disk: DiskFileSet,
  fileSet: FileSet,
  tables: ReadonlyMap<ReplicatedPath, FileIdentity>,
): Promise<void> {
  for (const [path, file] of fileSet.files) {
    const local = layout.toLocal(path);
    await disk.directories.ensure(file.kind === "directory" ? local : dirname(local));
    disk.directories.markChanged(dirname(local));
    if (file.kind !== "directory" && !tables.has(path)) await syncFile(fs, local);
  }
  await disk.directories.sync();
}
