import type { DirectoryEntry, FileSystem } from "../../../base/file-system.ts";
import { hasCode } from "../../../base/errors.ts";
import { newestOptions, parseFileName } from "../../../rocksdb/file-names.ts";
import { OPTIONS_BYTES_MAX, walDirectoryOf } from "../../../rocksdb/options-file.ts";
import { below } from "./layout.ts";

export interface FindDatabaseDeps {
  readonly fs: FileSystem;
  readonly dataDirectory: string;
  readonly isExcluded: (path: string) => boolean;
}

/**
 * Returns whether RocksDB has opened a directory with these entries for writing: it has CURRENT, a
 * MANIFEST, and LOCK or IDENTITY. A checkpoint or a backup has neither LOCK nor IDENTITY, so its
 * files are copied byte for byte.
 */
export function looksLikeDatabase(entries: readonly DirectoryEntry[]): boolean {
  const types = new Set(entries.map(({ name }) => parseFileName(name)?.type));
  return (
    types.has("current") && types.has("manifest") && (types.has("lock") || types.has("identity"))
  );
}

/**
 * Finds the WAL directory of the database in `path`. Returns `walPath`, relative to the data
 * directory, or `elsewhere` with a `wal_dir` that is not replicated. Returns undefined if there are
 * neither OPTIONS nor WALs, as while the master creates the database, because RocksDB writes
 * OPTIONS last.
 */
export async function findWalDirectory(
  deps: FindDatabaseDeps,
  path: string,
  entries: readonly DirectoryEntry[],
): Promise<{ readonly walPath: string } | { readonly elsewhere: string } | undefined> {
  const option = await readWalDirectory(deps, path, entries);
  if (option === "") return { walPath: path };

  const walPaths = option === undefined ? [] : walPathCandidates(deps.dataDirectory, option);
  for (const walPath of walPaths) {
    if (deps.isExcluded(walPath) || !(await isDirectory(deps, walPath))) continue;
    const local = below(deps.dataDirectory, walPath);
    // The exact path counts even without a WAL in it, because empty WALs are not copied.
    if (local === option || hasWal(await deps.fs.list(local))) return { walPath };
  }

  if (hasWal(entries)) return { walPath: path };
  return option === undefined ? undefined : { elsewhere: option };
}

/**
 * Returns `wal_dir` from the database's newest OPTIONS file, without trailing slashes. Returns ""
 * if it is not set, and undefined if there is no such file.
 */
async function readWalDirectory(
  { fs, dataDirectory }: FindDatabaseDeps,
  path: string,
  entries: readonly DirectoryEntry[],
): Promise<string | undefined> {
  const name = newestOptions(entries);
  if (name === undefined) return undefined;
  try {
    const bytes = await fs.readFile(`${below(dataDirectory, path)}/${name}`, OPTIONS_BYTES_MAX);
    return walDirectoryOf(bytes).replace(/(.)\/+$/, "$1");
  } catch (error) {
    if (hasCode(error, "FileNotFound")) return undefined;
    throw error;
  }
}

/**
 * Returns the paths, relative to the data directory, that the `wal_dir` in `option` may mean. If it
 * is not below the data directory, these are its suffixes, longest first. The master may know the
 * data directory by another path: a relative one, a link or another mount.
 */
function walPathCandidates(dataDirectory: string, option: string): string[] {
  const isInside = `${option}/`.startsWith(`${dataDirectory}/`);
  const names = option
    .slice(isInside ? dataDirectory.length : 0)
    .split("/")
    .filter((name) => name !== "" && name !== ".");
  if (isInside) return names.includes("..") ? [] : [names.join("/")];
  const ends = names.slice(names.lastIndexOf("..") + 1);
  return ends.map((_, index) => ends.slice(index).join("/"));
}

/**
 * Returns whether a path relative to the data directory is a directory, and none of its parts is a
 * symbolic link.
 */
async function isDirectory(deps: FindDatabaseDeps, path: string): Promise<boolean> {
  if (path === "") return true;
  const parent = path.slice(0, Math.max(0, path.lastIndexOf("/")));
  if (!(await isDirectory(deps, parent))) return false;
  return (await deps.fs.stat(below(deps.dataDirectory, path)))?.kind === "directory";
}

function hasWal(entries: readonly DirectoryEntry[]): boolean {
  return entries.some(({ name }) => parseFileName(name)?.type === "wal");
}
