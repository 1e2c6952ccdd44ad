import { existsSync } from "node:fs";
import { dirname } from "node:path";
import { descriptorsOf, fileOf, pathIn, targetOf } from "../proc/descriptors.ts";
import { heldLocks, lockHolders } from "../proc/lock-holders.ts";
import type { Placement } from "../../member/master.ts";

/** Where the master is expected to keep its databases. */
export interface PlacementConfig {
  /** The path of the data directory, with symbolic links resolved. */
  readonly dataDirectory: string;
  readonly lockDirectories: () => readonly string[];
}

/**
 * Finds out from /proc where the master has databases open now. Returns `Inside` if any process
 * holds a `LOCK` in the data directory. Otherwise returns `Outside` if a process for which
 * `isMasters` is true has a database open elsewhere, and `Unknown` if none has.
 */
export function databaseLocation(
  { dataDirectory, lockDirectories }: PlacementConfig,
  isMasters: (pid: number) => boolean,
): Placement {
  const locks = heldLocks().filter(({ pid }) => isMasters(pid));
  const inodes = new Set(locks.map(({ inode }) => inode));
  const outside = [...new Set(locks.map(({ pid }) => pid))]
    .flatMap((pid) => databasesOf(pid, inodes))
    .find((path) => !`${path}/`.startsWith(`${dataDirectory}/`));

  // This compares inodes, because the master may reach the data directory through another mount.
  if (lockHolders(lockDirectories()).length > 0) return { place: "Inside" };
  if (outside === undefined) return { place: "Unknown" };
  return {
    place: "Outside",
    reason: `it has opened the database ${outside}, and none in the data directory ${dataDirectory}, so its writes are not replicated. Correct the master's command or \`dataDirectory\`, and use no symbolic link below it`,
  };
}

/**
 * Returns the directories of the databases whose `LOCK` the process has open, if its inode is in
 * `lockedInodes`. Finds nothing if the process has exited or belongs to another user.
 */
function databasesOf(pid: number, lockedInodes: ReadonlySet<bigint>): string[] {
  return descriptorsOf(pid).flatMap((descriptor) => {
    const path = targetOf(descriptor);
    if (path?.endsWith("/LOCK") !== true) return [];
    const inode = fileOf(descriptor)?.ino;
    // Other programs also name a file LOCK.
    const isDatabase = existsSync(pathIn(pid, `${dirname(path)}/CURRENT`));
    return isDatabase && inode !== undefined && lockedInodes.has(inode) ? [dirname(path)] : [];
  });
}
