import { databaseOf } from "../../log/format/database-name.ts";
import { walFileName } from "../../rocksdb/file-names.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import type { LocalDatabase } from "./database/local-database.ts";
import type { ReplicaDeps } from "./replica-deps.ts";

/**
 * Finds out whether a master has opened a database without writes that the image has, and has then
 * given up their WAL. The database is consistent in that case. Returns what shows it.
 *
 * In rare cases RocksDB uses sequence numbers again without a loss (`SequenceFloor` lists them).
 * The disk is then repaired although it was intact, which is safe.
 */
export async function findLostWrites(
  { fs, layout }: Pick<ReplicaDeps, "fs" | "layout">,
  { location, state }: LocalDatabase,
  { files, sequences }: ImageState,
): Promise<string | undefined> {
  const shipped = [...files.keys()].flatMap((path) => {
    const name = databaseOf(path) === location.name ? layout.nameOf(path) : undefined;
    return name?.type === "wal" ? [name.number] : [];
  });
  const newest = Math.max(...shipped);
  const directory = location.walPath ?? location.path;
  if (shipped.length === 0) return undefined;
  // A WAL that the MANIFEST has given up is never replayed, even if a power failure brings it back.
  const isKept = newest >= state.oldestWalToKeep();
  if (isKept && (await fs.stat(`${directory}/${walFileName(newest)}`)) !== undefined)
    return undefined;
  const last = BigInt(sequences.get(location.name) ?? 0);
  if (state.lastSequence >= last) return undefined;
  return `ends with sequence number ${state.lastSequence} without WAL ${newest}, and the log with ${last}`;
}
