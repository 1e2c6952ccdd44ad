import { MISSING, faultOf } from "../disk/file-fault.ts";
import type { ImagePath } from "../../log/format/entry.ts";
import type { AppendFile, ChunkedFile, ImageFile } from "../../log/format/image-state.ts";
import { DiskImage, fileIdentity } from "../disk/disk-image.ts";
import { hasIdentity, type FileIdentity, type LocalState } from "../disk/local-state.ts";
import { holdsSmallFile, localFilesOf, removeUnknownFiles } from "../disk/local-files.ts";
import type { ReplicaDeps, RunIdentity } from "../disk/replica-deps.ts";
import type { FileStat } from "../../base/file-system.ts";
import { isSettledAt } from "../disk/files/file-clock.ts";

/**
 * Returns a follower's disk to its saved state: truncates WALs and MANIFESTs, restores small files,
 * and removes new files. Returns the identities of the files, or undefined if one is damaged or was
 * replaced. Then the disk must be restored.
 */
export async function rollBack(
  { replica, run }: { readonly replica: ReplicaDeps; readonly run: RunIdentity },
  { image, identities, bootId }: LocalState,
  signal: AbortSignal,
): Promise<ReadonlyMap<ImagePath, FileIdentity> | undefined> {
  // A patch after the state shows in the file's time, unless a power failure has lost that time.
  const saved = bootId === run.bootId ? await replica.fs.stat(replica.folders.state) : undefined;
  for (const [path, file] of image.files) {
    const change = await changeOf(replica, [path, file], identities.get(path), saved, signal);
    if (change === undefined) continue;
    const { slot } = image.position;
    replica.logger.warn({ slot }, `${path} ${change}, repairing the files from the bucket`);
    return undefined;
  }
  const disk = new DiskImage(replica, image.files);
  const found = new Map(identities);
  try {
    await disk.staging.clear();
    // `exclude` may have changed, which gives files of the state another place.
    const locals = localFilesOf(replica.layout, image);
    await disk.own.record(locals.filter((local) => replica.layout.isExcluded(local)));
    for (const [path, file] of image.files) {
      const local = replica.layout.toLocal(path);
      if (isWrittenInPlace(file)) await disk.appends.truncate(local, file.size);
      else if (file.kind === "small" && !(await holdsSmallFile(replica, local, file))) {
        await disk.staging.replace(disk.directories, local, file.bytes, file);
      } else if (file.kind === "directory") await disk.directories.ensure(local);
      // A power failure may have undone the change.
      await disk.access.apply(local, file);
    }
    for (const directory of await removeUnknownFiles(replica, disk.own, image))
      disk.directories.changed(directory);
    await disk.sync();
    await disk.own.reset();
    for (const [path, file] of image.files) {
      // Truncating a file with a second hard link gave it a new inode.
      const stat = isWrittenInPlace(file)
        ? await replica.fs.stat(replica.layout.toLocal(path))
        : undefined;
      if (stat !== undefined) found.set(path, fileIdentity(stat));
    }
    return found;
  } finally {
    await disk.close();
  }
}

function isWrittenInPlace(file: ImageFile): file is AppendFile | ChunkedFile {
  return file.kind === "append" || file.kind === "chunked";
}

async function changeOf(
  replica: ReplicaDeps,
  [path, file]: readonly [ImagePath, ImageFile],
  identity: FileIdentity | undefined,
  savedState: FileStat | undefined,
  signal: AbortSignal,
): Promise<string | undefined> {
  if (file.kind === "directory" || file.kind === "small") return undefined;
  const stat = await replica.fs.stat(replica.layout.toLocal(path));
  if (stat?.kind !== "file") return MISSING;
  if (stat.inode !== identity?.inode) return "was replaced";
  const isSame = stat.size === file.size && hasIdentity(stat, identity);
  if (file.kind === "table") return isSame ? undefined : "was changed";
  if (file.kind === "chunked" && isSame && isSettledAt(stat, savedState)) return undefined;
  return await faultOf(replica, [path, file], signal);
}
