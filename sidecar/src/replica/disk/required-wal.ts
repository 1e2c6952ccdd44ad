import { newestOptions, parseFileName, walFileName } from "../../rocksdb/file-names.ts";
import { OPTIONS_BYTES_MAX, verifiesWals } from "../../rocksdb/options-file.ts";
import type { DiskFileSet } from "./disk-file-set.ts";
import type { FileSystem } from "../../base/file-system.ts";
import type { DatabaseLocation } from "./files/layout.ts";

/** The file number of an added WAL. The first MANIFEST has this number, so no real WAL has it. */
const UNUSED_NUMBER = 1;

/**
 * Creates an empty WAL in each database that has none and uses `track_and_verify_wals`.
 *
 * The log has no empty WALs, but with that option RocksDB refuses a database without a WAL file
 * (db/db_impl/db_impl_open.cc, `Recover`). RocksDB deletes the empty WAL when it opens the
 * database.
 */
export async function addRequiredWals(
  fs: FileSystem,
  disk: DiskFileSet,
  databases: readonly DatabaseLocation[],
): Promise<void> {
  for (const { path, walPath = path } of databases) {
    if ((await fs.stat(path))?.kind !== "directory") continue;
    const name = newestOptions(await fs.list(path));
    if (name === undefined || (await fs.stat(walPath))?.kind !== "directory") continue;
    if ((await fs.list(walPath)).some((file) => parseFileName(file.name)?.type === "wal")) continue;
    const options = `${path}/${name}`;
    if (!verifiesWals(await fs.readFile(options, OPTIONS_BYTES_MAX))) continue;

    const wal = `${walPath}/${walFileName(UNUSED_NUMBER)}`;
    const access = (await fs.stat(options)) ?? {};
    await disk.staging.replace(disk.directories, wal, new Uint8Array(0), access);
  }
}
