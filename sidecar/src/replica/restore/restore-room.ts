import { basename } from "node:path";
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { hasCode } from "../../base/errors.ts";
import { databaseOf } from "../../log/format/database-name.ts";
import { SMALL_FILE_BYTES_MAX, type ImagePath } from "../../log/format/entry.ts";
import type { ChunkedFile, ImageFile, ImageState } from "../../log/format/image-state.ts";
import { objectsOf } from "../../log/format/image.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import type { DiskImage } from "../disk/disk-image.ts";
import { DOWNLOAD_NAME, STAGED_NAME } from "../disk/files/own-folders.ts";
import { listLocalFiles, localFilesOf, removeUnknownFiles } from "../disk/local-files.ts";
import { OwnFiles } from "../disk/own-files.ts";
import { bytesToFetch, checkFits, tableDigests, tableMissing } from "../disk/table-fetch.ts";
import type { FetchRequest } from "../disk/table-fetch.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import type { KnownFiles, TableRestore } from "./restore-tables.ts";

/** Old rows stay only on a disk that has this many times the size of the download free. */
const SPARE_TIMES = 2;

/** What a disk lacks of an image. All numbers are bytes. */
interface Space {
  readonly missing: readonly FetchRequest[];
  readonly needed: number;
  readonly free: number;
}

export interface Room extends Space {
  /** The local paths of our files and downloads that the image doesn't need. */
  readonly replaced: readonly string[];
  readonly replacedBytes: number;
}

interface Restoring {
  readonly replica: ReplicaDeps;
  readonly disk: DiskImage;
  readonly image: ImageState;
  readonly known: KnownFiles;
  /** After `reuse`. */
  readonly tables: TableRestore;
}

/**
 * Makes room for `download`, and runs it. A new table may be damaged in the bucket, so the WALs and
 * tables that it replaces stay for now, unless the download needs their room.
 */
export async function withRoom<T>(
  { replica, disk, image, known, tables }: Restoring,
  signal: AbortSignal,
  download: () => Promise<T>,
): Promise<T> {
  const isReused = reusedBy(image, known.image);
  const { needed, free } = await spaceFor(replica, image, tables);
  const keepsRows = needed > 0 && free >= SPARE_TIMES * needed;
  const makeRoom = async (): Promise<void> =>
    await removeReplaced(replica, await findRoom(replica, image, known.image, tables), signal);
  if (needed > 0 && !keepsRows) await makeRoom();
  const own = await disk.own.names();
  const isKept = (path: ImagePath): boolean =>
    keepsRows && hasRows(path, image) && own.has(replica.layout.toLocal(path));
  await removeUnknown(replica, disk, image, (path) => isReused(path) || isKept(path));
  if (!keepsRows)
    checkFits(replica.layout.layout.dataDirectory, await spaceFor(replica, image, tables));
  try {
    return await download();
  } catch (error) {
    // The free space doesn't show every quota. The next attempt gets the room.
    if (hasCode(error, "DiskFull")) await makeRoom();
    throw error;
  }
}

/** Removes the files that are not in the image, unless `keep` selects them. */
export async function removeUnknown(
  replica: ReplicaDeps,
  disk: DiskImage,
  image: ImageState,
  keep?: (path: ImagePath) => boolean,
): Promise<void> {
  const changed = await removeUnknownFiles(replica, disk.own, image, keep);
  for (const directory of changed) disk.directories.changed(directory);
}

function hasRows(path: ImagePath, { files }: ImageState): boolean {
  const type = parseFileName(basename(path))?.type;
  const isData = type === "wal" || type === "table" || type === "blob";
  return isData && files.has(`${databaseOf(path)}/CURRENT`);
}

/** Selects the tables of `saved` whose content `image` has, under any name. */
function reusedBy(image: ImageState, saved: ImageState): (path: ImagePath) => boolean {
  const wanted = tableDigests(image.files);
  return (path) => {
    const file = saved.files.get(path);
    return file?.kind === "table" && wanted.has(file.sha256);
  };
}

/** Without `tables`, a file with the name and the size of a table counts as that table. */
async function spaceFor(
  replica: ReplicaDeps,
  image: ImageState,
  tables?: TableRestore,
): Promise<Space> {
  const { fs, layout } = replica;
  const absent = new Map<string, FetchRequest>();
  const present = new Set(tables?.sources.keys());
  let needed = 0;
  for (const [path, file] of image.files) {
    if (file.kind === "small" || file.kind === "directory") continue;
    const stat = await fs.stat(layout.toLocal(path));
    if (file.kind !== "table") {
      const parts = file.kind === "append" ? [file] : objectsOf(file);
      needed += Math.max(0, parts.reduce((sum, { size }) => sum + size, 0) - (stat?.size ?? 0));
    } else if (tables === undefined && stat?.size === file.size) present.add(file.sha256);
    else absent.set(file.sha256, file);
  }
  const missing = [...absent.values()].filter(({ sha256 }) => !present.has(sha256));
  needed += await bytesToFetch(replica, missing);
  return { missing, needed, free: (await fs.space(layout.layout.dataDirectory)).freeBytes };
}

/** Compares the disk with `image`. `saved`: the image of its state, which is not a primary's. */
export async function findRoom(
  replica: ReplicaDeps,
  image: ImageState,
  saved: ImageState,
  tables?: TableRestore,
): Promise<Room> {
  const { fs, layout, folders } = replica;
  const own = await new OwnFiles(replica, localFilesOf(layout, saved)).names();
  const [isReused, wanted] = [reusedBy(image, saved), tableDigests(image.files)];
  const replaced: string[] = [];
  const shortened = new Map<string, ChunkedFile>();
  for (const { path, local, kind, size } of await listLocalFiles(replica, image)) {
    const file = image.files.get(path);
    if (kind !== "file" || !own.has(local)) continue;
    if (file ? isOther(file, size, tables?.placed.has(path)) : !isReused(path))
      replaced.push(local);
    else if (file?.kind === "chunked" && file.size < size) shortened.set(local, file);
  }
  const list: typeof fs.list = async (path) => ((await fs.stat(path)) ? await fs.list(path) : []);
  for (const { name } of await list(folders.incoming))
    if (DOWNLOAD_NAME.test(name) && !wanted.has(basename(name, ".part")))
      replaced.push(`${folders.incoming}/${name}`);
  for (const { name, kind } of await list(folders.staging))
    if (kind === "file" && STAGED_NAME.test(name)) replaced.push(`${folders.staging}/${name}`);
  let replacedBytes = 0;
  // Only the last name of a file frees its space, and a quarantine may have one.
  const names = new Map<bigint, number>();
  for (const local of replaced) {
    const stat = await fs.stat(local);
    if (stat === undefined) continue;
    names.set(stat.inode, (names.get(stat.inode) ?? 0) + 1);
    if (names.get(stat.inode) === stat.links) replacedBytes += stat.size;
  }
  const space = await spaceFor(replica, image, tables);
  // A size doesn't prove that the disk has a new table.
  const [missing, old] = [new Set(space.missing), tableDigests(saved.files)];
  for (const file of tables ? [] : image.files.values())
    if (file.kind === "table" && !old.has(file.sha256)) missing.add(file);
  // These go only if the rest is not enough, because what is left of them is downloaded again.
  for (const [local, file] of shortened) {
    const stat = await fs.stat(local);
    if (stat?.links !== 1 || space.needed < space.free + replacedBytes) continue;
    replaced.push(local);
    replacedBytes += stat.size - file.size;
    for (const object of objectsOf(file)) missing.add(object);
  }
  return { ...space, missing: [...missing], replaced, replacedBytes };
}

/** Whether the local file of this size has only its name in common with the image's. */
function isOther(file: ImageFile, size: number, isPlaced: boolean | undefined): boolean {
  // The masters of two members give the same numbers to different tables.
  if (file.kind === "table") return !(isPlaced ?? file.size === size);
  if (file.kind === "small") return size > Math.max(file.bytes.length, SMALL_FILE_BYTES_MAX);
  return file.kind === "directory";
}

/** Throws `TableMissing` (corrupt) and removes nothing, unless the bucket has all new tables. */
export async function removeReplaced(
  { fs, bucket, fetch, logger }: ReplicaDeps,
  { missing, replaced, replacedBytes: bytes }: Room,
  signal: AbortSignal,
): Promise<void> {
  if (replaced.length === 0) return;
  await eachParallel(missing, fetch.parallelRanges, signal, async (table, inner) => {
    if ((await bucket.head(table.key, { signal: inner })) === undefined) throw tableMissing(table);
  });
  for (const local of replaced) await fs.unlink(local);
  logger.info(
    { bytes },
    `Removed ${replaced.length} files that the log has replaced, to make room`,
  );
}
