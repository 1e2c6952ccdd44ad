import { readSync, type BigIntStats } from "node:fs";
import type { FileHandle as NativeHandle } from "node:fs/promises";
import type { EntryKind, FileHandle, FileStat } from "../file-system.ts";
import { inMainThread } from "./main-thread.ts";
import { fileError } from "./node-file-errors.ts";
import { limitSync } from "./sync-limit.ts";

/**
 * Reads up to this size run in the main thread. The newest WAL records are in the page cache, so a
 * read takes microseconds; a round trip to the thread pool takes 0.1 to 0.3 ms.
 */
const SYNC_BYTES_MAX = 16 * 1024;

/** An open file of the operating system. */
export class NodeFileHandle implements FileHandle {
  readonly #native: NativeHandle;
  readonly #path: string;

  constructor(native: NativeHandle, path: string) {
    this.#native = native;
    this.#path = path;
  }

  /**
   * Fills `target` from `position`, up to the end of the file. Returns the number of bytes read.
   */
  async read(target: Uint8Array, position: number): Promise<number> {
    let done = 0;
    while (done < target.length) {
      const bytesRead = await this.#try("read", () =>
        this.#readSome(target.subarray(done), position + done),
      );
      if (bytesRead === 0) break;
      done += bytesRead;
    }
    return done;
  }

  /** Makes one read call, in the main thread if it is small. Returns the number of bytes read. */
  async #readSome(target: Uint8Array, position: number): Promise<number> {
    if (target.length <= SYNC_BYTES_MAX) {
      return await inMainThread(() =>
        readSync(this.#native.fd, target, 0, target.length, position),
      );
    }
    const { bytesRead } = await this.#native.read(target, 0, target.length, position);
    return bytesRead;
  }

  /** Writes all of `bytes` at `position`. After an error, a part may be written. */
  async write(bytes: Uint8Array, position: number): Promise<void> {
    let done = 0;
    while (done < bytes.length) {
      const { bytesWritten } = await this.#try("write to", () =>
        this.#native.write(bytes, done, bytes.length - done, position + done),
      );
      done += bytesWritten;
    }
  }

  truncate(size: number): Promise<void> {
    return this.#try("truncate", () => this.#native.truncate(size));
  }

  /** Flushes the file to the disk with fsync, or with fdatasync for `Data`. */
  sync(what?: "Data"): Promise<void> {
    return this.#try("sync", () =>
      limitSync(() => (what === "Data" ? this.#native.datasync() : this.#native.sync())),
    );
  }

  async stat(): Promise<FileStat> {
    return toStat(await this.#try("stat", () => this.#native.stat({ bigint: true })));
  }

  close(): Promise<void> {
    return this.#try("close", () => this.#native.close());
  }

  /** Runs `act`, and turns its error into a `MetaMasterError`: "Could not <doing> <path>". */
  async #try<T>(doing: string, act: () => Promise<T>): Promise<T> {
    try {
      return await act();
    } catch (error) {
      throw fileError(error, doing, this.#path);
    }
  }
}

/** Returns the kind of file that one of Node's stat results or directory entries describes. */
export function kindOf(
  entry: Pick<BigIntStats, "isFile" | "isDirectory" | "isSymbolicLink">,
): EntryKind {
  if (entry.isFile()) return "file";
  if (entry.isDirectory()) return "directory";
  return entry.isSymbolicLink() ? "link" : "other";
}

/** Converts Node's stat result to a `FileStat`. */
export function toStat(stats: BigIntStats): FileStat {
  const kind = kindOf(stats);
  return {
    size: Number(stats.size),
    modifiedNs: stats.mtimeNs,
    // Without statx, Node.js reports the time of the last change instead.
    bornNs: stats.birthtimeNs === stats.ctimeNs ? undefined : stats.birthtimeNs,
    inode: stats.ino,
    device: stats.dev,
    links: Number(stats.nlink),
    permissions: Number(stats.mode & 0o7777n),
    owner: { uid: Number(stats.uid), gid: Number(stats.gid) },
    kind,
  };
}
