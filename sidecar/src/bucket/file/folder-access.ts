/**
 * Decides who may read the files of a `file://` bucket, which have the rows in plain text.
 *
 * They follow the bucket's folder, because its permissions say with whom the user shares it. The
 * exception is a folder that all users may read but not write. That is the default of `mkdir` and
 * not a decision to share, so only the owner, and a group that may write there, can read the
 * files.
 */
import type { Stats } from "node:fs";
import type { FileHandle } from "node:fs/promises";
import { errnoOf } from "../../base/system/node-file-errors.ts";

/** The owner, the group and the mode of a bucket's folder. */
export type FolderAccess = Pick<Stats, "uid" | "gid" | "mode">;

const OWNER = 0o700;
const GROUP = 0o070;
const GROUP_WRITES = 0o020;
const OTHERS = 0o007;
const OTHERS_READ = 0o004;
const OTHERS_WRITE = 0o002;
const SETGID_AND_STICKY = 0o3000;
/** An object is never changed in place, so even those who share the folder only read its file. */
const FILE_MODE_MAX = 0o644;
const UNCHANGED = -1;

/**
 * The errors with which a change of the owner or the mode is refused: the file is someone else's,
 * or the file system has its own rules, as a network share may.
 */
const REFUSALS: ReadonlySet<unknown> = new Set(["EPERM", "EACCES", "EINVAL", "ENOTSUP", "ENOSYS"]);

/** Returns the mode for the subfolders of a bucket whose folder has the mode `mode`. */
export function subfolderMode({ mode }: FolderAccess): number {
  const sharesWithAll = (mode & OTHERS_WRITE) !== 0;
  const sharesWithGroup = (mode & GROUP_WRITES) !== 0 || (mode & OTHERS_READ) === 0;
  const shared = (sharesWithGroup || sharesWithAll ? GROUP : 0) | (sharesWithAll ? OTHERS : 0);
  return OWNER | (mode & (SETGID_AND_STICKY | shared));
}

/**
 * Gives an open file or subfolder of a bucket the group and the permissions that follow from the
 * bucket's folder, whatever the umask is. Root also gives it the folder's owner, who could not use
 * it otherwise. A change that is refused is left out.
 */
export async function followFolder(handle: FileHandle, folder: FolderAccess): Promise<void> {
  const found = await handle.stat();
  let mode = subfolderMode(folder) & (found.isDirectory() ? 0o7777 : FILE_MODE_MAX);

  if (process.geteuid?.() === 0 && found.uid !== folder.uid) {
    await isPermitted(handle.chown(folder.uid, UNCHANGED));
  }
  if ((mode & GROUP) !== 0 && found.gid !== folder.gid) {
    const hasGroup = await isPermitted(handle.chown(UNCHANGED, folder.gid));
    // The folder isn't shared with this process's own group, unless it is shared with everyone.
    if (!hasGroup && (mode & OTHERS) === 0) mode &= ~GROUP;
  }
  if ((found.mode & 0o7777) !== mode) await isPermitted(handle.chmod(mode));
}

/** Waits for a change of an owner or a mode, and returns false if it is refused. */
async function isPermitted(change: Promise<void>): Promise<boolean> {
  try {
    await change;
    return true;
  } catch (error) {
    if (!REFUSALS.has(errnoOf(error))) throw error;
    return false;
  }
}
