import { constants, type BigIntStats } from "node:fs";
import { link, open, readdir, rename, stat, unlink, type FileHandle } from "node:fs/promises";
import { dirname, join } from "node:path";
import { pathToFileURL } from "node:url";
import type { Clock } from "../../base/clock.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Random } from "../../base/random.ts";
import type {
  Bucket,
  ByteSource,
  CallOptions,
  GetOptions,
  ListOptions,
  ListPage,
} from "../bucket.ts";
import { bytesSource, readExactly } from "../byte-source.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { DurableDirectories, syncDirectory } from "./durable-directories.ts";
import {
  bucketClosed,
  bucketTimeout,
  objectTooLarge,
  type ErrorContext,
} from "../bucket-errors.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";
import { fileBucketError } from "./file-bucket-errors.ts";
import { FileListing } from "./file-listing.ts";
import { followFolder, type FolderAccess } from "./folder-access.ts";
import { checkKeyPrefix, fullKey } from "../keys.ts";
import { checkGet, listLimit } from "../limits.ts";
import { ProgressWatch, type Transfer } from "../progress-watch.ts";
import { storeWorkMs, transferMs, type TransferConfig } from "../transfer.ts";

/** The location and the time limits of a `FileBucket`. */
export interface FileBucketConfig extends TransferConfig {
  /** The absolute path of an existing folder that contains only this bucket. */
  readonly root: string;
  /** A folder below the root, with a slash at its end, or "". */
  readonly prefix: string;
  /** The bucket removes temporary files that no process has written to for this time. */
  readonly temporaryMaxAgeMs: number;
}

/** What a `FileBucket` needs for its deadlines and for the names of temporary files. */
export interface FileBucketDeps {
  readonly clock: Clock;
  readonly random: Random;
}

/** The folder for files that are being written. Keys never contain `~`, so listings skip it. */
const temporaryFolder = "~tmp";
const copyBytes = 1 << 20;
/**
 * The flags for reading an object. Without O_NONBLOCK, a FIFO with the name of an object would
 * block a thread forever.
 */
const READ = constants.O_RDONLY | constants.O_NONBLOCK;

/**
 * A folder as a bucket, for several processes on one machine, or on several with a shared POSIX
 * file system (NFS).
 *
 * An object appears whole and synced, or not at all: the bucket writes a temporary file, syncs it,
 * links it (create) or renames it (replace) to the key's path, and syncs the folder. Then it
 * removes the temporary name. So a file with two names may not survive a power failure yet, and
 * readers sync its folder first.
 */
export class FileBucket implements Bucket {
  readonly url: string;
  readonly #config: FileBucketConfig;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #directories: DurableDirectories;
  readonly #listing: FileListing;
  readonly #watch: ProgressWatch;
  /**
   * The inode of the root folder when the bucket was opened. A different one means that the file
   * system was unmounted, or that the folder was replaced.
   */
  readonly #rootInode: bigint;
  /** The owner and the mode of the root folder when it was last checked. */
  #access: FolderAccess;
  #sweptMs: number | undefined;
  #closed = false;

  private constructor(config: FileBucketConfig, deps: FileBucketDeps, root: BigIntStats) {
    this.url = pathToFileURL(join(config.root, config.prefix)).href;
    this.#config = config;
    this.#clock = deps.clock;
    this.#random = deps.random;
    this.#watch = new ProgressWatch(deps.clock);
    this.#directories = new DurableDirectories(config.root);
    this.#rootInode = root.ino;
    this.#access = accessOf(root);
    this.#listing = new FileListing(config.root);
  }

  /**
   * Opens an existing folder as a bucket. Throws `BucketNotFound` (invalid) if the folder does not
   * exist, because creating it would make an unmounted bucket look like an empty one.
   */
  static async open(config: FileBucketConfig, deps: FileBucketDeps): Promise<FileBucket> {
    const found = await stat(config.root, { bigint: true }).catch((error: unknown) => {
      if (errnoOf(error) === "ENOENT") return undefined;
      throw fileBucketError(error, { url: pathToFileURL(config.root).href, operation: "list" });
    });
    if (found?.isDirectory() !== true) {
      const advice = `To start a new bucket, run: mkdir -p ${config.root}`;
      throw rootMissing(config.root, found === undefined, advice);
    }
    return new FileBucket(config, deps, found);
  }

  /**
   * Creates the object's file atomically with a hard link unless it exists, and syncs it to disk.
   */
  async putIfAbsent(
    key: string,
    body: Uint8Array,
    call: CallOptions,
  ): Promise<"created" | "exists"> {
    return this.#write("putIfAbsent", key, bytesSource(body), call, async (temporary, path) => {
      const won = await linkIfAbsent(temporary, path);
      // Sync also if the object exists, because the caller relies on it after a power failure.
      await syncDirectory(dirname(path));
      return won ? "created" : "exists";
    });
  }

  /** Creates or replaces the object's file atomically with a rename, and syncs it to disk. */
  async put(key: string, source: ByteSource, call: CallOptions): Promise<void> {
    await this.#write("put", key, source, call, async (temporary, path) => {
      await rename(temporary, path);
      await syncDirectory(dirname(path));
    });
  }

  /**
   * Reads an object or a range of it, or returns undefined if it doesn't exist. Syncs its folder
   * first if the writer may not have done so yet. Throws `ObjectTooLarge` above `maxBytes`.
   */
  async get(key: string, call: GetOptions): Promise<Uint8Array | undefined> {
    const path = this.#path(key);
    checkGet(call);
    const { maxBytes, range } = call;
    const ms = transferMs(this.#config, range?.length ?? maxBytes);
    const context: ErrorContext = { url: this.url, operation: "get", key };
    return this.#transfer(
      { context, part: range?.offset ?? "" },
      call,
      ms,
      async (_, onProgress) => {
        const handle = await this.#unlessMissing(open(path, READ));
        if (handle === undefined) return undefined;
        try {
          const { size, nlink, isFile } = await statOf(handle);
          if (!isFile) return undefined;
          if (nlink > 1) await syncDirectory(dirname(path));

          const offset = range?.offset ?? 0;
          const length = Math.max(0, Math.min(range?.length ?? size, size - offset));
          if (length > maxBytes) throw objectTooLarge(this.url, key, length, maxBytes);
          return await readFully(handle, offset, length, onProgress);
        } finally {
          await handle.close();
        }
      },
    );
  }

  /**
   * Returns the object's size in bytes, or undefined if it doesn't exist. Syncs its folder first if
   * the writer may not have done so yet.
   */
  async head(key: string, call: CallOptions): Promise<number | undefined> {
    const path = this.#path(key);
    return this.#run(
      { url: this.url, operation: "head", key },
      call,
      this.#config.callMs,
      async () => {
        const found = await this.#unlessMissing(stat(path));
        if (found?.isFile() !== true) return undefined;
        if (found.nlink > 1) await syncDirectory(dirname(path));
        return found.size;
      },
    );
  }

  /**
   * Lists one page of objects in byte order. Throws if the bucket's folder is gone or was replaced.
   */
  async list(prefix: string, call: ListOptions): Promise<ListPage> {
    checkKeyPrefix(prefix);
    const own = this.#config.prefix;
    const startAfter = call.startAfter === undefined ? undefined : own + call.startAfter;
    const query = { prefix: own + prefix, startAfter, limit: listLimit(call) };
    return this.#run(
      { url: this.url, operation: "list", key: prefix },
      call,
      this.#config.callMs,
      async (signal) => {
        await this.#checkRoot();
        const { objects, more } = await this.#listing.page(query, signal);
        // If the bucket was unmounted during the listing, the page may lack objects.
        await this.#checkRoot();
        return {
          objects: objects.map((object) => ({ ...object, key: object.key.slice(own.length) })),
          more,
        };
      },
    );
  }

  /** Deletes the object's file and syncs its folder. Succeeds also if the file doesn't exist. */
  async delete(key: string, call: CallOptions): Promise<void> {
    const path = this.#path(key);
    await this.#run(
      { url: this.url, operation: "delete", key },
      call,
      this.#config.callMs,
      async () => {
        const removed = await this.#unlessMissing(unlink(path).then(() => true));
        if (removed === true) await syncDirectory(dirname(path));
      },
    );
  }

  /** Makes all later calls throw `BucketClosed`. */
  async close(): Promise<void> {
    this.#closed = true;
  }

  /** Returns the path of an object's file. Throws `BucketKeyInvalid`. */
  #path(key: string): string {
    return join(this.#config.root, fullKey(this.#config.prefix, key));
  }

  /**
   * Runs `work` under the call's abort signal and deadline (by default `defaultMs`), and converts
   * file system errors into bucket errors. Throws `BucketClosed` if the bucket is closed.
   */
  async #run<T>(
    context: ErrorContext,
    call: CallOptions,
    defaultMs: number,
    work: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    if (this.#closed) throw bucketClosed(this.url);
    const ms = call.deadlineMs ?? defaultMs;
    const timeoutError = (): Error => bucketTimeout(context, ms);
    const deadline = { clock: this.#clock, signal: call.signal, ms, timeoutError };
    return withDeadline(deadline, async (signal) => {
      try {
        return await work(signal);
      } catch (error) {
        signal.throwIfAborted();
        throw fileBucketError(error, context);
      }
    });
  }

  /**
   * Runs a read or write under the call's deadline (by default `defaultMs`), and also aborts it if
   * it stops calling `onProgress`. Converts file system errors into bucket errors.
   */
  #transfer<T>(
    transfer: Omit<Transfer, "signal">,
    call: CallOptions,
    defaultMs: number,
    work: (signal: AbortSignal, onProgress: () => void) => Promise<T>,
  ): Promise<T> {
    return this.#run(transfer.context, call, defaultMs, (signal) =>
      this.#watch.run({ ...transfer, signal }, work),
    );
  }

  /**
   * Writes `source` to a temporary file, syncs it, and calls `place` to link or rename it to the
   * key's path. Returns the result of `place`, and always removes the temporary name.
   */
  async #write<T>(
    operation: "put" | "putIfAbsent",
    key: string,
    source: ByteSource,
    call: CallOptions,
    place: (temporary: string, path: string) => Promise<T>,
  ): Promise<T> {
    const path = this.#path(key);
    const ms = transferMs(this.#config, source.size);
    // A small write is not watched for stalls, because it shows no progress and has a short
    // deadline anyway.
    const workMs = source.size > copyBytes ? storeWorkMs(source.size) : Infinity;
    const transfer = { context: { url: this.url, operation, key }, workMs };

    return this.#transfer(transfer, call, ms, async (signal, onProgress) => {
      const [temporary, handle] = await this.#createTemporary();
      try {
        try {
          await followFolder(handle, this.#access);
          await copyTo(handle, source, signal, onProgress);
          await handle.sync();
          onProgress();
        } finally {
          await handle.close();
        }

        signal.throwIfAborted();
        // The folder could be another one by now: a restored copy, or the empty mount point.
        await this.#checkRoot();
        return await this.#inFolder(dirname(path), () => place(temporary, path));
      } finally {
        await unlink(temporary).catch((error: unknown) => {
          // It was renamed, or swept because this process was suspended for very long.
          if (errnoOf(error) !== "ENOENT") throw error;
        });
      }
    });
  }

  /**
   * Creates a temporary file with a random name, and returns its path and open handle. From time to
   * time it also deletes the temporary files that crashed processes have left.
   */
  async #createTemporary(): Promise<[string, FileHandle]> {
    const folder = join(this.#config.root, temporaryFolder);
    const path = join(folder, Buffer.from(this.#random.bytes(16)).toString("hex"));
    const handle = await this.#inFolder(folder, () => open(path, "wx", 0o600));
    await this.#deleteOldTemporaries(folder, handle);
    return [path, handle];
  }

  /**
   * Creates `folder` if necessary, and runs `work`. Repeats both once after ENOENT, because another
   * program may have removed the folder.
   */
  async #inFolder<T>(folder: string, work: () => Promise<T>): Promise<T> {
    try {
      await this.#directories.ensure(folder, this.#access);
      return await work();
    } catch (error) {
      if (errnoOf(error) !== "ENOENT") throw error;
    }

    await this.#checkRoot();
    this.#directories.forget();
    await this.#directories.ensure(folder, this.#access);
    return work();
  }

  /**
   * Deletes the temporary files that are older than `temporaryMaxAgeMs`, which crashed processes
   * have left. Does so at most once in that time. Ages are measured against the new file `fresh`,
   * because the file system may have another clock.
   */
  async #deleteOldTemporaries(folder: string, fresh: FileHandle): Promise<void> {
    const { temporaryMaxAgeMs } = this.#config;
    const nowMs = this.#clock.monotonicMs();
    if (this.#sweptMs !== undefined && nowMs - this.#sweptMs < temporaryMaxAgeMs) return;
    this.#sweptMs = nowMs;

    const { mtimeMs: now } = await fresh.stat();
    for (const name of await readdir(folder)) {
      if (!/^[0-9a-f]{32}$/.test(name)) continue;
      const path = join(folder, name);
      const found = await this.#unlessMissing(stat(path));
      if (found !== undefined && now - found.mtimeMs > temporaryMaxAgeMs) {
        await this.#unlessMissing(unlink(path));
      }
    }
  }

  /**
   * Returns the result of a file operation, or undefined if the file is missing. Throws if the
   * whole bucket is missing, for example because it was unmounted.
   */
  async #unlessMissing<T>(answer: Promise<T>): Promise<T | undefined> {
    try {
      return await answer;
    } catch (error) {
      const errno = errnoOf(error);
      if (errno !== "ENOENT" && errno !== "ENOTDIR") throw error;
      await this.#checkRoot();
      return undefined;
    }
  }

  /**
   * Throws `BucketNotFound` if the bucket's root folder is gone, and `BucketUnavailable` if it was
   * replaced or unmounted since the bucket was opened. Otherwise it records the folder's access.
   */
  async #checkRoot(): Promise<void> {
    const { root } = this.#config;
    const found = await stat(root, { bigint: true }).catch((error: unknown) => {
      if (errnoOf(error) === "ENOENT") return undefined;
      throw error;
    });
    if (found === undefined) {
      throw rootMissing(
        root,
        true,
        "If it was moved, move it back. If it is lost, see docs/operations/backups.md#what-have-you-lost.",
      );
    }
    if (found.ino !== this.#rootInode) throw rootReplaced(this.url, root);
    this.#access = accessOf(found);
  }
}

function accessOf({ uid, gid, mode }: BigIntStats): FolderAccess {
  return { uid: Number(uid), gid: Number(gid), mode: Number(mode) };
}

/**
 * Builds the `BucketNotFound` error for a root folder that is `absent`, or else not a directory.
 */
function rootMissing(root: string, absent: boolean, advice: string): MetaMasterError {
  const what = absent ? "does not exist" : "is not a directory";
  return new MetaMasterError("BucketNotFound", `The bucket folder ${root} ${what}.`, {
    hint: `Check that its file system is mounted. ${advice}`,
    details: { path: root },
  });
}

/** Builds the `BucketUnavailable` error for a root folder that was replaced or unmounted. */
function rootReplaced(url: string, root: string): MetaMasterError {
  return new MetaMasterError(
    "BucketUnavailable",
    `The folder of the bucket ${url} was replaced or unmounted while MetaMaster was running.`,
    {
      hint: `Mount its file system at ${root} again. If you replaced the folder on purpose, restart MetaMaster.`,
    },
  );
}

/**
 * Creates `path` as a hard link to our temporary file. Returns true if that worked, and false if a
 * regular file already has this path. Throws EISDIR if something else has it.
 *
 * Over NFS, link(2) may report EEXIST although it succeeded, because the request was sent twice.
 * The link count is reliable (see O_EXCL in open(2)).
 */
async function linkIfAbsent(temporary: string, path: string): Promise<boolean> {
  try {
    await link(temporary, path);
    return true;
  } catch (error) {
    const { nlink } = await stat(temporary);
    if (nlink > 1) return true;
    if (errnoOf(error) !== "EEXIST") throw error;
    if (!(await stat(path)).isFile()) {
      throw Object.assign(new Error(`${path} is a directory`), { code: "EISDIR" });
    }
    return false;
  }
}

/** Returns an open file's size and number of hard links, and whether it is a regular file. */
async function statOf(
  handle: FileHandle,
): Promise<{ size: number; nlink: number; isFile: boolean }> {
  const found = await handle.stat();
  return { size: found.size, nlink: found.nlink, isFile: found.isFile() };
}

/** Writes all of `source` to the open file, 1 MiB at a time, without syncing it. */
async function copyTo(
  handle: FileHandle,
  source: ByteSource,
  signal: AbortSignal,
  onProgress?: () => void,
): Promise<void> {
  const buffer = new Uint8Array(Math.min(copyBytes, source.size));
  for (let offset = 0; offset < source.size; offset += copyBytes) {
    signal.throwIfAborted();
    const length = Math.min(copyBytes, source.size - offset);
    const bytes = await readExactly(source, offset, length, buffer);
    for (let written = 0; written < bytes.length;) {
      const answer = await handle.write(bytes, written, bytes.length - written, offset + written);
      written += answer.bytesWritten;
      onProgress?.();
    }
  }
}

/**
 * Reads `length` bytes from `offset` of an open file. Returns fewer only if the file ends sooner.
 */
async function readFully(
  handle: FileHandle,
  offset: number,
  length: number,
  onProgress?: () => void,
): Promise<Uint8Array> {
  const bytes = new Uint8Array(length);
  for (let got = 0; got < length;) {
    const { bytesRead } = await handle.read(
      bytes,
      got,
      Math.min(copyBytes, length - got),
      offset + got,
    );
    onProgress?.();
    // Another program has truncated the object. The caller's digest check finds out.
    if (bytesRead === 0) return bytes.subarray(0, got);
    got += bytesRead;
  }
  return bytes;
}
