import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import { InfoLogScanner, type InfoLogResult } from "../../../rocksdb/info-log.ts";
import { directoriesOf, type DatabaseLocation } from "../../disk/files/layout.ts";
import type { Listings } from "../../disk/files/listing.ts";

/** File numbers only grow, so the files that RocksDB still writes are among the newest. */
const NEWEST_MAX = 64;
/** RocksDB writes little after an error, so the end of a `LOG` is enough. */
const LOG_BYTES_MAX = 1 << 20;

export interface NewestFiles {
  /** The last modification, in ms since 1970. `-Infinity`: there is no such file. */
  readonly wallMs: number;
  readonly bytes: number;
}

export interface DatabaseWrites {
  readonly path: string;
  readonly wals: NewestFiles;
  /** With the blob files. */
  readonly tables: NewestFiles;
}

interface Deps {
  readonly fs: FileSystem;
  readonly listings: Listings;
  readonly databases: () => readonly { readonly location: DatabaseLocation }[];
}

interface InfoLog {
  readonly inode: bigint;
  readonly scanner: InfoLogScanner;
  offset: number;
}

/** What the master does with its databases. It needs no bucket, and no round of the shipper. */
export class DatabaseActivity {
  readonly #deps: Deps;
  /** By the path of the database. */
  readonly #logs = new Map<string, InfoLog>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  async writes(): Promise<DatabaseWrites[]> {
    const all: DatabaseWrites[] = [];
    for (const { location } of this.#deps.databases()) {
      const [wals, tables]: [NumberedFile[], NumberedFile[]] = [[], []];
      for (const directory of directoriesOf([location]))
        for (const { name } of await this.#deps.listings.list(directory)) {
          const file = parseFileName(name);
          if (file?.type !== "wal" && file?.type !== "table" && file?.type !== "blob") continue;
          (file.type === "wal" ? wals : tables).push({ directory, name, number: file.number });
        }
      const { path } = location;
      all.push({ path, wals: await this.#newest(wals), tables: await this.#newest(tables) });
    }
    return all;
  }

  /**
   * What each database's `LOG` shows since the last call, by its path. It lacks those without a
   * usable one. A `LOG` from before `sinceWallMs` belongs to an earlier run. Not for concurrent
   * calls.
   */
  async backgroundErrors(
    sinceWallMs: number,
    onUnreadable: (error: unknown) => void,
  ): Promise<Map<string, InfoLogResult>> {
    const paths = new Set(this.#deps.databases().map(({ location }) => location.path));
    for (const path of this.#logs.keys()) if (!paths.has(path)) this.#logs.delete(path);
    const results = new Map<string, InfoLogResult>();
    for (const path of paths) {
      try {
        const stat = await this.#deps.fs.stat(`${path}/LOG`);
        if (stat?.kind !== "file" || wallMsOf(stat) < sinceWallMs) continue;
        await this.#scan(path, stat);
        const result = this.#logs.get(path)?.scanner.take();
        if (result !== undefined) results.set(path, result);
      } catch (error) {
        onUnreadable(error);
      }
    }
    return results;
  }

  async #scan(path: string, { inode, size }: FileStat): Promise<void> {
    let log = this.#logs.get(path);
    if (log?.inode !== inode || size < log.offset)
      this.#logs.set(path, (log = { inode, scanner: new InfoLogScanner(), offset: 0 }));
    if (size === log.offset) return;
    const start = Math.max(log.offset, size - LOG_BYTES_MAX);
    const bytes = Buffer.alloc(size - start);
    const file = await this.#deps.fs.open(`${path}/LOG`, "read");
    try {
      const end = bytes.subarray(0, await file.read(bytes, start)).lastIndexOf("\n") + 1;
      for (const line of bytes.toString("utf8", 0, end).split("\n")) log.scanner.add(line);
      log.offset = start + end;
    } finally {
      await file.close();
    }
  }

  async #newest(files: readonly NumberedFile[]): Promise<NewestFiles> {
    let [wallMs, bytes] = [-Infinity, 0];
    const newest = files.toSorted((a, b) => b.number - a.number).slice(0, NEWEST_MAX);
    for (const { directory, name } of newest) {
      const stat = await this.#deps.fs.stat(`${directory}/${name}`);
      if (stat === undefined) continue;
      wallMs = Math.max(wallMs, wallMsOf(stat));
      bytes += stat.size;
    }
    return { wallMs, bytes };
  }
}

interface NumberedFile {
  readonly directory: string;
  readonly name: string;
  readonly number: number;
}

function wallMsOf({ modifiedNs }: FileStat): number {
  return Number(modifiedNs / 1_000_000n);
}
