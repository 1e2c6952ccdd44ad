import { posix } from "node:path";
import type { FileStat } from "../../base/file-system.ts";
import { CrashDumps } from "../../replica/disk/files/crash-dumps.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { isTableOrBlob, type SyncedFilesDeps } from "./synced-files.ts";
import { walkFiles } from "./walk-files.ts";

/**
 * With `wal_compression`, RocksDB begins each WAL with a record of this size, and doesn't sync it
 * (db/log_writer.cc, AddCompressionTypeRecord). A record with a write is longer.
 */
const COMPRESSION_RECORD_BYTES = 11;

/** A WAL or an extra file that was written between two scans. */
export interface FileChange {
  /** Relative to the data directory. */
  readonly path: string;
  readonly inode: bigint;
  readonly isWal: boolean;
  /** No file had this path before. */
  readonly isNew: boolean;
}

/**
 * Finds the WALs and extra files that have changed. RocksDB syncs its other files itself before it
 * depends on them.
 */
export class FileChanges {
  readonly #deps: SyncedFilesDeps;
  readonly #crashDumps: CrashDumps;
  /** The files of the last scan. The key is the inode, so that a rename is not a change. */
  #stats: ReadonlyMap<bigint, FileStat> | undefined;
  #paths: ReadonlySet<string> = new Set();

  constructor(deps: SyncedFilesDeps) {
    this.#deps = deps;
    this.#crashDumps = new CrashDumps(deps.fs);
  }

  /** Returns the number of files that the last scan compared. */
  get count(): number {
    return this.#paths.size;
  }

  /**
   * Scans the data directory, returns the replicated WALs and extra files that were written since
   * the last scan, and remembers the new state. The first scan returns no changes.
   */
  async scan(): Promise<FileChange[]> {
    const { fs, dataDirectory, isReplicated } = this.#deps;
    const isWanted = (path: string, isDirectory: boolean, isInDatabase: boolean): boolean =>
      path !== ".metamaster" &&
      (isDirectory || isWalOrExtraFile(path, isInDatabase)) &&
      isReplicated(path, isDirectory);

    const files = new Map<string, FileStat>();
    const newestWals = new Map<string, number>();
    for await (const { path, stat } of walkFiles(fs, dataDirectory, isWanted)) {
      // Skip hard links to tables, with which a RocksDB checkpoint begins.
      if (stat.kind !== "file" || (stat.links > 1 && isTableOrBlob(path))) continue;
      // A dump is neither a write that lacks its sync, nor proof that writes reach a file.
      if (await this.#crashDumps.isDump(`${dataDirectory}/${path}`, stat)) continue;
      files.set(path, stat);
      const directory = posix.dirname(path);
      newestWals.set(directory, Math.max(newestWals.get(directory) ?? 0, walNumber(path) ?? 0));
    }

    const changes = this.#stats === undefined ? [] : this.#changesIn(files, newestWals);
    this.#stats = new Map([...files.values()].map((stat) => [stat.inode, stat]));
    this.#paths = new Set(files.keys());
    return changes;
  }

  /**
   * Returns those of `files` that were written since the last scan. `newestWals` has the highest
   * WAL number of each directory. A WAL other than the newest counts only if it has grown, and one
   * that has only the size of a compression record never counts.
   */
  #changesIn(
    files: ReadonlyMap<string, FileStat>,
    newestWals: ReadonlyMap<string, number>,
  ): FileChange[] {
    const changes: FileChange[] = [];
    for (const [path, { inode, size, modifiedNs }] of files) {
      const before = this.#stats?.get(inode);
      const wal = walNumber(path);
      if (wal !== undefined && size === COMPRESSION_RECORD_BYTES) continue;
      // RocksDB touches a WAL when it closes it, and writes a recycled one in place.
      const isClosed = wal !== undefined && wal !== newestWals.get(posix.dirname(path));
      const isTouched = size > 0 && !isClosed && modifiedNs !== before?.modifiedNs;
      if (size > (before?.size ?? 0) || isTouched) {
        changes.push({ path, inode, isWal: wal !== undefined, isNew: !this.#paths.has(path) });
      }
    }
    return changes;
  }
}

/** Returns whether the path is that of a WAL or an extra file, such as a table outside a database. */
function isWalOrExtraFile(path: string, isInDatabase: boolean): boolean {
  const type = parseFileName(posix.basename(path))?.type;
  return type === undefined || type === "wal" || (!isInDatabase && isTableOrBlob(path));
}

/** Reads a WAL's number from its path. Undefined for any other file. */
export function walNumber(path: string): number | undefined {
  const name = parseFileName(posix.basename(path));
  return name?.type === "wal" ? name.number : undefined;
}
