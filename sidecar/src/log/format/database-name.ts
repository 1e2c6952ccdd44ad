import type { ImagePath } from "./entry.ts";
import { parseFileName, type FileName } from "../../rocksdb/file-names.ts";

/** The first segment of the image path of every file that is not a database's. */
export const EXTRA_FILES = "@extra";
/** A database's name is also the name of files, with a suffix. */
export const DATABASE_NAME_BYTES_MAX = 200;

const WAL_ROOT = "@wal:";
/** An image path has no segment ".". */
const DATA_DIRECTORY = "%2E";

/**
 * Returns the name that a database has in the log. A database is named after its directory, so an
 * image says where each file belongs. `path` is relative to the data directory, and "" for that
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

/** The first segment of the image paths of WALs that have a directory of their own. */
export function walRoot(database: string, walPath: string): string {
  return `${database}${WAL_ROOT}${databaseName(walPath)}`;
}

/** What the first segment of an image path means. Undefined for extra files, or if it is invalid. */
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

/** The name of the database that a valid image path belongs to; "" for an extra file. */
export function databaseOf(file: ImagePath): string {
  return file.slice(0, file.search(/[@/]/));
}

/** What the name of a database's file means to RocksDB. */
export function fileNameOf(file: ImagePath): FileName | undefined {
  return parseFileName(file.slice(file.indexOf("/") + 1));
}

/** The number of a WAL; undefined for other files of a database. */
export function walNumberOf(file: ImagePath): number | undefined {
  const name = fileNameOf(file);
  return name?.type === "wal" ? name.number : undefined;
}
