import type { FileMark, FileStat } from "./file-system.ts";

const PERMISSION_BITS = 0o7777;
const SECOND_NS = 1_000_000_000n;

/** Returns the mark that `FileSystem.markNow` finds for as long as a file has this `stat`. */
export function markOf({ size, inode, permissions, owner, modifiedNs }: FileStat): FileMark {
  // Node.js converts a time in these steps, and other steps would round differently.
  const nanoseconds = ((modifiedNs % SECOND_NS) + SECOND_NS) % SECOND_NS;
  const seconds = (modifiedNs - nanoseconds) / SECOND_NS;
  const mtimeMs = Number(seconds) * 1000 + Number(nanoseconds) / 1_000_000;
  return { size, ino: Number(inode), mode: permissions, uid: owner.uid, gid: owner.gid, mtimeMs };
}

/** Returns whether both marks have the same inode, permissions and owner. */
export function isSameFile(before: FileMark, now: FileMark | undefined): now is FileMark {
  if (now?.ino !== before.ino || now.uid !== before.uid || now.gid !== before.gid) return false;
  return ((now.mode ^ before.mode) & PERMISSION_BITS) === 0;
}

/** Returns whether a file is unchanged, or a directory has neither gained nor lost an entry. */
export function isUntouched(before: FileMark, now: FileMark | undefined): boolean {
  return isSameFile(before, now) && now.mtimeMs === before.mtimeMs && now.size === before.size;
}
