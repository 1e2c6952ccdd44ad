import type { FileSystem } from "../../../base/file-system.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import { directoriesOf, type DatabaseLocation } from "../files/layout.ts";

/**
 * Up to this size a database counts as empty, because many masters write a few rows into any new
 * database.
 */
const EMPTY_BYTES_MAX = 4096;
/**
 * From this size on a new database may always be a copy, because no master writes this much at its
 * start without reading it from somewhere.
 */
const FILLED_BYTES = 16 << 20;

/**
 * Returns whether new databases of `bytes` are so large that the master may have filled them from
 * older ones of `olderBytes`. The size is the only sign of that, because opening a database for
 * reading changes none of its files. Call it before clients have written to the new databases.
 */
export function mayBeRebuilt(bytes: number, olderBytes: number): boolean {
  return bytes > EMPTY_BYTES_MAX && mayHoldRowsOf(bytes, olderBytes);
}

/**
 * Returns whether `bytes` are enough for a copy of databases of `olderBytes`: half as much, or
 * `FILLED_BYTES`. A copy can be smaller because it lacks overwritten rows.
 */
export function mayHoldRowsOf(bytes: number, olderBytes: number): boolean {
  return bytes >= Math.min(FILLED_BYTES, olderBytes / 2);
}

/** Returns whether this is the name of a WAL, table or blob file. */
export function holdsRows(name: string): boolean {
  const type = parseFileName(name)?.type;
  return type === "wal" || type === "table" || type === "blob";
}

/**
 * Returns the total bytes of the databases' WALs, tables and blob files. It stops counting at twice
 * `FILLED_BYTES`, because more would not matter to `mayBeRebuilt`.
 */
export async function dataBytes(
  fs: FileSystem,
  databases: readonly DatabaseLocation[],
): Promise<number> {
  let bytes = 0;
  for (const directory of directoriesOf(databases)) {
    for (const { name } of await fs.list(directory)) {
      if (!holdsRows(name)) continue;
      bytes += (await fs.stat(`${directory}/${name}`))?.size ?? 0;
      if (bytes >= 2 * FILLED_BYTES) return bytes;
    }
  }
  return bytes;
}
