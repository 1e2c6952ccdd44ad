import { lstatSync, readdirSync, type BigIntStats, type Dirent } from "node:fs";
import { basename, dirname, join } from "node:path";
import { errnoOf, fileError } from "../../base/system/node-file-errors.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";

export type EntryKind = "file" | "directory" | "link" | "socket" | "special";

interface SurveyEntry {
  readonly kind: EntryKind;
  /** Less than its size if the file has holes. */
  readonly allocatedBytes: number;
  /** Differs after a write. */
  readonly version: string;
}

/** Everything below a directory, by relative path. */
export type Survey = ReadonlyMap<string, SurveyEntry>;

const NOT_THE_MASTERS: ReadonlySet<string> = new Set([".metamaster", "lost+found"]);

/** Follows no link. A directory that doesn't exist is empty. `isWanted` selects regular files. */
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

function versionOf({ ino, size, mtimeNs }: BigIntStats): string {
  return `${ino} ${size} ${mtimeNs}`;
}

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

/** The directories that have a `CURRENT` and a MANIFEST. */
export function databasesIn(entries: Survey): string[] {
  const withManifest = [...entries.keys()]
    .filter((path) => parseFileName(basename(path))?.type === "manifest")
    .map((path) => dirname(path));
  return [...new Set(withManifest)].filter((path) => entries.has(join(path, "CURRENT")));
}

/** Whether RocksDB has named this file of one of the databases. */
export function isDatabaseFile(path: string, databases: readonly string[]): boolean {
  const directory = basename(dirname(path)) === "archive" ? dirname(dirname(path)) : dirname(path);
  return databases.includes(directory) && parseFileName(basename(path)) !== undefined;
}
