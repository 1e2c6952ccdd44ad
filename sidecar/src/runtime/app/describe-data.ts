import type { FileSystem } from "../../base/file-system.ts";
import { approximateSize } from "../config/units.ts";
import { databasePath } from "../../log/format/database-name.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { WalCursor } from "../../rocksdb/wal-cursor.ts";
import { directoriesOf, type DatabaseLocation } from "../../replica/disk/files/layout.ts";
import { ParsedManifests } from "../../replica/disk/database/parsed-manifests.ts";
import { readLocalDatabase } from "../../replica/disk/database/local-database.ts";
import { EMPTY_FILE_SET } from "../../log/format/file-set.ts";
import { listDataDirectory } from "../../replica/disk/local-files.ts";
import type { ReplicaDeps } from "../../replica/disk/replica-deps.ts";
import { readWal } from "../../replica/disk/database/read-wal.ts";

/**
 * Returns a sentence that lists each database on this disk, with its size and its last sequence
 * number. Never rejects: if the data directory can't be listed, the sentence says that no database
 * was found.
 */
export async function describeData(
  replica: Pick<ReplicaDeps, "fs" | "clock" | "layout">,
): Promise<string> {
  const { fs } = replica;
  const listing = await listDataDirectory(replica, EMPTY_FILE_SET).catch(() => undefined);
  const databases = listing?.databases ?? [];
  if (databases.length === 0) return "No database was found on this disk.";

  const parts: string[] = [];
  for (const location of databases) {
    const figures = await describeDatabase(fs, location).catch(() => "of unknown size");
    parts.push(`${databasePath(location.name) || location.path} (${figures})`);
  }
  return `This disk has ${parts.join(", ")}.`;
}

/**
 * Reads a database's MANIFEST and WALs, and returns a phrase with the total size of its files and
 * its last sequence number.
 */
async function describeDatabase(fs: FileSystem, location: DatabaseLocation): Promise<string> {
  let bytes = 0;
  const deps = { fs, manifests: new ParsedManifests(fs) };
  let last = (await readLocalDatabase(deps, location))?.state.lastSequence ?? 0n;
  for (const directory of directoriesOf([location])) {
    if ((await fs.stat(directory)) === undefined) continue;
    for (const { name, kind } of await fs.list(directory)) {
      if (kind !== "file") continue;
      const file = `${directory}/${name}`;
      const parsed = parseFileName(name);
      bytes += (await fs.stat(file))?.size ?? 0;
      if (parsed?.type !== "wal") continue;
      for await (const records of readWal(fs, new WalCursor({ fileNumber: parsed.number, file }))) {
        const sequence = records.length === 0 ? 0n : records.lastSequence(records.length - 1);
        if (sequence > last) last = sequence;
      }
    }
  }

  return `${approximateSize(bytes)}, writes up to sequence number ${last}`;
}
