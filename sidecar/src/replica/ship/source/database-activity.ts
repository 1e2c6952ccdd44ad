import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import { InfoLogScanner, type InfoLogResult } from "../../../rocksdb/info-log.ts";
import { directoriesOf, type DatabaseLocation } from "../../disk/files/layout.ts";
import type { Listings } from "../../disk/files/listing.ts";

/**
 * How many files of a kind are examined. File numbers only grow, so the files that RocksDB still
 * writes are among the newest.
 */
const NEWEST_MAX = 64;
/** The most bytes that are read from the end of a `LOG`. RocksDB writes little after an error. */
const LOG_BYTES_MAX = 1 << 20;

/** A summary of a database's newest files of one kind. */
export interface NewestFiles {
  /** The last modification, in ms since 1970, or `-Infinity` if there is no such file. */
  readonly wallMs: number;
  /** The total size of the files. */
  readonly bytes: number;
}

/** When and how much the master has written to the database in the directory `path`. */
export interface DatabaseWrites {
  readonly path: string;
  readonly wals: NewestFiles;
  /** Tables and blob files. */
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

/**
 * Observes the master's writes and RocksDB's background errors. It reads only local files, so it
 * also works while shipping waits for the bucket.
 */
export class DatabaseActivity {
  readonly #deps: Deps;
  /** How far each database's `LOG` file was read, by the path of the database. */
  readonly #logs = new Map<string, InfoLog>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /**
   * Returns for each database the last modification time and the total size of its newest WALs, and
   * the same for its newest tables.
   */
  async writes(): Promise<DatabaseWrites[]> {
    const all: DatabaseWrites[] = [];
    for (const { location } of this.#deps.databases()) {
      const wals: NumberedFile[] = [];
      const tables: NumberedFile[] = [];
      for (const directory of directoriesOf([location])) {
        for (const { name } of await this.#deps.listings.list(directory)) {
          const file = parseFileName(name);
          if (file?.type !== "wal" && file?.type !== "table" && file?.type !== "blob") continue;
          (file.type === "wal" ? wals : tables).push({ directory, name, number: file.number });
        }
      }

      const { path } = location;
      all.push({ path, wals: await this.#newest(wals), tables: await this.#newest(tables) });
    }
    return all;
  }

  /**
   * Reads the new lines of each database's `LOG` file, and returns what they show about RocksDB's
   * background errors since the last call, by the path of the database. Calls must not overlap.
   *
   * Databases without a usable `LOG` are left out, and read errors go to `onUnreadable`. A `LOG`
   * that was last modified before `sinceWallMs` is ignored, because an earlier run wrote it.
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

  /**
   * Feeds the new complete lines of a database's `LOG` to its scanner, at most the last
   * `LOG_BYTES_MAX` bytes. Starts over if the file was replaced or truncated.
   */
  async #scan(path: string, { inode, size }: FileStat): Promise<void> {
    let infoLog = this.#logs.get(path);
    if (infoLog?.inode !== inode || size < infoLog.offset) {
      infoLog = { inode, scanner: new InfoLogScanner(), offset: 0 };
      this.#logs.set(path, infoLog);
    }
    if (size === infoLog.offset) return;

    const start = Math.max(infoLog.offset, size - LOG_BYTES_MAX);
    const bytes = Buffer.alloc(size - start);
    const file = await this.#deps.fs.open(`${path}/LOG`, "read");
    try {
      const bytesRead = await file.read(bytes, start);
      const end = bytes.subarray(0, bytesRead).lastIndexOf("\n") + 1;
      for (const line of bytes.toString("utf8", 0, end).split("\n")) infoLog.scanner.add(line);
      infoLog.offset = start + end;
    } finally {
      await file.close();
    }
  }

  /** Returns the last modification time and the total size of the highest-numbered files. */
  async #newest(files: readonly NumberedFile[]): Promise<NewestFiles> {
    let wallMs = -Infinity;
    let bytes = 0;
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

/** Returns the file's modification time in milliseconds since 1970. */
function wallMsOf({ modifiedNs }: FileStat): number {
  return Number(modifiedNs / 1_000_000n);
}
