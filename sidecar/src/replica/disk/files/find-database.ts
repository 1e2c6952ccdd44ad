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
 * True for a directory that RocksDB has opened for writing. A checkpoint or a backup has neither
 * LOCK nor IDENTITY, so its files are copied byte for byte.
 */
export function looksLikeDatabase(entries: readonly DirectoryEntry[]): boolean {
  const types = new Set(entries.map(({ name }) => parseFileName(name)?.type));
  return (
    types.has("current") && types.has("manifest") && (types.has("lock") || types.has("identity"))
  );
}

/**
 * Where the database in `path` has its WALs: `walPath` is relative to the data directory, and
 * `elsewhere` is a `wal_dir` that is not replicated. Undefined while the master creates the
 * database, because RocksDB writes OPTIONS last.
 */
export async function findWals(
  deps: FindDatabaseDeps,
  path: string,
  entries: readonly DirectoryEntry[],
): Promise<{ readonly walPath: string } | { readonly elsewhere: string } | undefined> {
  const option = await readWalDirectory(deps, path, entries);
  if (option === "") return { walPath: path };
  for (const walPath of option === undefined ? [] : candidates(deps.dataDirectory, option)) {
    if (deps.isExcluded(walPath) || !(await isDirectory(deps, walPath))) continue;
    const local = below(deps.dataDirectory, walPath);
    // A copy has no empty WALs.
    if (local === option || hasWal(await deps.fs.list(local))) return { walPath };
  }
  if (hasWal(entries)) return { walPath: path };
  return option === undefined ? undefined : { elsewhere: option };
}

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
 * The master may know the data directory by another path: a relative one, a link or another mount.
 * Then each end of its path is tried, the longest first.
 */
function candidates(dataDirectory: string, option: string): string[] {
  const isInside = `${option}/`.startsWith(`${dataDirectory}/`);
  const names = option
    .slice(isInside ? dataDirectory.length : 0)
    .split("/")
    .filter((name) => name !== "" && name !== ".");
  if (isInside) return names.includes("..") ? [] : [names.join("/")];
  const ends = names.slice(names.lastIndexOf("..") + 1);
  return ends.map((_, index) => ends.slice(index).join("/"));
}

/** False if a link leads there. */
async function isDirectory(deps: FindDatabaseDeps, path: string): Promise<boolean> {
  if (path === "") return true;
  return (
    (await isDirectory(deps, path.slice(0, Math.max(0, path.lastIndexOf("/"))))) &&
    (await deps.fs.stat(below(deps.dataDirectory, path)))?.kind === "directory"
  );
}

function hasWal(entries: readonly DirectoryEntry[]): boolean {
  return entries.some(({ name }) => parseFileName(name)?.type === "wal");
}
