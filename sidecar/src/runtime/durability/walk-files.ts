import { pMapIterable } from "p-map";
import { hasCode } from "../../base/errors.ts";
import type { DirectoryEntry, FileStat, FileSystem } from "../../base/file-system.ts";

/**
 * How many files are measured and listed at once. One at a time would delay a barrier, because each
 * listing waits for a turn of the event loop.
 */
const PARALLEL_LISTINGS = 16;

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
  const read = (path: string): Promise<ListedFile | undefined> => listFile(fs, root, path);
  for (let level = [""]; level.length > 0;) {
    const nextLevel: string[] = [];
    for await (const file of pMapIterable(level, read, { concurrency: PARALLEL_LISTINGS })) {
      if (file === undefined) continue;
      const { path, stat, entries } = file;
      yield { path, stat };

      const isDatabase = entries.some(({ name }) => name === "CURRENT");
      for (const { name, kind } of entries) {
        const below = path === "" ? name : `${path}/${name}`;
        const isDirectory = kind === "directory";
        if (kind !== "other" && isWanted(below, isDirectory, isDatabase)) nextLevel.push(below);
      }
    }
    level = nextLevel;
  }
}

/** A file, with its entries if it is a directory. */
interface ListedFile extends FoundFile {
  readonly entries: readonly DirectoryEntry[];
}

/** Measures a file, and lists it if it is a readable directory. Undefined if it can't be measured. */
async function listFile(
  fs: ReadableFiles,
  root: string,
  path: string,
): Promise<ListedFile | undefined> {
  const local = `${root}/${path}`;
  const stat = await fs.stat(local).catch(ignoreUnreadable);
  if (stat === undefined) return undefined;
  const entries = stat.kind === "directory" ? await fs.list(local).catch(ignoreUnreadable) : [];
  return { path, stat, entries: entries ?? [] };
}

/**
 * Swallows the error for a missing or forbidden file, and rethrows any other. The code that uploads
 * files reports those that it can't read.
 */
function ignoreUnreadable(error: unknown): undefined {
  if (hasCode(error, "FileNotFound") || hasCode(error, "FileDenied")) return undefined;
  throw error;
}
