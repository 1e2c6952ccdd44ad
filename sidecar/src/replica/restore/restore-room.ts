/**
 * Manages disk space during a restore. It is safest to download the new files before deleting the
 * old ones, because a new table may turn out to be damaged in the bucket. If the disk is too small
 * for both, the old files are deleted first, but only after checking that the new ones exist in the
 * bucket.
 */
import { basename } from "node:path";
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { hasCode } from "../../base/errors.ts";
import { databaseOf } from "../../log/format/database-name.ts";
import { SMALL_FILE_BYTES_MAX, type ReplicatedPath } from "../../log/format/entry.ts";
import type { ChunkedFile, ReplicatedFile, FileSet } from "../../log/format/file-set.ts";
import { objectsOf } from "../../log/format/mutable-file-set.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import type { DiskFileSet } from "../disk/disk-file-set.ts";
import { DOWNLOAD_NAME, STAGED_NAME } from "../disk/files/own-folders.ts";
import { listLocalFiles, localFilesOf, removeUnknownFiles } from "../disk/local-files.ts";
import { OwnFiles } from "../disk/own-files.ts";
import { bytesToFetch, checkFits, tableDigests, tableMissing } from "../disk/table-fetch.ts";
import type { FetchRequest } from "../disk/table-fetch.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import type { KnownFiles, TableRestore } from "./restore-tables.ts";

/** Old WALs and tables stay during a download only if this many times its size is free. */
const SPARE_TIMES = 2;

/**
 * The objects of a file set that a disk lacks, the bytes that it needs, and the bytes that are
 * free.
 */
interface Space {
  readonly missing: readonly FetchRequest[];
  readonly needed: number;
  readonly free: number;
}

/** The disk space that a restore needs, and what it can delete to free some. */
export interface SpacePlan extends Space {
  /** The local paths of our files and downloads that the file set doesn't need. */
  readonly replaced: readonly string[];
  /** The disk space that is gained by deleting `replaced`. */
  readonly replacedBytes: number;
}

interface RestoreContext {
  readonly replica: ReplicaDeps;
  readonly disk: DiskFileSet;
  readonly fileSet: FileSet;
  readonly known: KnownFiles;
  /** The restore of the tables, whose `reuse` must have been called. */
  readonly tables: TableRestore;
}

/**
 * Removes the files that the file set doesn't need, then runs `download` and returns its result. If
 * the disk has plenty of space, old WALs and tables stay for now, because a new table may be
 * damaged in the bucket. Throws `DiskFull` if the download doesn't fit.
 */
export async function freeSpaceAndDownload<T>(
  { replica, disk, fileSet, known, tables }: RestoreContext,
  signal: AbortSignal,
  download: () => Promise<T>,
): Promise<T> {
  const isReused = reusedBy(fileSet, known.fileSet);
  const { needed, free } = await spaceFor(replica, fileSet, tables);
  const keepsRows = needed > 0 && free >= SPARE_TIMES * needed;
  const makeRoom = async (): Promise<void> =>
    await removeReplaced(replica, await planSpace(replica, fileSet, known.fileSet, tables), signal);

  if (needed > 0 && !keepsRows) await makeRoom();
  const own = await disk.own.names();
  const isKept = (path: ReplicatedPath): boolean =>
    keepsRows && hasRows(path, fileSet) && own.has(replica.layout.toLocal(path));
  await removeUnknown(replica, disk, fileSet, (path) => isReused(path) || isKept(path));
  if (!keepsRows) {
    checkFits(replica.layout.layout.dataDirectory, await spaceFor(replica, fileSet, tables));
  }

  try {
    return await download();
  } catch (error) {
    // The reported free space doesn't reflect every quota. Free space for the next attempt.
    if (hasCode(error, "DiskFull")) await makeRoom();
    throw error;
  }
}

/**
 * Removes the files that are not in the file set, unless `keep` selects them, and marks their
 * directories for the next sync. Files that are not MetaMaster's move to quarantine instead.
 */
export async function removeUnknown(
  replica: ReplicaDeps,
  disk: DiskFileSet,
  fileSet: FileSet,
  keep?: (path: ReplicatedPath) => boolean,
): Promise<void> {
  const changed = await removeUnknownFiles(replica, disk.own, fileSet, keep);
  for (const directory of changed) disk.directories.markChanged(directory);
}

/**
 * Returns whether the path is a WAL, table or blob file of a database that the file set still has.
 */
function hasRows(path: ReplicatedPath, { files }: FileSet): boolean {
  const type = parseFileName(basename(path))?.type;
  const isData = type === "wal" || type === "table" || type === "blob";
  return isData && files.has(`${databaseOf(path)}/CURRENT`);
}

/** Returns a predicate for the tables of `saved` whose content `fileSet` also has, under any name. */
function reusedBy(fileSet: FileSet, saved: FileSet): (path: ReplicatedPath) => boolean {
  const wanted = tableDigests(fileSet.files);
  return (path) => {
    const file = saved.files.get(path);
    return file?.kind === "table" && wanted.has(file.sha256);
  };
}

/**
 * Returns the tables that the disk lacks of a file set, the additional bytes that the file set
 * needs, and the free disk space. Without `tables`, a file with the name and the size of a table
 * counts as that table.
 */
async function spaceFor(
  replica: ReplicaDeps,
  fileSet: FileSet,
  tables?: TableRestore,
): Promise<Space> {
  const { fs, layout } = replica;
  const absent = new Map<string, FetchRequest>();
  const present = new Set(tables?.sources.keys());
  let needed = 0;
  for (const [path, file] of fileSet.files) {
    if (file.kind === "small" || file.kind === "directory") continue;
    const stat = await fs.stat(layout.toLocal(path));
    if (file.kind !== "table") {
      const parts = file.kind === "append" ? [file] : objectsOf(file);
      needed += Math.max(0, parts.reduce((sum, { size }) => sum + size, 0) - (stat?.size ?? 0));
    } else if (tables === undefined && stat?.size === file.size) {
      present.add(file.sha256);
    } else {
      absent.set(file.sha256, file);
    }
  }

  const missing = [...absent.values()].filter(({ sha256 }) => !present.has(sha256));
  needed += await bytesToFetch(replica, missing);
  return { missing, needed, free: (await fs.space(layout.layout.dataDirectory)).freeBytes };
}

/**
 * Works out how much disk space a restore of `fileSet` needs, and which files it can delete first.
 * Deletes nothing. `saved` is the file set in the disk's local state, which must not be a
 * primary's.
 */
export async function planSpace(
  replica: ReplicaDeps,
  fileSet: FileSet,
  saved: FileSet,
  tables?: TableRestore,
): Promise<SpacePlan> {
  const { fs } = replica;
  const { replaced, shortened } = await findReplacedFiles(replica, fileSet, saved, tables);
  for (const local of await findUnusedTemporaryFiles(replica, fileSet)) replaced.push(local);
  let replacedBytes = await bytesFreedBy(replica, replaced);

  const space = await spaceFor(replica, fileSet, tables);
  const missing = new Set(space.missing);
  if (tables === undefined) {
    // Only sizes were compared, and a size doesn't prove that the disk has a new table.
    const old = tableDigests(saved.files);
    for (const file of fileSet.files.values()) {
      if (file.kind === "table" && !old.has(file.sha256)) missing.add(file);
    }
  }

  // Delete shortened files only as a last resort, because they must then be downloaded again.
  for (const [local, file] of shortened) {
    const stat = await fs.stat(local);
    if (stat?.links !== 1 || space.needed < space.free + replacedBytes) continue;
    replaced.push(local);
    replacedBytes += stat.size - file.size;
    for (const object of objectsOf(file)) missing.add(object);
  }
  return { ...space, missing: [...missing], replaced, replacedBytes };
}

/**
 * Returns the local paths of MetaMaster's own files that `fileSet` has no use for (`replaced`), and
 * of the chunked files that are shorter in `fileSet` than on the disk (`shortened`).
 */
async function findReplacedFiles(
  replica: ReplicaDeps,
  fileSet: FileSet,
  saved: FileSet,
  tables: TableRestore | undefined,
): Promise<{ replaced: string[]; shortened: Map<string, ChunkedFile> }> {
  const own = await new OwnFiles(replica, localFilesOf(replica.layout, saved)).names();
  const isReused = reusedBy(fileSet, saved);
  const replaced: string[] = [];
  const shortened = new Map<string, ChunkedFile>();
  for (const { path, local, kind, size } of await listLocalFiles(replica, fileSet)) {
    const file = fileSet.files.get(path);
    if (kind !== "file" || !own.has(local)) continue;
    const isReplaced = file
      ? sharesOnlyName(file, size, tables?.placed.has(path))
      : !isReused(path);
    if (isReplaced) {
      replaced.push(local);
    } else if (file?.kind === "chunked" && file.size < size) {
      shortened.set(local, file);
    }
  }
  return { replaced, shortened };
}

/** Returns the paths of the downloads that are not tables of `fileSet`, and of all staged files. */
async function findUnusedTemporaryFiles(
  { fs, folders }: ReplicaDeps,
  fileSet: FileSet,
): Promise<string[]> {
  const wanted = tableDigests(fileSet.files);
  const list: typeof fs.list = async (path) => ((await fs.stat(path)) ? await fs.list(path) : []);
  const unused: string[] = [];
  for (const { name } of await list(folders.incoming)) {
    if (DOWNLOAD_NAME.test(name) && !wanted.has(basename(name, ".part"))) {
      unused.push(`${folders.incoming}/${name}`);
    }
  }
  for (const { name, kind } of await list(folders.staging)) {
    if (kind === "file" && STAGED_NAME.test(name)) unused.push(`${folders.staging}/${name}`);
  }
  return unused;
}

/**
 * Returns how many bytes deleting these paths would free. A file counts only if all its hard links
 * are among them, and a quarantine may hold another one.
 */
async function bytesFreedBy({ fs }: ReplicaDeps, locals: readonly string[]): Promise<number> {
  let bytes = 0;
  const linksByInode = new Map<bigint, number>();
  for (const local of locals) {
    const stat = await fs.stat(local);
    if (stat === undefined) continue;
    const links = (linksByInode.get(stat.inode) ?? 0) + 1;
    linksByInode.set(stat.inode, links);
    if (links === stat.links) bytes += stat.size;
  }
  return bytes;
}

/**
 * Returns whether a local file of this size shares only its name with the file set's file, so that
 * it can be deleted. `isPlaced` says whether a table was verified. If it is undefined, the size
 * decides.
 */
function sharesOnlyName(
  file: ReplicatedFile,
  size: number,
  isPlaced: boolean | undefined,
): boolean {
  // The masters of two members give the same numbers to different tables.
  if (file.kind === "table") return !(isPlaced ?? file.size === size);
  if (file.kind === "small") return size > Math.max(file.bytes.length, SMALL_FILE_BYTES_MAX);
  return file.kind === "directory";
}

/**
 * Deletes the files in `replaced` to free disk space. First checks that the bucket has all objects
 * in `missing`, and otherwise throws `TableMissing` (corrupt) without deleting anything.
 */
export async function removeReplaced(
  { fs, bucket, fetch, logger }: ReplicaDeps,
  { missing, replaced, replacedBytes: bytes }: SpacePlan,
  signal: AbortSignal,
): Promise<void> {
  if (replaced.length === 0) return;
  await eachParallel(missing, fetch.parallelRanges, signal, async (table, inner) => {
    if ((await bucket.head(table.key, { signal: inner })) === undefined) throw tableMissing(table);
  });

  for (const local of replaced) await fs.unlink(local);
  logger.info(
    { bytes },
    `Removed ${replaced.length} files that the log has replaced, to free disk space`,
  );
}
