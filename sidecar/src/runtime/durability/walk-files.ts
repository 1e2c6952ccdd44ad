import { hasCode } from "../../base/errors.ts";
import type { FileStat, FileSystem } from "../../base/file-system.ts";

export type ReadableFiles = Pick<FileSystem, "stat" | "list" | "open">;

export interface FoundFile {
  /** Relative to the root of the walk, which itself is "". */
  readonly path: string;
  readonly stat: FileStat;
}

/**
 * Yields the root and the files and directories below it that pass `isWanted`, breadth first. Skips
 * symbolic links, and whatever has vanished or may not be read. It doesn't enter a directory that
 * fails `isWanted`.
 *
 * `fs.glob` doesn't enter a directory whose name begins with a dot, so the checks of durability
 * would miss the master's files there.
 */
export async function* walkFiles(
  fs: ReadableFiles,
  root: string,
  isWanted: (path: string, isDirectory: boolean, isInDatabase: boolean) => boolean = () => true,
): AsyncGenerator<FoundFile> {
  const paths = [""];
  for (const path of paths) {
    const local = `${root}/${path}`;
    const stat = await fs.stat(local).catch(ignoreUnreadable);
    if (stat === undefined) continue;
    yield { path, stat };

    if (stat.kind !== "directory") continue;
    const entries = (await fs.list(local).catch(ignoreUnreadable)) ?? [];
    const isDatabase = entries.some(({ name }) => name === "CURRENT");
    for (const { name, kind } of entries) {
      const below = path === "" ? name : `${path}/${name}`;
      if (kind !== "other" && isWanted(below, kind === "directory", isDatabase)) paths.push(below);
    }
  }
}

/**
 * Swallows the error for a missing or forbidden file, and rethrows any other. The code that uploads
 * files reports those that it can't read.
 */
function ignoreUnreadable(error: unknown): undefined {
  if (hasCode(error, "FileNotFound") || hasCode(error, "FileDenied")) return undefined;
  throw error;
}
