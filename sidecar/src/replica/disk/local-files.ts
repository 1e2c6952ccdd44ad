/**
 * Lists the files in the data directory, and removes those that don't belong there according to a
 * file set. A file has two paths. `path` is its name in the file set, and `local` is its absolute
 * path on this disk.
 */
import { databaseOf } from "../../log/format/database-name.ts";
import { basename, dirname } from "node:path";
import type { FileSystem } from "../../base/file-system.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import type { ReplicatedPath } from "../../log/format/entry.ts";
import { EMPTY_FILE_SET, type ReplicatedFile, type FileSet } from "../../log/format/file-set.ts";
import { DataDirectory, isLeftover, type DataListing } from "./files/data-directory.ts";
import { databaseFileKind, rootsOf } from "./files/file-set-layout.ts";
import { EXTRA_FILES } from "./files/extra-files.ts";
import { directoriesOf, type DatabaseLocation } from "./files/layout.ts";
import { Listings } from "./files/listing.ts";
import type { ReplicaDeps } from "./replica-deps.ts";
import { removeOwn } from "./files/own-folders.ts";
import type { OwnFiles } from "./own-files.ts";
import { isDenied, isUnreadableDirectory } from "./files/unreadable-files.ts";
import { mayChangeDirectory } from "./files/check-directories.ts";

/** A file or directory that may be part of a file set. */
export interface LocalFile {
  readonly path: ReplicatedPath;
  readonly local: string;
  readonly size: number;
  readonly kind: "file" | "directory";
}

const CANT_REMOVE =
  "has files that the log lacks, and this member has no permission to remove them. Remove them yourself, or this member will replicate them when it becomes primary";

type Deps = Pick<ReplicaDeps, "fs" | "clock" | "layout">;
type Files = Pick<FileSet, "files">;

/**
 * Scans the data directory for databases and extra files. The result's `databases` are those of the
 * file set that this member doesn't exclude, and those that only the disk has. Throws like
 * `DataDirectory.list`.
 */
export async function listDataDirectory(
  { fs, clock, layout }: Deps,
  { files }: Files,
): Promise<DataListing & { readonly databases: readonly DatabaseLocation[] }> {
  const known = layout.databasesOf(files).filter(({ path }) => !layout.isExcluded(path));
  const directory = new DataDirectory(fs, new Listings(fs, clock), layout.layout, files);
  const listing = await directory.list(known, { mayBeStored: true });
  return { ...listing, databases: [...known, ...listing.found] };
}

/**
 * Lists the replicated files and directories on this disk. A file that the file set has is listed
 * under its path in the file set. With `own`, it also lists the crash dumps that this member has
 * copied from the log.
 */
export async function listLocalFiles(
  replica: Deps,
  fileSet: Files,
  own?: OwnFiles,
): Promise<LocalFile[]> {
  const { layout } = replica;
  const { databases, extraFiles, crashDumps } = await listDataDirectory(replica, fileSet);
  const found = await listDatabaseFiles(replica, databases);

  for (const { path, local, stat } of extraFiles) {
    const kind = stat.kind === "file" ? "file" : "directory";
    if (path !== "") found.push({ path: `${EXTRA_FILES}/${path}`, local, size: stat.size, kind });
  }

  for (const { path, local, stat } of crashDumps) {
    if (own === undefined || (await own.isForeign(local, stat))) continue;
    found.push({ path: `${EXTRA_FILES}/${path}`, local, size: stat.size, kind: "file" });
  }

  // The master may have opened a checkpoint, whose files the file set has as extra files.
  const names = new Map([...fileSet.files.keys()].map((path) => [layout.toLocal(path), path]));
  return found.map((file) => ({ ...file, path: names.get(file.local) ?? file.path }));
}

/** Lists the replicated RocksDB files that these databases have on this disk. */
async function listDatabaseFiles(
  replica: Deps,
  databases: readonly DatabaseLocation[],
): Promise<LocalFile[]> {
  const { fs, layout } = replica;
  const found: LocalFile[] = [];
  const roots = databases.flatMap((each) => rootsOf(layout.layout.dataDirectory, each));
  for (const { root, directory, walOnly } of roots) {
    for (const name of await listDatabaseFileNames(replica, directory)) {
      if (databaseFileKind(name) === undefined) continue;
      if (walOnly && parseFileName(name)?.type !== "wal") continue;

      const local = `${directory}/${name}`;
      const stat = await fs.stat(local);
      if (stat?.kind === "file") {
        found.push({ path: `${root}/${name}`, local, size: stat.size, kind: "file" });
      }
    }
  }
  return found;
}

/**
 * Lists the files on this disk that would be replicated, without directories. Throws like
 * `DataDirectory.list`.
 */
export async function listDataFiles(replica: Deps): Promise<LocalFile[]> {
  return (await listLocalFiles(replica, EMPTY_FILE_SET)).filter(({ kind }) => kind === "file");
}

/**
 * Returns whether the local files in `data` look like a copy of the file set, judging only by their
 * paths. They do if one of them is a database file of the file set, or if all of them are in the
 * file set.
 *
 * For the second test, any RocksDB file in the directory of one of the file set's databases counts
 * too, because the log may have replaced all files that a new standby kept through a power
 * failure.
 */
export function isCopyOf(
  layout: Deps["layout"],
  data: readonly LocalFile[],
  { files }: Files,
): boolean {
  const known = new Map(
    [...files].flatMap(([path, { kind }]) =>
      kind === "directory" ? [] : [[layout.toLocal(path), path]],
    ),
  );
  const paths = data.map(({ local }) => known.get(local));
  const places = new Set(directoriesOf(layout.databasesOf(files)));
  const isReplaced = ({ local }: LocalFile): boolean =>
    places.has(dirname(local)) && databaseFileKind(basename(local)) !== undefined;
  return (
    paths.some((path) => path !== undefined && databaseOf(path) !== "") ||
    data.every((file) => known.has(file.local) || isReplaced(file))
  );
}

/**
 * Logs a warning if this member's `exclude` matches files that the log has. Throws
 * `DatabaseExcluded` if it matches a database that no master could rebuild.
 */
export function checkExcluded(
  { layout, logger }: Pick<ReplicaDeps, "layout" | "logger">,
  { files }: Files,
): void {
  if (layout.layout.exclude.length === 0) return;
  const lost = layout.findLostDatabase(files);
  if (lost !== undefined) throw lost;
  const topmost = layout.excludedOf(files);
  if (topmost.length === 0) return;
  const names = topmost.slice(0, 20);
  logger.warn(
    { count: topmost.length },
    `This member excludes ${names.join(", ")}, which the log has. When it becomes primary, it removes these files from the log and from all members. If the master needs them, correct \`exclude\` first`,
  );
}

/**
 * Lists the file names in a database's directory, and those in its archive as `archive/<name>`.
 * Returns an empty list if the directory is missing.
 */
export async function listDatabaseFileNames(
  { fs }: Pick<ReplicaDeps, "fs">,
  directory: string,
): Promise<string[]> {
  if ((await fs.stat(directory))?.kind !== "directory") return [];
  const names: string[] = [];
  for (const { name, kind } of await fs.list(directory)) {
    if (kind === "file") {
      names.push(name);
    } else if (kind === "directory" && name === "archive") {
      // RocksDB needs no archived WAL, and this may be a person's folder.
      if (await isUnreadableDirectory(fs, `${directory}/archive`)) continue;
      for (const archived of await fs.list(`${directory}/archive`)) {
        names.push(`archive/${archived.name}`);
      }
    }
  }
  return names;
}

/** Returns the local paths of a file set's files, without its directories. */
export function localFilesOf(layout: Deps["layout"], { files }: Files): string[] {
  return [...files].flatMap(([path, { kind }]) =>
    kind === "directory" ? [] : [layout.toLocal(path)],
  );
}

/**
 * Clears the data directory of files that the file set doesn't have, except those that `keep`
 * selects. Deletes MetaMaster's own files, and moves the others to quarantine. Files that this
 * process may not remove stay, with a warning. It also calls `removeExcluded`. Returns the
 * directories from which it has deleted something, without syncing them.
 */
export async function removeUnknownFiles(
  replica: Deps & Pick<ReplicaDeps, "logger" | "folders">,
  own: OwnFiles,
  fileSet: Files,
  keep: (path: ReplicatedPath) => boolean = () => false,
): Promise<readonly string[]> {
  const { fs, logger } = replica;
  await removeExcluded(replica, own, fileSet);

  const unknown = (await listLocalFiles(replica, fileSet, own)).filter(
    ({ path }) => !fileSet.files.has(path) && !keep(path),
  );
  const foreign = await quarantineForeign(replica, own, unknown);

  const ours = unknown.filter(({ local }) => !foreign.has(local));
  const changed = new Set<string>();
  const childrenFirst = ours.toSorted((left, right) => (left.local < right.local ? 1 : -1));
  for (const { local, kind } of childrenFirst) {
    if (kind === "file") await removeIfPermitted(replica, local);
    else if (!(await removeIfUnused(fs, own, local))) continue;
    changed.add(dirname(local));
  }

  if (ours.length > 0) {
    const files = ours.slice(0, 20).map(({ path }) => path);
    logger.info(
      { count: ours.length, files },
      `removed ${ours.length} files that the primary does not have`,
    );
  }
  return [...changed];
}

/**
 * Moves those of `files` to quarantine that are not MetaMaster's, and returns their local paths.
 * Files that this process may not move stay, with a warning.
 */
export async function quarantineForeign(
  replica: Pick<ReplicaDeps, "fs" | "logger">,
  own: OwnFiles,
  files: readonly Pick<LocalFile, "local">[],
): Promise<ReadonlySet<string>> {
  const foreign = new Set<string>();
  for (const { local } of files) {
    if (await own.isForeign(local, await replica.fs.stat(local))) foreign.add(local);
  }
  await own.quarantine(await onlyMovable(replica, [...foreign]));
  return foreign;
}

/**
 * Deletes one of MetaMaster's own files. If the permissions forbid that, as in another user's
 * directory, it only logs a warning.
 */
export async function removeIfPermitted(
  { fs, logger }: Pick<ReplicaDeps, "fs" | "logger">,
  local: string,
): Promise<void> {
  try {
    await fs.unlink(local);
  } catch (error) {
    if (!isDenied(error)) throw error;
    logger.warn({ err: error }, `${dirname(local)} ${CANT_REMOVE}`);
  }
}

/**
 * Returns the paths that are in directories which this process may change, and logs a warning for
 * each other directory, such as one that root owns. Tests each directory with a temporary file.
 */
async function onlyMovable(
  { fs, logger }: Pick<ReplicaDeps, "fs" | "logger">,
  locals: readonly string[],
): Promise<string[]> {
  const byDirectory = Map.groupBy(locals, (local) => dirname(local));
  for (const directory of byDirectory.keys()) {
    if (await mayChangeDirectory(fs, directory)) continue;
    byDirectory.delete(directory);
    logger.warn({ directory }, `${directory} ${CANT_REMOVE}`);
  }
  return [...byDirectory.values()].flat();
}

/**
 * Removes a directory if it is empty, or has only RocksDB's lock, text logs and temporary files.
 * Returns false if it has anything else, or the permissions forbid the removal.
 */
export async function removeIfUnused(
  fs: FileSystem,
  own: OwnFiles,
  directory: string,
): Promise<boolean> {
  for (const { name, kind } of await fs.list(directory)) {
    const path = `${directory}/${name}`;
    if (!isLeftover(name) || (await own.isForeign(path, await fs.stat(path)))) return false;
    if (kind === "directory" && (await fs.list(path)).length > 0) return false;
  }

  try {
    await fs.removeTree(directory);
    return true;
  } catch (error) {
    // It has no data, so it may stay in another user's directory.
    if (isDenied(error)) return false;
    throw error;
  }
}

/** Deletes MetaMaster's copies in `.metamaster/excluded/` that the file set doesn't have. */
export async function removeExcluded(
  { fs, layout, folders }: Pick<ReplicaDeps, "fs" | "layout" | "folders">,
  own: OwnFiles,
  { files }: Files,
): Promise<void> {
  if ((await fs.stat(folders.excluded)) === undefined) return;
  const names = await own.names();
  const needed = new Set([...files.keys()].map((path) => layout.toLocal(path)));
  await removeOwn(fs, folders.excluded, (path) => names.has(path) && !needed.has(path), needed);
}

/** Returns whether the file at `local` has exactly these bytes and permissions. */
export async function holdsSmallFile(
  { fs }: Pick<ReplicaDeps, "fs">,
  local: string,
  file: Extract<ReplicatedFile, { kind: "small" }>,
): Promise<boolean> {
  const stat = await fs.stat(local);
  return (
    stat?.kind === "file" &&
    stat.permissions === (file.permissions & 0o777) &&
    (await holdsBytes({ fs }, { local, size: stat.size }, file))
  );
}

/**
 * Returns whether the local file, whose size the caller passes, has exactly these bytes. Ignores
 * the permissions, because a kubelet changes them for `fsGroup`.
 */
export async function holdsBytes(
  { fs }: Pick<ReplicaDeps, "fs">,
  { local, size }: Pick<LocalFile, "local" | "size">,
  { bytes }: { readonly bytes: Uint8Array },
): Promise<boolean> {
  return (
    size === bytes.length && Buffer.compare(await fs.readFile(local, bytes.length), bytes) === 0
  );
}
