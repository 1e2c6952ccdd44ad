import { lstatSync, readdirSync, type BigIntStats, type Dirent } from "node:fs";
import { basename, dirname, join } from "node:path";
import { errnoOf, fileError } from "../../base/system/node-file-errors.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";

export type EntryKind = "file" | "directory" | "link" | "socket" | "special";

interface SurveyEntry {
  readonly kind: EntryKind;
  /** The disk space in use, which is less than the size if the file has holes. */
  readonly allocatedBytes: number;
  /** The inode, size and modification time, to compare for changes. */
  readonly version: string;
}

/** Everything below a directory, by relative path. */
export type Survey = ReadonlyMap<string, SurveyEntry>;

const NOT_THE_MASTERS: ReadonlySet<string> = new Set([".metamaster", "lost+found"]);

/**
 * Lists everything below `root` recursively, except `.metamaster` and `lost+found` at the top
 * level. It follows no symbolic link, and treats a missing or forbidden directory as empty.
 * `isWanted` filters only regular files.
 */
export function survey(root: string, isWanted = (_path: string): boolean => true): Survey {
  const entries = new Map<string, SurveyEntry>();
  const visit = (directory: string): void => {
    const prefix = directory === "." ? "" : `${directory}/`;
    const names = (ifReadable(join(root, directory), list) ?? [])
      .filter((entry) => !entry.isFile() || isWanted(prefix + entry.name))
      .map(({ name }) => name);

    for (const name of names.toSorted()) {
      const path = prefix + name;
      if (NOT_THE_MASTERS.has(path)) continue;
      const stat = ifReadable(join(root, path), (each) => lstatSync(each, { bigint: true }));
      if (stat === undefined) continue;
      entries.set(path, {
        kind: kindOf(stat),
        allocatedBytes: Number(stat.blocks) * 512,
        version: versionOf(stat),
      });
      if (stat.isDirectory()) visit(path);
    }
  };

  visit(".");
  return entries;
}

function list(path: string): Dirent[] {
  return readdirSync(path, { withFileTypes: true });
}

/** Returns a string that changes when the file is written or replaced. */
function versionOf({ ino, size, mtimeNs }: BigIntStats): string {
  return `${ino} ${size} ${mtimeNs}`;
}

/** Returns `read(path)`, or undefined if the path is missing or forbidden. Throws other errors. */
function ifReadable<T>(path: string, read: (path: string) => T): T | undefined {
  try {
    return read(path);
  } catch (error) {
    // `DataDirectory` decides what an unreadable directory means.
    if (errnoOf(error) === "ENOENT" || errnoOf(error) === "EACCES") return undefined;
    throw fileError(error, "read", path);
  }
}

function kindOf(stat: BigIntStats): EntryKind {
  if (stat.isFile()) return "file";
  if (stat.isDirectory()) return "directory";
  if (stat.isSymbolicLink()) return "link";
  return stat.isSocket() ? "socket" : "special";
}

/** Returns the directories that have a `CURRENT` and a MANIFEST. */
export function databasesIn(entries: Survey): string[] {
  const withManifest = [...entries.keys()]
    .filter((path) => parseFileName(basename(path))?.type === "manifest")
    .map((path) => dirname(path));
  return [...new Set(withManifest)].filter((path) => entries.has(join(path, "CURRENT")));
}

/**
 * Returns whether the file has one of RocksDB's names, and is in a database or in its `archive`.
 */
export function isDatabaseFile(path: string, databases: readonly string[]): boolean {
  const directory = basename(dirname(path)) === "archive" ? dirname(dirname(path)) : dirname(path);
  return databases.includes(directory) && parseFileName(basename(path)) !== undefined;
}
