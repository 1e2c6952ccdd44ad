import type { BigIntStats } from "node:fs";
import {
  lchown,
  link,
  lutimes,
  mkdir,
  open,
  readlink,
  symlink,
  type FileHandle,
} from "node:fs/promises";
import { join } from "node:path";
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";
import { BLOCK_BYTES, hasHoles, type TreeSize } from "./survey-source.ts";
import { fileCall, inodeKey, walkTree, type TreeEntry } from "./walk-tree.ts";

// Node's `cp` and `copyFile` don't fit here: they keep neither hard links, holes nor owners, they
// don't sync, and within a large file they report no progress and can't be interrupted.

const PARALLEL_FILES = 16;
const CHUNK_BYTES = 1 << 20;
const ZERO_BLOCK = Buffer.alloc(BLOCK_BYTES);
/** The argument of chown(2) that leaves the user or the group as it is. */
const UNCHANGED = -1;

/** The first copy of a file with several hard links. */
interface LinkedFile {
  readonly path: string;
  readonly copied: Promise<void>;
}

/** Copies everything that `walkTree` finds below `from` into the empty directory `to`. */
export class TreeCopy {
  /** The bytes that were copied so far. It counts like `TreeSize.bytes`. */
  doneBytes = 0;
  /** The files and symbolic links that were copied so far. */
  doneFiles = 0;
  readonly #from: string;
  readonly #to: string;
  readonly #linked = new Map<string, LinkedFile>();

  constructor(from: string, to: string) {
    this.#from = from;
    this.#to = to;
  }

  /**
   * Creates the directories, and copies and syncs the files, several at a time. The directories
   * stay private and unsynced until `finishDirectories`.
   */
  async copyFiles(signal: AbortSignal): Promise<void> {
    const files = this.#filesInNewDirectories(signal);
    const buffers = Array.from({ length: PARALLEL_FILES }, () => Buffer.alloc(CHUNK_BYTES));
    // Each worker has its own buffer, and takes its next file from the shared walk.
    await eachParallel(buffers, PARALLEL_FILES, signal, async (buffer, inner) => {
      for await (const entry of files) {
        await this.#copyEntry(entry, buffer, inner);
        this.doneFiles++;
      }
    });
  }

  /**
   * Gives each directory below `to` the attributes of its original, and syncs it. That takes a
   * second walk of the source. Adds what this walk sees to `size`, so that the caller can show the
   * progress, and tell whether the source has changed.
   */
  async finishDirectories(size: TreeSize, signal: AbortSignal): Promise<void> {
    for await (const entry of walkTree(this.#from, signal)) {
      size.add(entry);
      const { kind, path, stat } = entry;
      if (kind !== "Leave" || path === "") continue;

      // A directory at the top must be writable, or it couldn't be renamed into place.
      const addedMode = path.includes("/") ? 0 : 0o700;
      await useFile(join(this.#to, path), "r", async (directory) => {
        await setAttributes(directory, stat, addedMode);
        await directory.sync();
      });
    }
  }

  /** Walks the source, creates each directory, and yields the files and symbolic links. */
  async *#filesInNewDirectories(signal: AbortSignal): AsyncGenerator<TreeEntry> {
    for await (const entry of walkTree(this.#from, signal)) {
      if (entry.kind === "File" || entry.kind === "Link") yield entry;
      if (entry.kind !== "Enter" || entry.path === "") continue;
      const target = join(this.#to, entry.path);
      await fileCall("create", target, mkdir(target, 0o700));
    }
  }

  /** Copies a symbolic link or a file. A file that was copied before gets another hard link. */
  async #copyEntry(entry: TreeEntry, buffer: Buffer, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted();
    const { kind, path, stat } = entry;
    const target = join(this.#to, path);
    if (kind === "Link") {
      return await fileCall("create", target, copyLink(join(this.#from, path), target, stat));
    }

    const first = this.#linked.get(inodeKey(stat));
    if (first !== undefined) {
      await first.copied;
      return await fileCall("create", target, link(first.path, target));
    }

    const copied = this.#copyFile(entry, buffer, signal);
    if (stat.nlink > 1n) this.#linked.set(inodeKey(stat), { path: target, copied });
    await copied;
  }

  /** Copies a file's content and attributes, and syncs the copy. */
  async #copyFile({ path, stat }: TreeEntry, buffer: Buffer, signal: AbortSignal): Promise<void> {
    const sourcePath = join(this.#from, path);
    const write = hasHoles(path, stat) ? writeWithHoles : writeAll;

    const source = await fileCall("read", sourcePath, open(sourcePath, "r"));
    try {
      await useFile(join(this.#to, path), "wx", async (target) => {
        let position = 0;
        while (position < stat.size) {
          signal.throwIfAborted();
          const read = source.read(buffer, 0, buffer.length, position);
          const { bytesRead } = await fileCall("read", sourcePath, read);
          if (bytesRead === 0) break;
          await write(target, buffer.subarray(0, bytesRead), position);
          position += bytesRead;
          this.doneBytes += bytesRead;
        }
        // The file may end with a hole.
        if (write === writeWithHoles) await target.truncate(position);
        await setAttributes(target, stat, 0);
        await target.sync();
      });
    } finally {
      await source.close();
    }
  }
}

/**
 * Lets everyone use the root of the new volume who could use the root of the source, as far as this
 * process may change it. It takes no permission away and gives nothing to root, because the kubelet
 * has prepared this directory for the pod.
 */
export async function shareRoot(path: string, source: BigIntStats): Promise<void> {
  await useFile(path, "r", async (root) => {
    const { mode } = await root.stat();
    await ifPermitted(root.chown(Number(source.uid) || UNCHANGED, Number(source.gid) || UNCHANGED));
    await ifPermitted(root.chmod((mode & 0o7777) | (Number(source.mode) & 0o777)));
    await root.sync();
  });
}

/** Opens a file or directory of the copy, calls `use`, and closes it. Errors name the path. */
async function useFile(
  path: string,
  flags: "r" | "wx",
  use: (file: FileHandle) => Promise<void>,
): Promise<void> {
  const work = async (): Promise<void> => {
    const file = await open(path, flags, 0o600);
    try {
      await use(file);
    } finally {
      await file.close();
    }
  };
  await fileCall("write", path, work());
}

/** Writes all of `bytes`. A disk that is almost full may accept only a part in one call. */
async function writeAll(file: FileHandle, bytes: Buffer, position: number): Promise<void> {
  let done = 0;
  while (done < bytes.length) {
    const { bytesWritten } = await file.write(bytes, done, bytes.length - done, position + done);
    done += bytesWritten;
  }
}

/** Like `writeAll`, but skips the blocks that have only zeros, so that they become holes. */
async function writeWithHoles(file: FileHandle, bytes: Buffer, position: number): Promise<void> {
  let start = 0;
  for (let end = 0; end < bytes.length; end += BLOCK_BYTES) {
    if (!bytes.subarray(end, end + BLOCK_BYTES).equals(ZERO_BLOCK)) continue;
    if (start < end) await writeAll(file, bytes.subarray(start, end), position + start);
    start = end + BLOCK_BYTES;
  }
  await writeAll(file, bytes.subarray(start), position + start);
}

/** Creates a symbolic link with the same text, time and, if permitted, owner as `source`. */
async function copyLink(source: string, target: string, stat: BigIntStats): Promise<void> {
  await symlink(await readlink(source, "buffer"), target);
  await ifPermitted(lchown(target, Number(stat.uid), Number(stat.gid)));
  await lutimes(target, secondsOf(stat.atimeNs), secondsOf(stat.mtimeNs));
}

/**
 * Gives a copy the owner, the mode and the times of its original. If this process may not set the
 * owner, it keeps the copy, and must be able to do with it what it could do with the original.
 */
async function setAttributes(
  copy: FileHandle,
  original: BigIntStats,
  addedMode: number,
): Promise<void> {
  let mode = (Number(original.mode) & 0o7777) | addedMode;
  const hasGroup = await ifPermitted(copy.chown(UNCHANGED, Number(original.gid)));
  const hasUser = await ifPermitted(copy.chown(Number(original.uid), UNCHANGED));

  // The bits setuid and setgid must not pass to another user or group.
  if (!hasGroup) mode &= ~0o2000;
  if (!hasUser) {
    mode &= ~0o4000;
    // A directory may be a mount point or a volume's root, which the kubelet creates as root.
    mode |= original.isDirectory() ? 0o700 : ((mode & 0o070) << 3) | ((mode & 0o007) << 6);
  }

  await copy.chmod(mode);
  await copy.utimes(secondsOf(original.atimeNs), secondsOf(original.mtimeNs));
}

/** Converts a time for `utimes`. As a number, a time before 1970 would mean "now". */
function secondsOf(nanoseconds: bigint): string {
  return String(Number(nanoseconds / 1000n) / 1e6);
}

/** Awaits a change of an owner or a mode, and returns false if this process may not make it. */
async function ifPermitted(change: Promise<void>): Promise<boolean> {
  try {
    await change;
    return true;
  } catch (error) {
    // EINVAL means that this user namespace doesn't have the ID.
    if (errnoOf(error) === "EPERM" || errnoOf(error) === "EINVAL") return false;
    throw error;
  }
}
