import { basename } from "node:path";
import { MetaMasterError, hasCode } from "../../base/errors.ts";
import { databaseOf } from "../../log/format/database-name.ts";
import type { ImagePath } from "../../log/format/entry.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import { objectsOf } from "../../log/format/image.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import type { DiskImage } from "../disk/disk-image.ts";
import { removeUnknownFiles } from "../disk/local-files.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import type { KnownFiles } from "./restore-tables.ts";

/** Old rows stay only on a disk that has this many times the size of the download free. */
const SPARE_TIMES = 2;

interface Restoring {
  readonly replica: ReplicaDeps;
  readonly disk: DiskImage;
  readonly image: ImageState;
  readonly known: KnownFiles;
}

/**
 * Makes room for `download`, and runs it. A new table may be damaged in the bucket, so the WALs and
 * tables that it replaces stay for now, unless the download needs their room.
 */
export async function withRoom<T>(
  { replica, disk, image, known }: Restoring,
  download: () => Promise<T>,
): Promise<T> {
  const wanted = new Set<string>();
  for (const file of image.files.values()) if (file.kind === "table") wanted.add(file.sha256);
  const isReused = (path: ImagePath): boolean => {
    const file = known.image.files.get(path);
    return file?.kind === "table" && wanted.has(file.sha256);
  };
  const { needed, free } = await spaceFor(replica, image);
  const keepsRows = needed > 0 && free >= SPARE_TIMES * needed;
  const own = await disk.own.names();
  const isKept = (path: ImagePath): boolean =>
    keepsRows && hasRows(path, image) && own.has(replica.layout.toLocal(path));
  await removeUnknown(replica, disk, image, (path) => isReused(path) || isKept(path));
  if (!keepsRows) await checkSpace(replica, image);
  try {
    return await download();
  } catch (error) {
    // The free space doesn't show every quota. The next attempt gets the room.
    if (hasCode(error, "DiskFull")) await removeUnknown(replica, disk, image, isReused);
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

/** In bytes. */
async function spaceFor(
  { fs, layout }: ReplicaDeps,
  image: ImageState,
): Promise<{ readonly needed: number; readonly free: number }> {
  const missing = new Map<string, number>();
  const present = new Set<string>();
  let needed = 0;
  for (const [path, file] of image.files) {
    if (file.kind !== "table" && file.kind !== "chunked") continue;
    const stat = await fs.stat(layout.toLocal(path));
    if (file.kind === "chunked") {
      const stored = objectsOf(file).reduce((sum, { size }) => sum + size, 0);
      needed += Math.max(0, stored - (stat?.size ?? 0));
    } else if (stat?.size === file.size) present.add(file.sha256);
    else missing.set(file.sha256, file.size);
  }
  for (const [sha256, size] of missing) if (!present.has(sha256)) needed += size;
  return { needed, free: (await fs.space(layout.layout.dataDirectory)).freeBytes };
}

/** Fails before the download if the disk is too small. */
async function checkSpace(replica: ReplicaDeps, image: ImageState): Promise<void> {
  const { needed, free } = await spaceFor(replica, image);
  if (needed <= free) return;
  const { dataDirectory } = replica.layout.layout;
  throw new MetaMasterError(
    "DiskFull",
    `${dataDirectory} has ${free} bytes free, but the restore needs ${needed}.`,
    { details: { path: dataDirectory, needed, free } },
  );
}
