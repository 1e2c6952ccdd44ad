import { hasCode, MetaMasterError, messageOf } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import { excludedBy } from "../../../base/glob.ts";
import { below, type Layout } from "./layout.ts";
import { LocalFolders } from "./local-folders.ts";
import { isDenied, isUnreadableDirectory } from "./unreadable-files.ts";

/** RocksDB ignores and removes files of this kind, and never uses the number 0. */
export const TRIAL_FILE = "000000.dbtmp";

/** The system has the call, but not for this file system. */
const UNSUPPORTED: ReadonlySet<unknown> = new Set([
  "ENOTSUP",
  "EOPNOTSUPP",
  "ENOSYS",
  "EINVAL",
  "EPERM",
]);

/**
 * Does once what standbys and primaries do in the data directory: renames a file into it, links it
 * to where the shipper retains files, and syncs the directory. Also finds bind mounts below it,
 * whose device numbers match. Throws `CrossDevice` and `FileSystemUnsupported` (invalid), which
 * only a new start can mend, and the errors of `FileSystem`.
 */
export async function checkDirectories(fs: FileSystem, layout: Layout): Promise<void> {
  const { dataDirectory } = layout;
  const folders = new LocalFolders(dataDirectory);
  const isExcluded = excludedBy(layout.exclude);
  await fs.makeDirectory(folders.links);
  await fs.unlink(`${folders.root}/${TRIAL_FILE}`);
  const currentFiles: string[] = [];
  // An array visits what is added on the way.
  const paths = [""];
  for (const path of paths) {
    const directory = below(dataDirectory, path);
    // `DataDirectory` decides whether such a directory is left out, or is an error.
    if (path !== "" && (await isUnreadableDirectory(fs, directory))) continue;
    const entries = await fs.list(directory).catch(unlessGone([]));
    const replicated = entries
      .map(({ name, kind }) => ({ kind, path: path === "" ? name : `${path}/${name}` }))
      .filter((each) => !isExcluded(each.path));
    for (const each of replicated) if (each.kind === "directory") paths.push(each.path);
    // Linux compares the mounts before it looks for the file, so the master sees no change.
    const rename = (): Promise<void> =>
      fs.rename(`${folders.root}/${TRIAL_FILE}`, `${directory}/${TRIAL_FILE}`);
    await attempt(directory, folders.root, "rename", rename).catch(unlessGone(undefined));
    if (entries.some(({ name }) => name === "CURRENT")) currentFiles.push(`${directory}/CURRENT`);
  }
  await linkAny(fs, currentFiles, `${folders.links}/${TRIAL_FILE}`);
  await tryDirectory(fs, dataDirectory, folders);
}

/** Tries whether the permissions let this process add and remove files in a directory. */
export async function mayChangeDirectory(fs: FileSystem, directory: string): Promise<boolean> {
  const path = `${directory}/${TRIAL_FILE}`;
  try {
    await (await fs.open(path, "readWrite")).close();
    await fs.unlink(path);
    return true;
  } catch (error) {
    if (isDenied(error)) return false;
    throw error;
  }
}

function unlessGone<T>(value: T): (error: unknown) => T {
  return (error) => {
    if (hasCode(error, "FileNotFound")) return value;
    throw error;
  };
}

async function tryDirectory(
  fs: FileSystem,
  directory: string,
  { root, links }: LocalFolders,
): Promise<void> {
  const [made, moved, linked] = [root, directory, links].map((each) => `${each}/${TRIAL_FILE}`);
  if (made === undefined || moved === undefined || linked === undefined) return;
  const remove = async (): Promise<void> => {
    for (const path of [made, moved, linked]) await fs.unlink(path);
  };
  await remove();
  try {
    await (await fs.open(made, "createExclusive")).close();
    await attempt(directory, root, "rename", () => fs.rename(made, moved));
    await attempt(directory, links, "hard link", () => fs.link(moved, linked));
    await attempt(directory, links, "sync of a directory", () => fs.syncDirectory(directory));
  } finally {
    await remove();
  }
}

/** One success is enough, because another file may be part of root's copy of a database. */
async function linkAny(fs: FileSystem, paths: readonly string[], link: string): Promise<void> {
  for (const path of paths) {
    try {
      return await linkExisting(fs, path, link);
    } catch (error) {
      if (path === paths.at(-1)) throw error;
    }
  }
}

/** The master may run as another user, whose files this process must be allowed to link. */
async function linkExisting(fs: FileSystem, path: string, link: string): Promise<void> {
  await fs.unlink(link);
  try {
    await fs.link(path, link);
  } catch (error) {
    if (!hasCode(error, "FileDenied")) return;
    throw new MetaMasterError(
      "FileDenied",
      `This process may not create hard links to ${path}: ${messageOf(error)}`,
      {
        cause: error,
        hint: "Run the sidecar as the master's user, or let it write the master's files: Linux allows links only to those (fs.protected_hardlinks). The file system may also lack hard links.",
        details: { path },
      },
    );
  } finally {
    await fs.unlink(link);
  }
}

async function attempt(
  directory: string,
  other: string,
  what: "rename" | "hard link" | "sync of a directory",
  work: () => Promise<void>,
): Promise<void> {
  try {
    await work();
  } catch (error) {
    const errno = error instanceof MetaMasterError ? error.details["errno"] : undefined;
    if (hasCode(error, "CrossDevice")) throw crossDevice(directory, other, what, error);
    if (what !== "rename" && UNSUPPORTED.has(errno)) throw unsupported(directory, what, error);
    throw error;
  }
}

function crossDevice(
  directory: string,
  other: string,
  what: string,
  cause: unknown,
): MetaMasterError {
  return new MetaMasterError(
    "CrossDevice",
    `${directory} and ${other} are on different file systems, or on different mounts of one, so no ${what} is possible between them.`,
    { cause, details: { path: directory, links: other } },
  );
}

function unsupported(directory: string, what: string, cause: unknown): MetaMasterError {
  return new MetaMasterError(
    "FileSystemUnsupported",
    `The file system of ${directory} does not support the ${what} that a primary needs: ${messageOf(cause)}`,
    { cause, details: { path: directory } },
  );
}
