import { constants, lstatSync } from "node:fs";
import * as native from "node:fs/promises";
import { basename, dirname, join, resolve } from "node:path";
import { hasCode, MetaMasterError } from "../errors.ts";
import type {
  DirectoryEntry,
  DiskSpace,
  FileHandle,
  FileMark,
  FileStat,
  FileSystem,
  OpenMode,
  Owner,
  Watch,
} from "../file-system.ts";
import { inMainThread } from "./main-thread.ts";
import { errnoOf, fileError, fileTooLarge, notAFile } from "./node-file-errors.ts";
import { kindOf, NodeFileHandle, toStat } from "./node-file-handle.ts";
import { NodeWatch } from "./node-watch.ts";
import { limitSync } from "./sync-limit.ts";

/**
 * Flags for opening files. Without them, a symbolic link could lead anywhere, and opening a pipe
 * that has no writer would block forever.
 */
const SAFE = constants.O_NOFOLLOW | constants.O_NONBLOCK;
const ACCESS_FLAGS = {
  read: constants.O_RDONLY,
  readWrite: constants.O_RDWR,
  writeThrough: constants.O_RDWR | constants.O_DSYNC,
};
const MARK_OPTIONS = { throwIfNoEntry: false } as const;
const READ_STEP_BYTES = 64 * 1024;

/** The operating system's file system (POSIX). */
export class NodeFileSystem implements FileSystem {
  #temporaries = 0;

  /**
   * Returns the metadata of a path without following a link, or undefined if it doesn't exist.
   *
   * It runs in the main thread, because the kernel answers from memory within microseconds, and a
   * round trip to the thread pool takes 0.1 to 0.3 ms. A survey needs ten calls to measure the
   * files while the master waits for a barrier.
   */
  async stat(path: string): Promise<FileStat | undefined> {
    try {
      const found = await inMainThread(() =>
        lstatSync(path, { bigint: true, throwIfNoEntry: false }),
      );
      return found === undefined ? undefined : toStat(found);
    } catch (error) {
      if (isAbsent(error)) return undefined;
      throw fileError(error, "stat", path);
    }
  }

  /** Returns the mark of a path without following a link, or undefined if it doesn't exist. */
  markNow(path: string): FileMark | undefined {
    try {
      return lstatSync(path, MARK_OPTIONS);
    } catch (error) {
      if (isAbsent(error)) return undefined;
      throw fileError(error, "stat", path);
    }
  }

  /** Returns the entries of a directory, sorted by name. */
  async list(path: string): Promise<DirectoryEntry[]> {
    const entries = await attempt("list", path, () =>
      native.readdir(path, { withFileTypes: true }),
    );
    return entries
      .map((entry): DirectoryEntry => ({
        name: entry.name,
        kind: kindOf(entry),
      }))
      .toSorted((left, right) => (left.name < right.name ? -1 : 1));
  }

  /** Opens a regular file, and never a symbolic link. */
  async open(path: string, mode: OpenMode, permissions?: number): Promise<FileHandle> {
    const doing = mode === "read" ? "open" : "open for writing";
    if (mode === "createExclusive") {
      return new NodeFileHandle(await create(path, permissions), path);
    }

    for (;;) {
      try {
        const file = await native.open(path, ACCESS_FLAGS[mode] | SAFE);
        await checkRegular(file, path, doing);
        return new NodeFileHandle(file, path);
      } catch (error) {
        const mayCreate = mode === "readWrite" && errnoOf(error) === "ENOENT";
        if (!mayCreate) throw fileError(error, doing, path);
      }
      try {
        return new NodeFileHandle(await create(path, permissions), path);
      } catch (error) {
        // Another process created it in between, or it is a dangling link. The next attempt finds
        // out.
        if (!hasCode(error, "FileExists")) throw error;
      }
    }
  }

  /** Reads a whole file. Throws `FileTooLarge` if it has more than `maxBytes`. */
  async readFile(path: string, maxBytes: number): Promise<Uint8Array> {
    const file = await this.open(path, "read");
    try {
      const { size } = await file.stat();
      if (size > maxBytes) throw fileTooLarge(path, maxBytes);
      return await readAll(file, path, size, maxBytes);
    } finally {
      await file.close();
    }
  }

  /** Creates or replaces a file durably, by syncing a temporary file and renaming it. */
  async writeFileAtomic(path: string, bytes: Uint8Array, permissions?: number): Promise<void> {
    const directory = dirname(path);
    const temporary = join(
      directory,
      `${basename(path)}.${process.pid}-${this.#temporaries++}.tmp`,
    );

    try {
      // A process with the same pid may have crashed here.
      await this.unlink(temporary);
      const file = await create(temporary, permissions);
      const handle = new NodeFileHandle(file, path);
      try {
        await handle.write(bytes, 0);
        await handle.sync();
      } finally {
        await handle.close();
      }
      await this.rename(temporary, path);
    } catch (error) {
      await native.rm(temporary, { force: true }).catch(() => undefined);
      throw error;
    }

    await this.syncDirectory(directory);
  }

  /** Creates a hard link. */
  link(existing: string, created: string): Promise<void> {
    return attempt(`link ${existing} to`, created, () => native.link(existing, created));
  }

  /** Renames `from`, replacing a file at `to`. */
  rename(from: string, to: string): Promise<void> {
    return attempt(`rename ${from} to`, to, () => native.rename(from, to));
  }

  /** Removes a file. Does nothing if it doesn't exist. */
  async unlink(path: string): Promise<void> {
    try {
      await native.unlink(path);
    } catch (error) {
      if (!isAbsent(error)) throw fileError(error, "remove", path);
    }
  }

  /** Creates a directory and its missing parents. Does nothing if it exists. */
  async makeDirectory(path: string, permissions = 0o755): Promise<void> {
    await attempt("create the directory", path, () => makeDirectories(resolve(path), permissions));
  }

  /** Sets the permissions of a file or directory, and its owner if one is given. */
  async setAccess(path: string, permissions: number, owner?: Owner): Promise<void> {
    // Use a handle, because chmod(2) follows links.
    const file = await attempt("open", path, () => native.open(path, constants.O_RDONLY | SAFE));
    try {
      const special = (await file.stat()).mode & 0o7000;
      if (owner !== undefined) {
        await attempt("set the owner of", path, async () => {
          // Allow only the owner during the change, so that neither the old nor the new group gets
          // the other's permissions.
          await file.chmod(special | (permissions & 0o700));
          await file.chown(owner.uid, owner.gid);
        });
      }
      await attempt("set the permissions of", path, () =>
        file.chmod(special | (permissions & 0o777)),
      );
    } finally {
      await file.close();
    }
  }

  /** Removes a directory with its content. Does nothing if it doesn't exist. */
  async removeTree(path: string): Promise<void> {
    await attempt("remove", path, () => native.rm(path, { recursive: true, force: true }));
  }

  /** Makes new, renamed and removed names in the directory survive a power failure. */
  async syncDirectory(path: string): Promise<void> {
    const flags = constants.O_RDONLY | constants.O_DIRECTORY;
    const directory = await attempt("open the directory", path, () => native.open(path, flags));
    try {
      await attempt("sync the directory", path, () => limitSync(() => directory.sync()));
    } finally {
      await directory.close();
    }
  }

  /** Returns the free and the total bytes of the file system that has `path`. */
  async space(path: string): Promise<DiskSpace> {
    const { bavail, blocks, bsize } = await attempt("get the free space of", path, () =>
      native.statfs(path),
    );
    return { freeBytes: bavail * bsize, sizeBytes: blocks * bsize };
  }

  /** Calls `onChange` soon after changes in the directories, until the result is closed. */
  watch(directories: readonly string[], onChange: () => void): Watch {
    return new NodeWatch(directories, onChange);
  }
}

/** Runs `act`, and turns its error into a `MetaMasterError`: "Could not <doing> <path>". */
async function attempt<T>(doing: string, path: string, act: () => Promise<T>): Promise<T> {
  try {
    return await act();
  } catch (error) {
    throw fileError(error, doing, path);
  }
}

/**
 * Creates a directory and its missing parents. It replaces Node's recursive `mkdir`, which loops
 * forever in a directory that allows no new ones, such as /proc.
 */
async function makeDirectories(path: string, permissions: number): Promise<void> {
  const firstError = await tryMakeDirectory(path, permissions);
  if (firstError === undefined) return;

  const parent = dirname(path);
  if (errnoOf(firstError) !== "ENOENT" || parent === path) throw firstError;
  await makeDirectories(parent, permissions);

  const secondError = await tryMakeDirectory(path, permissions);
  if (secondError === undefined) return;
  throw errnoOf(secondError) === "ENOENT" ? directoryRefusedError(path, secondError) : secondError;
}

/** Tries to create one directory. Returns undefined if it exists now, and otherwise the error. */
async function tryMakeDirectory(path: string, permissions: number): Promise<unknown> {
  try {
    await native.mkdir(path, permissions);
    return undefined;
  } catch (error) {
    return (await isDirectory(path)) ? undefined : error;
  }
}

/** Builds the error for a path where the file system allows no directory, as in /proc. */
function directoryRefusedError(path: string, cause: unknown): MetaMasterError {
  return new MetaMasterError(
    "FileDenied",
    `Could not create ${path}: the file system allows no directory there.`,
    {
      cause,
      hint: "Configure a path on a file system that stores files.",
      details: { path },
    },
  );
}

async function isDirectory(path: string): Promise<boolean> {
  try {
    return (await native.stat(path)).isDirectory();
  } catch (error) {
    if (isAbsent(error)) return false;
    throw error;
  }
}

/** Whether an error of Node says that the path doesn't exist. */
function isAbsent(error: unknown): boolean {
  const errno = errnoOf(error);
  return errno === "ENOENT" || errno === "ENOTDIR";
}

/** Creates and opens a new file, with exactly `permissions` if given. Throws if the file exists. */
async function create(path: string, permissions: number | undefined): Promise<native.FileHandle> {
  const flags = constants.O_RDWR | constants.O_CREAT | constants.O_EXCL | SAFE;
  const file = await attempt("create", path, () => native.open(path, flags, permissions ?? 0o644));
  if (permissions === undefined) return file;
  try {
    // The umask may have removed some bits.
    await attempt("set the permissions of", path, () => file.chmod(permissions));
    return file;
  } catch (error) {
    await file.close();
    throw error;
  }
}

/** Closes `file` and throws, unless it is a regular file. */
async function checkRegular(file: native.FileHandle, path: string, doing: string): Promise<void> {
  let regular = false;
  try {
    regular = (await file.stat()).isFile();
  } finally {
    if (!regular) await file.close();
  }
  if (!regular) throw notAFile(path, doing);
}

/**
 * Reads a file to its end, and throws `FileTooLarge` above `maxBytes`. The size `expected` is only
 * a hint, because files in /proc report 0, and a file may grow while it is read.
 */
async function readAll(
  file: FileHandle,
  path: string,
  expected: number,
  maxBytes: number,
): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  let total = 0;
  for (let want = expected + 1; ; want = READ_STEP_BYTES) {
    const part = new Uint8Array(Math.min(want, maxBytes - total + 1));
    const got = await file.read(part, total);
    total += got;
    if (total > maxBytes) throw fileTooLarge(path, maxBytes);
    parts.push(part.subarray(0, got));
    if (got < part.length) return concat(parts, total);
  }
}

/** Joins `parts`, which have `total` bytes. Makes no copy if the first part has them all. */
function concat(parts: readonly Uint8Array[], total: number): Uint8Array {
  const [first] = parts;
  return first !== undefined && first.length === total ? first : Buffer.concat(parts);
}
