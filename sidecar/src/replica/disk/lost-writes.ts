import { hasCode } from "../../base/errors.ts";
import type { FileSystem } from "../../base/file-system.ts";
import { databaseOf } from "../../log/format/database-name.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import { walFileName } from "../../rocksdb/file-names.ts";
import { WalCursor } from "../../rocksdb/wal-cursor.ts";
import type { LocalDatabase } from "./database/local-database.ts";
import { readWal, walNumbersFrom } from "./database/read-wal.ts";
import type { ReplicaDeps } from "./replica-deps.ts";

/**
 * Detects that a master has opened a database without some writes that the log has, and has then
 * discarded their WAL. Such a database is consistent, so only its sequence numbers show the loss.
 * Returns the evidence as the end of a sentence, or undefined if there is none.
 *
 * In rare cases RocksDB uses sequence numbers again without a loss (`SequenceFloor` lists them).
 * The disk is then repaired although it was intact, which is safe.
 */
export async function findLostWrites(
  { fs, layout, folders }: Pick<ReplicaDeps, "fs" | "layout" | "folders">,
  { location, state, manifestNumber }: LocalDatabase,
  { files, sequences }: FileSet,
): Promise<string | undefined> {
  const shipped = [...files.keys()]
    .filter((path) => databaseOf(path) === location.name)
    .flatMap((path) => layout.nameOf(path) ?? []);
  const shippedWals = shipped.flatMap((name) => (name.type === "wal" ? [name.number] : []));
  if (shippedWals.length === 0) return undefined;

  const newest = Math.max(...shippedWals);
  const directory = location.walPath ?? location.path;
  // A WAL that is obsolete according to the MANIFEST is never replayed, even if a power failure
  // brings it back.
  const isKept = newest >= state.oldestWalToKeep();
  if (isKept && (await fs.stat(`${directory}/${walFileName(newest)}`)) !== undefined) {
    return undefined;
  }

  const last = BigInt(sequences.get(location.name) ?? 0);
  if (state.lastSequence < last) {
    return `has lost WAL ${newest} and ends with sequence number ${state.lastSequence}, but the log has reached ${last}`;
  }

  // RocksDB begins a new MANIFEST whenever it opens a database. So if the log has the current one,
  // the database was not opened since.
  if (shipped.some((name) => name.type === "manifest" && name.number === manifestNumber)) {
    return undefined;
  }

  // A flush of newer writes hides the loss from the MANIFEST, but the hard link in
  // `.metamaster/links/` retains their WAL.
  const next = await firstBatchAfter(fs, [directory, `${folders.links}/${location.name}`], newest);
  if (next === undefined || next.sequence > last) return undefined;
  return `begins WAL ${next.wal} with sequence number ${next.sequence}, but the log has reached ${last}`;
}

/**
 * Returns the WAL number and sequence number of the oldest write batch in the WALs of these
 * directories whose numbers are above `after`. Undefined if they have no batch.
 */
async function firstBatchAfter(
  fs: FileSystem,
  directories: readonly string[],
  after: number,
): Promise<{ readonly wal: number; readonly sequence: bigint } | undefined> {
  const wals: { file: string; fileNumber: number }[] = [];
  for (const directory of directories) {
    if ((await fs.stat(directory)) === undefined) continue;
    for (const fileNumber of await walNumbersFrom(fs, directory, after + 1)) {
      wals.push({ file: `${directory}/${walFileName(fileNumber)}`, fileNumber });
    }
  }

  for (const wal of wals.toSorted((a, b) => a.fileNumber - b.fileNumber)) {
    try {
      for await (const records of readWal(fs, new WalCursor(wal))) {
        if (records.length > 0) return { wal: wal.fileNumber, sequence: records.sequence(0) };
      }
    } catch (error) {
      // `verify` may run beside a master, which deletes its WALs.
      if (!hasCode(error, "FileNotFound")) throw error;
    }
  }
  return undefined;
}
