import { closeSync, openSync, statSync } from "node:fs";
import { join } from "node:path";
import { readProcFile } from "../../base/system/proc-file.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";
import { parseDescriptorInfo } from "./descriptors.ts";
import { mounts } from "./mounts.ts";

/** A process of this PID namespace that holds RocksDB's `LOCK`. */
export interface LockHolder {
  readonly path: string;
  readonly pid: number;
  /**
   * Whether `pid` is sure to be the current holder. That is true for an fcntl(2) lock, which
   * RocksDB takes, because it is released when its process exits. An flock(2) lock is inherited,
   * and keeps the PID of a process that may have exited long ago.
   */
  readonly isPidCertain: boolean;
}

interface FileLock extends Omit<LockHolder, "path"> {
  readonly device: string;
  readonly inode: bigint;
}

/**
 * Formats a 64-bit st_dev (makedev(3)) as the kernel prints it in /proc/locks: `major:minor` in
 * hexadecimal.
 */
export function deviceText(device: bigint): string {
  const major = ((device >> 8n) & 0xfffn) | ((device >> 32n) & ~0xfffn);
  const minor = (device & 0xffn) | ((device >> 12n) & ~0xffn);
  return lockDevice(Number(major), Number(minor));
}

/** Formats a device number as in /proc/locks, such as `08:01`. */
function lockDevice(major: number, minor: number): string {
  return `${major.toString(16).padStart(2, "0")}:${minor.toString(16).padStart(2, "0")}`;
}

/**
 * Parses /proc/locks into the locks that are held. It has lines such as `3: POSIX ADVISORY WRITE
 * 1234 08:01:131075 0 EOF`; waiting ones (`->`) hold nothing.
 */
export function parseLocks(text: string): FileLock[] {
  const locks = [];
  for (const line of text.split("\n")) {
    const match =
      /^\d+: (POSIX|OFDLCK|FLOCK) +\S+ +(?:READ|WRITE) +(-?\d+) ([0-9a-f]+:[0-9a-f]+):(\d+) /.exec(
        line,
      );
    const [, kind, pid, device, inode] = match ?? [];
    if (pid !== undefined && device !== undefined && inode !== undefined) {
      locks.push({
        pid: Number(pid),
        isPidCertain: kind === "POSIX",
        device,
        inode: BigInt(inode),
      });
    }
  }
  return locks;
}

/** Lists the file locks that processes hold now, from /proc/locks. */
export function heldLocks(): FileLock[] {
  return parseLocks(readProcFile("/proc/locks"));
}

/**
 * Finds the processes that have a database open: the holders of the `LOCK` files in these
 * directories.
 */
export function lockHolders(directories: readonly string[]): LockHolder[] {
  return holdersOf(directories.map((directory) => join(directory, "LOCK")));
}

/**
 * Finds the processes of this PID namespace that hold a lock on one of the files. A missing file
 * has no holder. Throws if a file can't be checked.
 */
export function holdersOf(paths: readonly string[]): LockHolder[] {
  const locks = heldLocks();
  if (locks.length === 0) return [];
  return paths.flatMap((path) => {
    try {
      const { dev, ino } = statSync(path, { bigint: true });
      // On btrfs and overlayfs, the device from stat(2) differs from the one in /proc/locks, which
      // is the device of the mount.
      const isDevice = (device: string): boolean =>
        device === deviceText(dev) || device === mountDevice(path);
      return locks
        .filter(({ device, inode }) => inode === ino && isDevice(device))
        .map(({ pid, isPidCertain }) => ({ path, pid, isPidCertain }));
    } catch (error) {
      if (errnoOf(error) === "ENOENT") return [];
      throw error;
    }
  });
}

/**
 * Returns the device of the mount that contains the file, formatted as in /proc/locks, or undefined
 * if it is unknown. Opens the file for a moment.
 */
function mountDevice(path: string): string | undefined {
  const descriptor = openSync(path, "r");
  try {
    const { mountId } = parseDescriptorInfo(readProcFile(`/proc/self/fdinfo/${descriptor}`));
    if (mountId === undefined) return undefined;
    const mount = mounts().find(({ id }) => id === mountId);
    return mount && lockDevice(mount.major, mount.minor);
  } finally {
    // close(2) drops this process's locks on the file; it has none.
    closeSync(descriptor);
  }
}
