import { MISSING, findFileFault } from "../disk/file-fault.ts";
import type { ReplicatedPath } from "../../log/format/entry.ts";
import type { AppendFile, ChunkedFile, ReplicatedFile } from "../../log/format/file-set.ts";
import { DiskFileSet, fileIdentity } from "../disk/disk-file-set.ts";
import { hasIdentity, type FileIdentity, type LocalState } from "../disk/local-state.ts";
import { holdsSmallFile, localFilesOf, removeUnknownFiles } from "../disk/local-files.ts";
import type { ReplicaDeps, RunIdentity } from "../disk/replica-deps.ts";
import type { FileStat } from "../../base/file-system.ts";
import { isSettledAt } from "../disk/files/file-clock.ts";

/**
 * Rolls a follower's disk back to its saved state: truncates WALs, MANIFESTs and chunked files,
 * restores small files and permissions, and removes new files. New files that are not MetaMaster's
 * move to quarantine. Returns the identities of the files. If a table, WAL, MANIFEST or chunked
 * file is missing, damaged or replaced, or if a file and a directory have swapped places, it
 * changes nothing and returns undefined, and the caller must restore the disk.
 */
export async function rollBack(
  { replica, run }: { readonly replica: ReplicaDeps; readonly run: RunIdentity },
  { fileSet, identities, bootId }: LocalState,
  signal: AbortSignal,
): Promise<ReadonlyMap<ReplicatedPath, FileIdentity> | undefined> {
  // The modification time shows whether a file was patched after the state was saved. Don't trust
  // it after a reboot, because a power failure may have lost the new time.
  const saved = bootId === run.bootId ? await replica.fs.stat(replica.folders.state) : undefined;
  for (const [path, file] of fileSet.files) {
    const change = await whyNoRollback(replica, [path, file], identities.get(path), saved, signal);
    if (change === undefined) continue;
    const { slot } = fileSet.position;
    replica.logger.warn({ slot }, `${path} ${change}, repairing the files from the bucket`);
    return undefined;
  }

  const disk = new DiskFileSet(replica, fileSet.files);
  const found = new Map(identities);
  try {
    await disk.staging.clear();
    // `exclude` may have changed, so that files of the saved state now belong in another place.
    const locals = localFilesOf(replica.layout, fileSet);
    await disk.own.record(locals.filter((local) => replica.layout.isExcluded(local)));

    for (const [path, file] of fileSet.files) {
      const local = replica.layout.toLocal(path);
      if (isWrittenInPlace(file)) {
        await disk.appends.truncate(local, file.size);
      } else if (file.kind === "small" && !(await holdsSmallFile(replica, local, file))) {
        await disk.staging.replace(disk.directories, local, file.bytes, file);
      } else if (file.kind === "directory") {
        await disk.directories.ensure(local);
      }
      // A power failure may have undone a change of the permissions or the owner.
      await disk.access.apply(local, file);
    }

    for (const directory of await removeUnknownFiles(replica, disk.own, fileSet)) {
      disk.directories.markChanged(directory);
    }
    await disk.sync();
    await disk.own.reset();

    for (const [path, file] of fileSet.files) {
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

function isWrittenInPlace(file: ReplicatedFile): file is AppendFile | ChunkedFile {
  return file.kind === "append" || file.kind === "chunked";
}

/**
 * Returns why a file can't be rolled back to its saved state, such as "was replaced", or undefined
 * if it can. Tables are judged by their metadata, and other files may be read. The saved state has
 * the content of small files and directories, so they pass unless one has taken the place of the
 * other.
 */
async function whyNoRollback(
  replica: ReplicaDeps,
  [path, file]: readonly [ReplicatedPath, ReplicatedFile],
  identity: FileIdentity | undefined,
  savedState: FileStat | undefined,
  signal: AbortSignal,
): Promise<string | undefined> {
  const stat = await replica.fs.stat(replica.layout.toLocal(path));
  if (file.kind === "directory") return stat?.kind === "file" ? "has become a file" : undefined;
  if (file.kind === "small") {
    return stat?.kind === "directory" ? "has become a directory" : undefined;
  }
  if (stat?.kind !== "file") return MISSING;
  if (stat.inode !== identity?.inode) return "was replaced";

  const isSame = stat.size === file.size && hasIdentity(stat, identity);
  if (file.kind === "table") return isSame ? undefined : "was changed";
  if (file.kind === "chunked" && isSame && isSettledAt(stat, savedState)) return undefined;
  return await findFileFault(replica, [path, file], signal);
}
