import type { Damage } from "../disk/known-damage.ts";
import type { FileSystem } from "../../base/file-system.ts";
import { walFileName } from "../../rocksdb/file-names.ts";
import { SequenceCounter } from "../../rocksdb/sequence-counter.ts";
import { WalCursor } from "../../rocksdb/wal-cursor.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import { readLocalDatabase, type LocalDatabase } from "../disk/database/local-database.ts";
import { listDataDirectory } from "../disk/local-files.ts";
import { readWal, walNumbersFrom } from "../disk/database/read-wal.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";

/**
 * Finds a gap in the writes that a database has beyond the log. A power failure may remove or
 * truncate a WAL that was not synced, but keep a newer one. RocksDB opens such a directory without
 * an error.
 *
 * Each WAL must continue the sequence numbers of the tables, the log or the WAL before it. After
 * some compactions this reports a gap that doesn't exist. That is safe, because the bucket repairs
 * the disk. It misses only lost records that use no numbers, such as a prepared transaction.
 */
export async function findSequenceGap(
  replica: Pick<ReplicaDeps, "fs" | "clock" | "layout" | "manifests">,
  fileSet: FileSet,
): Promise<Damage | undefined> {
  const { fs } = replica;
  for (const location of (await listDataDirectory(replica, fileSet)).databases) {
    const database = await readLocalDatabase(replica, location);
    const gap = database === undefined ? undefined : await describeFirstGap(fs, database, fileSet);
    if (gap !== undefined) return { path: `${location.name}/`, fault: `lacks writes: ${gap}` };
  }
  return undefined;
}

/**
 * Reads one database's live WALs, and describes the first gap before or between their sequence
 * numbers. Returns undefined if there is none.
 */
async function describeFirstGap(
  fs: FileSystem,
  { location, state }: LocalDatabase,
  fileSet: FileSet,
): Promise<string | undefined> {
  const directory = location.walPath ?? location.path;
  let last = BigInt(fileSet.sequences.get(location.name) ?? 0);
  for (const { largestSequence } of state.tables()) {
    if (largestSequence > last) last = largestSequence;
  }

  const sequenceCounter = new SequenceCounter();
  for (const number of await walNumbersFrom(fs, directory, state.oldestWalToKeep())) {
    const path = `${directory}/${walFileName(number)}`;
    const range = await sequencesOf(fs, path, number, sequenceCounter);
    if (range === undefined) continue;
    if (range.first > last + 1n) {
      return `${path} begins with sequence number ${range.first}, but number ${last + 1n} is missing`;
    }
    if (range.last > last) last = range.last;
  }
  return undefined;
}

/**
 * Reads a WAL, and returns the first and last sequence number of its complete records, or undefined
 * if it has none.
 */
async function sequencesOf(
  fs: FileSystem,
  path: string,
  fileNumber: number,
  sequenceCounter: SequenceCounter,
): Promise<{ readonly first: bigint; readonly last: bigint } | undefined> {
  let first: bigint | undefined;
  let last = 0n;
  const cursor = new WalCursor({ fileNumber, file: path, sequenceCounter });
  for await (const records of readWal(fs, cursor)) {
    for (let index = 0; index < records.length; index++) {
      first ??= records.sequence(index);
      const end = records.lastSequence(index);
      if (end > last) last = end;
    }
  }
  return first === undefined ? undefined : { first, last };
}
