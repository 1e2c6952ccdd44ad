import { basename } from "node:path";
import type { FileSystem } from "../../base/file-system.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { hasTwoPhaseCommit } from "./database/newest-options.ts";
import { readWalHead } from "./database/wal-end.ts";
import { copyFile } from "./files/copy-file.ts";
import { PRIVATE_DIRECTORY } from "./files/file-access.ts";
import type { DatabaseLocation } from "./files/layout.ts";
import { QuarantineFolder } from "./files/quarantine-folder.ts";
import type { ReplicaDeps } from "./replica-deps.ts";

/** A WAL whose first write batch is incomplete or damaged. */
export interface TornWal {
  readonly path: string;
  /** Where the incomplete record begins. */
  readonly wholeEnd: number;
  /** Complete records may follow the incomplete one. RocksDB would not replay them. */
  readonly hasMore: boolean;
}

/**
 * Returns the WALs whose first batch is incomplete or damaged, in databases with two-phase commit.
 *
 * RocksDB keeps such a WAL and can't record where its recovery stopped. So every later start stops
 * there too, and drops all newer WALs or refuses the database (db/db_impl/db_impl_open.cc,
 * `RecoverLogFiles`).
 */
export async function findTornWals(
  fs: FileSystem,
  databases: readonly DatabaseLocation[],
): Promise<TornWal[]> {
  const found: TornWal[] = [];
  for (const { path: directory, walPath = directory } of databases) {
    if ((await fs.stat(directory))?.kind !== "directory") continue;
    if (!(await hasTwoPhaseCommit(fs, directory))) continue;
    if ((await fs.stat(walPath))?.kind !== "directory") continue;

    for (const { name } of await fs.list(walPath)) {
      const parsed = parseFileName(name);
      if (parsed?.type !== "wal") continue;
      const path = `${walPath}/${name}`;
      const file = await fs.open(path, "read");
      try {
        const { size } = await file.stat();
        const { state, last, wholeEnd } = await readWalHead(file, path, parsed.number, size);
        // A power failure can also leave a hole in what was not synced.
        const hasMore = state.kind === "corrupt";
        if ((hasMore || state.kind === "torn") && last === undefined) {
          found.push({ path, wholeEnd, hasMore });
        }
      } finally {
        await file.close();
      }
    }
  }
  return found;
}

/**
 * Durably truncates each WAL before its incomplete record, and logs a warning. If complete records
 * may follow, it first copies the WAL to quarantine. Call it while no master runs, and after the
 * disk was compared with the log.
 */
export async function truncateTornWals(
  replica: ReplicaDeps,
  wals: readonly TornWal[],
): Promise<void> {
  const { fs, logger } = replica;
  for (const { path, wholeEnd, hasMore } of wals) {
    const copy = hasMore ? await keepCopy(replica, path) : undefined;
    const file = await fs.open(path, "readWrite");
    try {
      await file.truncate(wholeEnd);
      await file.sync();
    } finally {
      await file.close();
    }
    logger.warn(
      { path, offset: wholeEnd, copy },
      `Removed an incomplete record from the end of ${path}, so that RocksDB replays the WALs after it`,
    );
  }
}

/** Durably copies a WAL into a new quarantine directory, and returns the path of the copy. */
async function keepCopy({ fs, clock, folders }: ReplicaDeps, path: string): Promise<string> {
  const folder = new QuarantineFolder(fs, folders.quarantine);
  const directory = await folder.unusedPath("wal", clock.wallMs());
  await folder.create(directory, PRIVATE_DIRECTORY);
  const copy = `${directory}/${basename(path)}`;
  await copyFile(fs, path, copy);
  await fs.syncDirectory(directory);
  return copy;
}
