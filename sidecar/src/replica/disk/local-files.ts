import { databaseOf } from "../../log/format/database-name.ts";
import { basename, dirname } from "node:path";
import type { FileSystem } from "../../base/file-system.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import type { ImagePath } from "../../log/format/entry.ts";
import { EMPTY_IMAGE, type ImageFile, type ImageState } from "../../log/format/image-state.ts";
import { DataDirectory, isLeftover, type DataListing } from "./files/data-directory.ts";
import { databaseFileKind, rootsOf } from "./files/image-layout.ts";
import { EXTRA_FILES } from "./files/extra-files.ts";
import { below, directoriesOf, type DatabaseLocation } from "./files/layout.ts";
import { Listings } from "./files/listing.ts";
import type { ReplicaDeps } from "./replica-deps.ts";
import { removeOwn } from "./files/own-folders.ts";
import type { OwnFiles } from "./own-files.ts";
import { isDenied, isUnreadableDirectory } from "./files/unreadable-files.ts";
import { mayChangeDirectory } from "./files/check-directories.ts";

/** A file or directory that may be part of an image. */
export interface LocalFile {
  readonly path: ImagePath;
  readonly local: string;
  readonly size: number;
  readonly kind: "file" | "directory";
}

const CANT_REMOVE =
  "has files that the log lacks, and this member has no permission to remove them. Remove them yourself, or it will replicate them as primary";

type Deps = Pick<ReplicaDeps, "fs" | "clock" | "layout">;
type Files = Pick<ImageState, "files">;

/** `databases`: those of the image that are not excluded, and those that only the disk has. */
export async function listDataDirectory(
  { fs, clock, layout }: Deps,
  { files }: Files,
): Promise<DataListing & { readonly databases: readonly DatabaseLocation[] }> {
  const known = layout.databasesOf(files).filter(({ path }) => !layout.isExcluded(path));
  const directory = new DataDirectory(fs, new Listings(fs, clock), layout.layout, files);
  const listing = await directory.list(known);
  return { ...listing, databases: [...known, ...listing.found] };
}

/**
 * Lists the replicated files on this disk. Those that the image has get its names for them. With
 * `own`, it also lists the crash dumps that this member has copied from the log.
 */
export async function listLocalFiles(
  replica: Deps,
  image: Files,
  own?: OwnFiles,
): Promise<LocalFile[]> {
  const { fs, layout } = replica;
  const { databases, extraFiles, crashDumps } = await listDataDirectory(replica, image);
  const found: LocalFile[] = [];
  const roots = databases.flatMap((each) => rootsOf(layout.layout.dataDirectory, each));
  for (const { root, directory, walOnly } of roots) {
    for (const name of await databaseNames(replica, directory)) {
      if (databaseFileKind(name) === undefined || (walOnly && parseFileName(name)?.type !== "wal"))
        continue;
      const stat = await fs.stat(`${directory}/${name}`);
      if (stat?.kind === "file")
        found.push({
          path: `${root}/${name}`,
          local: `${directory}/${name}`,
          size: stat.size,
          kind: "file",
        });
    }
  }
  for (const { path, local, stat } of extraFiles) {
    const kind = stat.kind === "file" ? "file" : "directory";
    if (path !== "") found.push({ path: `${EXTRA_FILES}/${path}`, local, size: stat.size, kind });
  }
  for (const path of crashDumps) {
    const local = below(layout.layout.dataDirectory, path);
    const stat = await fs.stat(local);
    if (stat === undefined || own === undefined || (await own.isForeign(local, stat))) continue;
    found.push({ path: `${EXTRA_FILES}/${path}`, local, size: stat.size, kind: "file" });
  }
  // The master may have opened a checkpoint, whose files the image has as extra files.
  const names = new Map([...image.files.keys()].map((path) => [layout.toLocal(path), path]));
  return found.map((file) => ({ ...file, path: names.get(file.local) ?? file.path }));
}

/** The files that would be replicated, without directories. Throws like `DataDirectory.list`. */
export async function findData(replica: Deps): Promise<LocalFile[]> {
  return (await listLocalFiles(replica, EMPTY_IMAGE)).filter(({ kind }) => kind === "file");
}

/**
 * Has the disk a file of one of the image's databases, or else only files of the image? RocksDB's
 * files in the place of such a database count too, because the log may have replaced all that a
 * power failure has left of a new standby.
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

/** Warns of the image's files that this member excludes. Throws like `ImageLayout.checkExclude`. */
export function checkExcluded(
  { layout, logger }: Pick<ReplicaDeps, "layout" | "logger">,
  { files }: Files,
): void {
  if (layout.layout.exclude.length === 0) return;
  layout.checkExclude(files);
  const topmost = layout.excludedOf(files);
  if (topmost.length === 0) return;
  const names = topmost.slice(0, 20);
  logger.warn(
    { count: topmost.length },
    `This member excludes ${names.join(", ")}, which the log has. As primary it removes them from the log and from all members. If the master needs them, correct \`exclude\` first`,
  );
}

/** Names in a database's directory. Files in `archive/` have that prefix. */
async function databaseNames(
  { fs }: Pick<ReplicaDeps, "fs">,
  directory: string,
): Promise<string[]> {
  if ((await fs.stat(directory))?.kind !== "directory") return [];
  const names: string[] = [];
  for (const { name, kind } of await fs.list(directory)) {
    if (kind === "file") names.push(name);
    else if (kind === "directory" && name === "archive") {
      // RocksDB needs no archived WAL, and this may be a person's folder.
      if (await isUnreadableDirectory(fs, `${directory}/archive`)) continue;
      for (const archived of await fs.list(`${directory}/archive`))
        names.push(`archive/${archived.name}`);
    }
  }
  return names;
}

/** The local paths of an image's files, without its directories. */
export function localFilesOf(layout: Deps["layout"], { files }: Files): string[] {
  return [...files].flatMap(([path, { kind }]) =>
    kind === "directory" ? [] : [layout.toLocal(path)],
  );
}

/**
 * Removes our files that are not in the image, unless `keep` selects them, and moves all other such
 * files to quarantine. Returns the directories whose content changed.
 */
export async function removeUnknownFiles(
  replica: Deps & Pick<ReplicaDeps, "logger" | "folders">,
  own: OwnFiles,
  image: Files,
  keep: (path: ImagePath) => boolean = () => false,
): Promise<readonly string[]> {
  const { fs, logger } = replica;
  await removeExcluded(replica, own, image);
  const unknown = (await listLocalFiles(replica, image, own)).filter(
    ({ path }) => !image.files.has(path) && !keep(path),
  );
  const foreign = new Set<string>();
  for (const { local } of unknown)
    if (await own.isForeign(local, await fs.stat(local))) foreign.add(local);
  await own.quarantine(await onlyMovable(replica, [...foreign]));
  const ours = unknown.filter(({ local }) => !foreign.has(local));
  const changed = new Set<string>();
  // Directories come after the files in them.
  for (const { local, kind } of ours.toSorted((left, right) =>
    left.local < right.local ? 1 : -1,
  )) {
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

/** Removes a file of ours. If it is in another user's directory, it stays, with a warning. */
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

/** Leaves out the files in directories that this process may not change, such as one of root. */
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

/** Removes a directory that has nothing but what RocksDB leaves of a database. False otherwise. */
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

/** Removes the copies of excluded files once the log no longer has any. */
export async function removeExcluded(
  { fs, layout, folders }: Pick<ReplicaDeps, "fs" | "layout" | "folders">,
  own: OwnFiles,
  { files }: Files,
): Promise<void> {
  if ((await fs.stat(folders.excluded)) === undefined) return;
  if ([...files.keys()].some((path) => layout.isExcluded(layout.toLocal(path)))) return;
  const names = await own.names();
  await removeOwn(fs, folders.excluded, (path) => names.has(path));
}

/** True if the file at `local` has exactly these bytes and permissions. */
export async function holdsSmallFile(
  { fs }: Pick<ReplicaDeps, "fs">,
  local: string,
  file: Extract<ImageFile, { kind: "small" }>,
): Promise<boolean> {
  const stat = await fs.stat(local);
  return (
    stat?.kind === "file" &&
    stat.permissions === (file.permissions & 0o777) &&
    (await holdsBytes({ fs }, { local, size: stat.size }, file))
  );
}

/** Like `holdsSmallFile`, whatever the permissions are: a kubelet changes them for `fsGroup`. */
export async function holdsBytes(
  { fs }: Pick<ReplicaDeps, "fs">,
  { local, size }: Pick<LocalFile, "local" | "size">,
  { bytes }: { readonly bytes: Uint8Array },
): Promise<boolean> {
  return (
    size === bytes.length && Buffer.compare(await fs.readFile(local, bytes.length), bytes) === 0
  );
}
