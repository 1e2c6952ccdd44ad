import { lstatSync, readdirSync } from "node:fs";
import { excludedBy } from "../../base/glob.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";

/** A directory that has not changed for so long gets a new modification time with any change. */
const SETTLED_MS = 2100;

interface Listed {
  readonly modifiedMs: number;
  readonly inode: number;
  readonly hasLock: boolean;
  /** The names of the directories in it. */
  readonly names: readonly string[];
}

/**
 * Returns a function that finds the directories in which a master has a `LOCK` or would take one,
 * as paths relative to the data directory. It is synchronous, because a watchdog must not wait for
 * a thread. A call usually costs one `stat` for each directory.
 */
export function lockDirectories(dataDirectory: string, exclude: readonly string[]): () => string[] {
  const isExcluded = excludedBy(exclude);
  let settled = new Map<string, Listed>();
  return () => {
    const next = new Map<string, Listed>();
    const found: string[] = [];
    // An array visits what is added on the way.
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
        // A failing disk must not hide the other directories. The caller gets its error at the LOCK.
        if (!["ENOENT", "ENOTDIR", "EACCES"].some((code) => errnoOf(error) === code))
          found.push(path);
      }
    }
    settled = next;
    return found;
  };
}

function listDirectory(directory: string, known: Listed | undefined): Listed {
  // With the dot, this also fails for a directory that can be listed but not entered.
  const { mtimeMs, ino } = lstatSync(`${directory}/.`);
  if (known?.modifiedMs === mtimeMs && known.inode === ino) return known;
  const entries = readdirSync(directory, { withFileTypes: true });
  const has = (name: string): boolean => entries.some((entry) => entry.name === name);
  const below = entries.filter((entry) => entry.isDirectory() && entry.name !== "LOCK");
  // A standby's copy has no LOCK, and a checkpoint has no IDENTITY either.
  const hasLock = has("LOCK")
    ? has("CURRENT") || has("IDENTITY") || isEmpty(`${directory}/LOCK`)
    : has("CURRENT") && has("IDENTITY");
  return { modifiedMs: mtimeMs, inode: ino, hasLock, names: below.map(({ name }) => name) };
}

/**
 * Whether a file or a directory is empty. RocksDB's LOCK always is. Another program's may have
 * data, and is replicated.
 */
function isEmpty(path: string): boolean {
  const stat = lstatSync(path);
  return (stat.isDirectory() ? readdirSync(path).length : stat.size) === 0;
}
