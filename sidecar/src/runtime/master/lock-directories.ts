import { lstatSync, readdirSync } from "node:fs";
import { excludedBy } from "../../base/glob.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";

/**
 * How long a directory must be unchanged before its listing is cached. After that, any change is
 * sure to give it a different modification time.
 */
const SETTLED_MS = 2100;

/** The listing of one directory. */
interface DirectoryListing {
  readonly modifiedMs: number;
  readonly inode: number;
  /** The directory has RocksDB's `LOCK`, or is a database in which a master would create one. */
  readonly hasLock: boolean;
  /** The names of the directories in it. */
  readonly names: readonly string[];
}

/**
 * Returns a function that finds the directories in which a master has a `LOCK` or would take one,
 * as paths relative to the data directory. It skips excluded directories and those that it may not
 * read, and includes any that fail with another error, such as that of a failing disk. It is
 * synchronous, because a watchdog must not wait for a thread. A call usually costs one `stat` for
 * each directory.
 */
export function lockDirectories(dataDirectory: string, exclude: readonly string[]): () => string[] {
  const isExcluded = excludedBy(exclude);
  let settled = new Map<string, DirectoryListing>();
  return () => {
    const next = new Map<string, DirectoryListing>();
    const found: string[] = [];
    // The loop also visits the paths that it appends.
    const paths = [""];
    for (const path of paths) {
      try {
        const listed = listDirectory(`${dataDirectory}/${path}`, settled.get(path));
        // oxlint-disable-next-line no-restricted-properties -- the real file system's time
        if (Date.now() - listed.modifiedMs > SETTLED_MS) next.set(path, listed);
        if (listed.hasLock) found.push(path);
        const below = listed.names.map((name) => (path === "" ? name : `${path}/${name}`));
        for (const each of below) if (!isExcluded(each)) paths.push(each);
      } catch (error) {
        // A failing disk must not hide the other directories. So list this one too, and the caller
        // gets the error when it accesses the LOCK.
        if (!["ENOENT", "ENOTDIR", "EACCES"].some((code) => errnoOf(error) === code)) {
          found.push(path);
        }
      }
    }
    settled = next;
    return found;
  };
}

/**
 * Lists a directory's subdirectories, and finds out whether it is a database that a master could
 * lock. Returns the cached listing `known` if the directory has not changed.
 */
function listDirectory(directory: string, known: DirectoryListing | undefined): DirectoryListing {
  // With the dot, this also fails for a directory that can be listed but not entered.
  const { mtimeMs, ino } = lstatSync(`${directory}/.`);
  if (known?.modifiedMs === mtimeMs && known.inode === ino) return known;

  const entries = readdirSync(directory, { withFileTypes: true });
  const has = (name: string): boolean => entries.some((entry) => entry.name === name);
  const below = entries.filter((entry) => entry.isDirectory() && entry.name !== "LOCK");
  // A standby's copy has no LOCK yet. IDENTITY tells it from a RocksDB checkpoint, which has none.
  const hasLock = has("LOCK")
    ? has("CURRENT") || has("IDENTITY") || isEmpty(`${directory}/LOCK`)
    : has("CURRENT") && has("IDENTITY");
  return { modifiedMs: mtimeMs, inode: ino, hasLock, names: below.map(({ name }) => name) };
}

/**
 * Returns whether a file or a directory is empty. RocksDB's LOCK always is. Another program's file
 * with that name may contain data, and is then replicated.
 */
function isEmpty(path: string): boolean {
  const stat = lstatSync(path);
  return (stat.isDirectory() ? readdirSync(path).length : stat.size) === 0;
}
