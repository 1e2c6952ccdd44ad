import { hasCode, MetaMasterError, messageOf } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import { excludedBy } from "../../../base/glob.ts";
import { PRIVATE_DIRECTORY } from "./file-access.ts";
import { below, type Layout } from "./layout.ts";
import { LocalFolders } from "./local-folders.ts";
import { isDenied, isUnreadableDirectory } from "./unreadable-files.ts";

/**
 * The name of the temporary file that tests a directory. RocksDB ignores and removes `.dbtmp`
 * files, and never uses the number 0.
 */
export const TRIAL_FILE = "000000.dbtmp";

/** The values of errno that mean that the file system doesn't support a call. */
const UNSUPPORTED: ReadonlySet<unknown> = new Set([
  "ENOTSUP",
  "EOPNOTSUPP",
  "ENOSYS",
  "EINVAL",
  "EPERM",
]);

/**
 * Tests with a temporary file that the data directory supports what members need: a rename into it,
 * a hard link into `.metamaster/links/`, and a sync of the directory. Also detects bind mounts
 * below it, which device numbers don't reveal.
 *
 * Throws `CrossDevice` and `FileSystemUnsupported` (invalid), whose fix needs a restart, and the
 * errors of `FileSystem`.
 */
export async function checkDirectories(fs: FileSystem, layout: Layout): Promise<void> {
  const { dataDirectory } = layout;
  const folders = new LocalFolders(dataDirectory);
  const isExcluded = excludedBy(layout.exclude);
  await fs.makeDirectory(folders.links, PRIVATE_DIRECTORY);
  await fs.unlink(`${folders.root}/${TRIAL_FILE}`);

  const currentFiles: string[] = [];
  // The loop also visits the subdirectories that it appends.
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

    // Rename a file that doesn't exist. Linux compares the mounts before it looks for the file, so
    // this detects another mount without a change that the master could see.
    const rename = (): Promise<void> =>
      fs.rename(`${folders.root}/${TRIAL_FILE}`, `${directory}/${TRIAL_FILE}`);
    await attempt(directory, folders.root, "rename", rename).catch(unlessGone(undefined));
    if (entries.some(({ name }) => name === "CURRENT")) currentFiles.push(`${directory}/CURRENT`);
  }

  await checkMayLinkAny(fs, currentFiles, `${folders.links}/${TRIAL_FILE}`);
  await tryDirectory(fs, dataDirectory, folders);
}

/**
 * Returns whether the permissions let this process add and remove files in a directory. It finds
 * out by creating and deleting a temporary file there.
 */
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

/**
 * Returns a handler for `catch` that turns `FileNotFound` into `value`, and rethrows other errors.
 */
function unlessGone<T>(value: T): (error: unknown) => T {
  return (error) => {
    if (hasCode(error, "FileNotFound")) return value;
    throw error;
  };
}

/**
 * Tests a directory: renames a temporary file into it, links that file into `links`, syncs the
 * directory, and removes the file again. Throws like `checkDirectories`.
 */
async function tryDirectory(
  fs: FileSystem,
  directory: string,
  { root, links }: LocalFolders,
): Promise<void> {
  const made = `${root}/${TRIAL_FILE}`;
  const moved = `${directory}/${TRIAL_FILE}`;
  const linked = `${links}/${TRIAL_FILE}`;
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

/**
 * Tests with the temporary hard link `link` that this process may link at least one of the files,
 * and throws the last error if not. One is enough, because the others may be part of root's copy of
 * a database.
 */
async function checkMayLinkAny(
  fs: FileSystem,
  paths: readonly string[],
  link: string,
): Promise<void> {
  for (const path of paths) {
    try {
      return await checkMayLink(fs, path, link);
    } catch (error) {
      if (path === paths.at(-1)) throw error;
    }
  }
}

/**
 * Creates and removes the hard link `link` to `path`, and throws `FileDenied` if that is not
 * allowed. Ignores other failures to link. This matters because the master may run as another
 * user.
 */
async function checkMayLink(fs: FileSystem, path: string, link: string): Promise<void> {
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
        hint: "Run the sidecar as the master's user, or let it write the master's files, because Linux lets a process link only files that it owns or may write (fs.protected_hardlinks). The file system may also lack hard links.",
        details: { path },
      },
    );
  } finally {
    await fs.unlink(link);
  }
}

/**
 * Runs the file operation `work`. If it fails because of different mounts or missing support,
 * throws `CrossDevice` or `FileSystemUnsupported` with an explanation. Rethrows other errors.
 */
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

/**
 * Builds the error `CrossDevice` for two directories between which the operation `what` is
 * impossible.
 */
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

/**
 * Builds the error `FileSystemUnsupported` for a directory whose file system lacks the operation
 * `what`.
 */
function unsupported(directory: string, what: string, cause: unknown): MetaMasterError {
  return new MetaMasterError(
    "FileSystemUnsupported",
    `The file system of ${directory} does not support the ${what} that a primary needs: ${messageOf(cause)}`,
    { cause, details: { path: directory } },
  );
}
