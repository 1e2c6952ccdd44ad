import type { ReplicatedPath } from "./entry.ts";
import { parseFileName, type FileName } from "../../rocksdb/file-names.ts";

/** The first segment of the replicated path of every file that is not a database's. */
export const EXTRA_FILES = "@extra";
/**
 * The length limit of a database's name, which must fit into a file name together with a suffix.
 */
export const DATABASE_NAME_BYTES_MAX = 200;

const WAL_ROOT = "@wal:";
/**
 * The name for the data directory itself. It is an escaped ".", which no replicated path may
 * contain as a segment.
 */
const DATA_DIRECTORY = "%2E";

/**
 * Returns the name that a database has in the log. A database is named after its directory, so a
 * file set says where each file belongs. `path` is relative to the data directory, and "" for that
 * itself. `shards/7` has the name `shards:7`.
 */
export function databaseName(path: string): string {
  if (path === "") return DATA_DIRECTORY;
  return path.replaceAll(/[%:@]/g, encodeURIComponent).replaceAll("/", ":");
}

/**
 * Turns a database's name back into its path, relative to the data directory. Undefined if
 * `databaseName` gives no such name.
 */
export function databasePath(name: string): string | undefined {
  if (name === DATA_DIRECTORY) return "";
  const path = name.replaceAll(":", "/").replaceAll(/%(25|3A|40)/g, decodeURIComponent);
  const isBelow = path.split("/").every((each) => !["", ".", "..", ".metamaster"].includes(each));
  return isBelow && databaseName(path) === name ? path : undefined;
}

/**
 * Returns the folder under which the log stores a database's WALs if they have a directory of their
 * own: `<database>@wal:<escaped walPath>`.
 */
export function walRoot(database: string, walPath: string): string {
  return `${database}${WAL_ROOT}${databaseName(walPath)}`;
}

/**
 * Parses the first segment of a replicated path. Returns the database's name, the directory
 * relative to the data directory, and whether that is a separate WAL directory. Undefined for extra
 * files, or if the segment is invalid.
 */
export function parseRoot(
  root: string,
): { readonly database: string; readonly path: string; readonly walOnly: boolean } | undefined {
  const [database = "", wal, ...more] = root.split(WAL_ROOT);
  const path = databasePath(wal ?? database);
  if (path === undefined || databasePath(database) === undefined) return undefined;
  return more.length > 0 || wal === database
    ? undefined
    : { database, path, walOnly: wal !== undefined };
}

/**
 * Returns the name of the database that a valid replicated path belongs to, or "" for an extra
 * file.
 */
export function databaseOf(file: ReplicatedPath): string {
  return file.slice(0, file.search(/[@/]/));
}

/**
 * Parses the RocksDB file name in a replicated path into its type and number. Undefined if the name
 * is not one of RocksDB's.
 */
export function fileNameOf(file: ReplicatedPath): FileName | undefined {
  return parseFileName(file.slice(file.indexOf("/") + 1));
}

/** Returns the file number of a WAL, or undefined for other files of a database. */
export function walNumberOf(file: ReplicatedPath): number | undefined {
  const name = fileNameOf(file);
  return name?.type === "wal" ? name.number : undefined;
}
