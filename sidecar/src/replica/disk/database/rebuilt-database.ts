import type { FileSystem } from "../../../base/file-system.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import { directoriesOf, type DatabaseLocation } from "../files/layout.ts";

/** Many masters write a few rows into any new database. */
const EMPTY_BYTES_MAX = 4096;
/** No master writes this much at its start without reading it from somewhere. */
const FILLED_BYTES = 16 << 20;

/**
 * Whether new databases hold so much data that the master may have filled them from the older ones.
 * The size is the only sign of that, because opening a database for reading changes none of its
 * files. Ask before clients have written to the new databases.
 */
export function mayBeRebuilt(bytes: number, olderBytes: number): boolean {
  return bytes > EMPTY_BYTES_MAX && mayHoldRowsOf(bytes, olderBytes);
}

/** Whether databases of this size may be a copy of older ones. A copy lacks overwritten rows. */
export function mayHoldRowsOf(bytes: number, olderBytes: number): boolean {
  return bytes >= Math.min(FILLED_BYTES, olderBytes / 2);
}

/** Whether a database's file of this name holds rows. */
export function holdsRows(name: string): boolean {
  const type = parseFileName(name)?.type;
  return type === "wal" || type === "table" || type === "blob";
}

/**
 * Adds up the sizes of the files with rows. It stops once more would not matter to `mayBeRebuilt`.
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
