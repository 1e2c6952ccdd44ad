import type { BigIntStats } from "node:fs";
import { lstat, opendir } from "node:fs/promises";
import { join } from "node:path";
import { MetaMasterError } from "../../base/errors.ts";
import { errnoOf, fileError } from "../../base/system/node-file-errors.ts";

/** How many entries of a directory are read and examined at a time. */
export const BATCH_SIZE = 64;

/** A regular file, a symbolic link or a directory that `walkTree` has found. */
export interface TreeEntry {
  /** A directory is reported twice: as `Enter` before its content, and as `Leave` after it. */
  readonly kind: "File" | "Link" | "Enter" | "Leave";
  /** Relative to the root of the walk, which itself is "". */
  readonly path: string;
  readonly stat: BigIntStats;
}

/**
 * Walks the data below the directory `root`, including other volumes that are mounted there. It
 * holds only a few entries of each open directory in memory, and follows no symbolic link.
 *
 * It leaves out what belongs to a file system or to MetaMaster, and also sockets, pipes, devices,
 * and whatever vanishes during the walk. Throws `CopySourceInvalid` for a name that is not UTF-8,
 * and the errors of `fileError`.
 */
export async function* walkTree(root: string, signal: AbortSignal): AsyncGenerator<TreeEntry> {
  async function* walk(
    path: string,
    stat: BigIntStats,
    isVolumeRoot: boolean,
  ): AsyncGenerator<TreeEntry> {
    yield { kind: "Enter", path, stat };
    for await (const names of listInBatches(join(root, path))) {
      signal.throwIfAborted();
      const paths = names
        .filter((name) => !isReserved(name, isVolumeRoot))
        .map((name) => join(path, name));
      const stats = await Promise.all(paths.map((each) => statIfPresent(join(root, each))));

      for (const [index, child] of paths.entries()) {
        const found = stats[index];
        if (found === undefined) continue;
        if (found.isDirectory()) yield* walk(child, found, found.dev !== stat.dev);
        else if (found.isFile()) yield { kind: "File", path: child, stat: found };
        else if (found.isSymbolicLink()) yield { kind: "Link", path: child, stat: found };
      }
    }
    yield { kind: "Leave", path, stat };
  }

  const stat = await fileCall("read", root, lstat(root, { bigint: true }));
  yield* walk("", stat, true);
}

/** Returns whether a name belongs to MetaMaster or to the file system, and so is not data. */
export function isReserved(name: string, isVolumeRoot: boolean): boolean {
  // NetApp shows the snapshots of a volume in `.snapshot`.
  return name === ".metamaster" || name === "lost+found" || (isVolumeRoot && name === ".snapshot");
}

/** Returns a key that all names of the same file or directory share, also across bind mounts. */
export function inodeKey({ dev, ino }: BigIntStats): string {
  return `${dev}-${ino}`;
}

/** Awaits a call of Node's file functions, and converts its error with `fileError`. */
export async function fileCall<T>(doing: string, path: string, call: Promise<T>): Promise<T> {
  try {
    return await call;
  } catch (error) {
    throw fileError(error, doing, path);
  }
}

/** Like `fileCall`, but returns undefined if the file doesn't exist. */
export function unlessMissing<T>(
  doing: string,
  path: string,
  call: Promise<T>,
): Promise<T | undefined> {
  const tolerant = call.catch((error: unknown) => {
    if (errnoOf(error) === "ENOENT") return undefined;
    throw error;
  });
  return fileCall(doing, path, tolerant);
}

/** Yields the names in a directory, a few at a time. Yields nothing if the directory is gone. */
export async function* listInBatches(path: string): AsyncGenerator<string[]> {
  const directory = await unlessMissing("list", path, opendir(path, { bufferSize: BATCH_SIZE }));
  if (directory === undefined) return;

  let names: string[] = [];
  try {
    for await (const { name } of directory) {
      names.push(name);
      if (names.length < BATCH_SIZE) continue;
      yield names;
      names = [];
    }
  } catch (error) {
    if (errnoOf(error) !== "ENOENT") throw fileError(error, "list", path);
  }
  yield names;
}

/** Returns the `lstat` of a listed file, or undefined if it has vanished since the listing. */
async function statIfPresent(path: string): Promise<BigIntStats | undefined> {
  const stat = await unlessMissing("read", path, lstat(path, { bigint: true }));
  // Node.js puts U+FFFD in the place of bytes that are not UTF-8, and then can't find the file.
  if (stat === undefined && path.includes("\uFFFD")) {
    throw new MetaMasterError(
      "CopySourceInvalid",
      `${path} can't be copied or replicated, because its name is not valid UTF-8.`,
      { hint: "Rename or remove it.", details: { path } },
    );
  }
  return stat;
}
