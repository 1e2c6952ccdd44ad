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
  /** By inode, so that a new name is no change. */
  #stats: ReadonlyMap<bigint, FileStat> | undefined;
  #paths: ReadonlySet<string> = new Set();

  constructor(deps: SyncedFilesDeps) {
    this.#deps = deps;
    this.#crashDumps = new CrashDumps(deps.fs);
  }

  /** The number of files that the last call has compared. */
  get count(): number {
    return this.#paths.size;
  }

  /** The changes since the last call. The first call finds none. */
  async next(): Promise<FileChange[]> {
    const { fs, dataDirectory, isReplicated } = this.#deps;
    const isWanted = (path: string, isDirectory: boolean, isInDatabase: boolean): boolean =>
      path !== ".metamaster" &&
      (isDirectory ||
        (parseFileName(posix.basename(path))?.type ?? "wal") === "wal" ||
        (!isInDatabase && isTableOrBlob(path))) &&
      isReplicated(path, isDirectory);
    const files = new Map<string, FileStat>();
    const newestWals = new Map<string, number>();
    for await (const { path, stat } of walkFiles(fs, dataDirectory, isWanted)) {
      // A checkpoint begins with links to the tables of its database.
      if (stat.kind !== "file" || (stat.links > 1 && isTableOrBlob(path))) continue;
      // A dump is neither a write that lacks its sync, nor proof that writes reach a file.
      if (await this.#crashDumps.isDump(`${dataDirectory}/${path}`, stat)) continue;
      files.set(path, stat);
      const directory = posix.dirname(path);
      newestWals.set(directory, Math.max(newestWals.get(directory) ?? 0, walNumber(path) ?? 0));
    }
    const changes: FileChange[] = [];
    for (const [path, { inode, size, modifiedNs }] of this.#stats === undefined ? [] : files) {
      const before = this.#stats?.get(inode);
      const wal = walNumber(path);
      if (wal !== undefined && size === COMPRESSION_RECORD_BYTES) continue;
      // RocksDB touches a WAL when it closes it, and writes a recycled one in place.
      const isClosed = wal !== undefined && wal !== newestWals.get(posix.dirname(path));
      const isTouched = size > 0 && !isClosed && modifiedNs !== before?.modifiedNs;
      if (size > (before?.size ?? 0) || isTouched)
        changes.push({ path, inode, isWal: wal !== undefined, isNew: !this.#paths.has(path) });
    }
    this.#stats = new Map([...files.values()].map((stat) => [stat.inode, stat]));
    this.#paths = new Set(files.keys());
    return changes;
  }
}

/** Reads a WAL's number from its path. Undefined for any other file. */
export function walNumber(path: string): number | undefined {
  const name = parseFileName(posix.basename(path));
  return name?.type === "wal" ? name.number : undefined;
}
