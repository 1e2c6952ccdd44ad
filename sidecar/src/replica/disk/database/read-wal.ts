import type { FileSystem } from "../../../base/file-system.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import type { WalCursor } from "../../../rocksdb/wal-cursor.ts";
import type { WalRecords } from "../../../rocksdb/wal-records.ts";

const STEP_BYTES = 1024 * 1024;

/**
 * Reads the WAL at `cursor.file` from its start, feeds it to the cursor in slices, and yields the
 * records of each slice. Stops at the end of the file or at damage. Throws the errors of the file
 * system.
 */
export async function* readWal(fs: FileSystem, cursor: WalCursor): AsyncGenerator<WalRecords> {
  const file = await fs.open(cursor.file, "read");
  try {
    const { size } = await file.stat();
    const slice = new Uint8Array(Math.min(STEP_BYTES, size));
    for (let offset = 0; offset < size; offset = cursor.nextOffset) {
      const got = await file.read(slice.subarray(0, Math.min(slice.length, size - offset)), offset);
      if (got === 0) return;
      yield cursor.feed(slice.subarray(0, got)).records;
      if (cursor.nextOffset <= offset) return;
    }
  } finally {
    await file.close();
  }
}

/** Returns the numbers of the WALs in a directory that are at least `floor`, in ascending order. */
export async function walNumbersFrom(
  fs: FileSystem,
  directory: string,
  floor: number,
): Promise<number[]> {
  const numbers: number[] = [];
  for (const { name } of await fs.list(directory)) {
    const parsed = parseFileName(name);
    if (parsed?.type === "wal" && !parsed.archived && parsed.number >= floor) {
      numbers.push(parsed.number);
    }
  }
  return numbers.toSorted((left, right) => left - right);
}
