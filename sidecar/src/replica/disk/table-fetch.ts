import { identityOf } from "./file-digests.ts";
import { createHash, type Hash } from "node:crypto";
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { MetaMasterError, hasCode, isKind, messageOf } from "../../base/errors.ts";
import type { FileHandle, FileSystem } from "../../base/file-system.ts";
import { freeMemory } from "../../base/system/free-memory.ts";
import { sha256Hex } from "../../base/sha256.ts";
import type { Logger } from "../../base/logger.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { MIB, type Digest } from "../../log/format/entry.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import { PRIVATE_DIRECTORY, PRIVATE_FILE } from "./files/file-access.ts";
import type { LocalFolders } from "./files/local-folders.ts";
import { RangePool } from "./range-pool.ts";
import { DOWNLOAD_NAME, removeNamed } from "./files/own-folders.ts";

/** The limits on the memory and the parallelism of downloads. */
export interface FetchConfig {
  /** Size of one request for a part of a larger object. */
  readonly rangeBytes: number;
  /**
   * How many ranges may be in memory for all files together. The memory limit is this number times
   * `rangeBytes`.
   */
  readonly parallelRanges: number;
  /** Files that are downloaded at the same time. */
  readonly parallelFiles: number;
}

export const fetchDefaults: FetchConfig = {
  rangeBytes: 8 * MIB,
  parallelRanges: 8,
  parallelFiles: 4,
};

/** An object to download from the bucket, with the size and digest that it must have. */
export interface FetchRequest {
  readonly key: string;
  readonly size: number;
  readonly sha256: Digest;
  /**
   * The most ranges of this file to download at a time. The limit ends when a caller without one
   * asks for the same file.
   */
  readonly rangesMax?: number;
}

export interface FetchDeps {
  readonly fs: FileSystem;
  readonly bucket: Bucket;
  readonly folders: LocalFolders;
  readonly logger: Logger;
  /** Called whenever a download has received bytes. */
  readonly onReceived?: (() => void) | undefined;
}

const REREAD_BYTES = MIB;

/** How often a file is downloaded before it counts as damaged in the bucket. */
const ATTEMPTS_MAX = 3;

/**
 * Downloads tables to `.metamaster/incoming/<sha256>`. A file gets this name only after its digest
 * was verified and its bytes are durable. An interrupted download is resumed. A corrupt object is
 * downloaded up to `ATTEMPTS_MAX` times.
 */
export class TableFetcher {
  readonly #deps: FetchDeps;
  readonly #config: FetchConfig;
  readonly #pool: RangePool;
  readonly #running = new Map<Digest, Promise<string>>();
  /** The downloads in `#running` for which `rangesMax` doesn't apply. */
  readonly #unlimited = new Set<Digest>();
  /** The identities of the files that this object has verified. */
  readonly #downloaded = new Map<Digest, string>();
  /**
   * A counter that grows while any download advances. It only shows progress, because a byte may
   * count more than once.
   */
  receivedBytes = 0;

  constructor(deps: FetchDeps, config: FetchConfig = fetchDefaults) {
    this.#deps = deps;
    this.#config = config;
    this.#pool = new RangePool(config.parallelRanges);
  }

  /**
   * Downloads an object to `.metamaster/incoming/`, and returns the path of the verified, durable
   * file. Reuses a finished or running download of the same content. Only this user may read the
   * file, so the caller sets its permissions and owner, and moves it into place.
   *
   * `onBytes` reports progress, with negative numbers if bytes must be downloaded again. A caller
   * that joins a running download gets no progress, and its `signal` has no effect. Throws
   * `TableMissing`, `TableCorrupt` (corrupt), and errors of the bucket and the file system.
   */
  fetch(
    wanted: FetchRequest,
    signal: AbortSignal,
    onBytes: (bytes: number) => void = () => undefined,
  ): Promise<string> {
    const running = this.#running.get(wanted.sha256);
    if (wanted.rangesMax === undefined) this.#unlimited.add(wanted.sha256);
    if (running !== undefined) return running;

    const mine = this.#fetch(wanted, signal, onBytes).finally(() => {
      this.#running.delete(wanted.sha256);
      this.#unlimited.delete(wanted.sha256);
    });
    this.#running.set(wanted.sha256, mine);
    return mine;
  }

  /**
   * Downloads a small object into memory, verifies its sha256, and returns its bytes. Retries and
   * throws like `fetch`.
   */
  async read(wanted: FetchRequest, signal: AbortSignal): Promise<Uint8Array> {
    for (let attempt = 1; ; attempt++) {
      try {
        const bytes = await this.#downloadRange(wanted, 0, wanted.size, signal);
        this.#pool.release();
        if (sha256Hex(bytes) === wanted.sha256) return bytes;
        throw tableCorrupt(wanted, "its sha256 differs");
      } catch (error) {
        if (!isKind(error, "corrupt") || attempt === ATTEMPTS_MAX) throw error;
      }
    }
  }

  /**
   * Downloads the objects to `.metamaster/incoming/`, `parallelFiles` at a time. The first error
   * aborts the other downloads.
   */
  async fetchAll(
    wanted: readonly FetchRequest[],
    signal: AbortSignal,
    onBytes?: (bytes: number) => void,
  ): Promise<void> {
    await eachParallel(wanted, this.#config.parallelFiles, signal, async (each, inner) => {
      await this.fetch(each, inner, onBytes);
    });
  }

  /** Removes the downloads, complete or not, except those that are running or `kept`. */
  async clear(kept: ReadonlySet<Digest> = new Set()): Promise<void> {
    for (const sha256 of this.#downloaded.keys()) {
      if (!kept.has(sha256)) this.#downloaded.delete(sha256);
    }
    const isNeeded = (sha256: Digest): boolean => kept.has(sha256) || this.#running.has(sha256);
    await removeNamed(this.#deps.fs, this.#deps.folders.incoming, {
      test: (name) => DOWNLOAD_NAME.test(name) && !isNeeded(name.replace(/\.part$/, "")),
    });
  }

  /**
   * Downloads an object to a `.part` file, renames that after the verification, and returns the new
   * path. Reuses a file that this fetcher has verified. If the object is missing or corrupt, it
   * starts over, for `ATTEMPTS_MAX` attempts in all.
   */
  async #fetch(
    wanted: FetchRequest,
    signal: AbortSignal,
    onBytes: (bytes: number) => void,
  ): Promise<string> {
    const { fs, folders, logger } = this.#deps;
    const path = `${folders.incoming}/${wanted.sha256}`;
    const part = `${path}.part`;
    signal.throwIfAborted();
    await fs.makeDirectory(folders.incoming, PRIVATE_DIRECTORY);
    const existing = await fs.stat(path);
    if (existing?.kind === "file") {
      if (this.#downloaded.get(wanted.sha256) === identityOf(existing)) {
        onBytes(wanted.size);
        return path;
      }
      // An earlier run left it, so its bytes are verified again.
      await fs.rename(path, part);
    }

    for (let attempt = 1; ; attempt++) {
      let counted = 0;
      const count = (bytes: number): void => {
        counted += bytes;
        onBytes(bytes);
      };
      try {
        await this.#downloadToPartFile(part, wanted, signal, count);
        await fs.rename(part, path);
        const stat = await fs.stat(path);
        if (stat !== undefined) this.#downloaded.set(wanted.sha256, identityOf(stat));
        return path;
      } catch (error) {
        if (!isKind(error, "corrupt")) throw error;
        // The bytes may have been damaged in transit, or by a power failure. Start again.
        onBytes(-counted);
        await fs.unlink(part);
        if (attempt === ATTEMPTS_MAX) throw error;
        logger.warn({ err: error, key: wanted.key }, `${messageOf(error)} Downloading it again.`);
      }
    }
  }

  /**
   * Downloads the bytes that the file `part` still lacks, verifies the whole file, and syncs it.
   * Throws `TableCorrupt` if its sha256 differs.
   */
  async #downloadToPartFile(
    part: string,
    wanted: FetchRequest,
    signal: AbortSignal,
    onBytes: (bytes: number) => void,
  ): Promise<void> {
    const { fs } = this.#deps;
    const file = await fs.open(part, "readWrite", PRIVATE_FILE);
    try {
      const hash = createHash("sha256");
      const start = await this.#resume(file, wanted, hash, signal);
      onBytes(start);
      await this.#downloadRanges(file, wanted, start, hash, signal, onBytes);
      if (hash.digest("hex") !== wanted.sha256) {
        throw tableCorrupt(
          wanted,
          start > 0 ? "the resumed part does not match" : "its sha256 differs",
        );
      }
      await file.sync();
    } finally {
      await file.close();
    }
  }

  /**
   * Feeds the bytes of an interrupted download into `hash`, and returns the offset at which to
   * continue. The file has no gaps, because it is written in order. A file that is longer than the
   * object is emptied.
   */
  async #resume(
    file: FileHandle,
    wanted: FetchRequest,
    hash: Hash,
    signal: AbortSignal,
  ): Promise<number> {
    const { size } = await file.stat();
    if (size === 0) return 0;
    if (size > wanted.size) {
      await file.truncate(0);
      return 0;
    }

    const slice = new Uint8Array(Math.min(REREAD_BYTES, size));
    for (let offset = 0; offset < size;) {
      signal.throwIfAborted();
      const got = await file.read(slice.subarray(0, Math.min(slice.length, size - offset)), offset);
      if (got === 0) return offset;
      hash.update(slice.subarray(0, got));
      offset += got;
    }
    return size;
  }

  /**
   * Downloads the object from offset `start` on with parallel range requests, and passes the bytes
   * in order to `file` and `hash`. After an error it aborts the remaining requests, and releases
   * their permits.
   */
  async #downloadRanges(
    file: FileHandle,
    wanted: FetchRequest,
    start: number,
    hash: Hash,
    signal: AbortSignal,
    onBytes: (bytes: number) => void,
  ): Promise<void> {
    const { rangeBytes } = this.#config;
    const stop = new AbortController();
    const inner = AbortSignal.any([signal, stop.signal]);
    const ahead: Promise<Uint8Array>[] = [];
    let requestedEnd = start;
    const limit = (): number | undefined =>
      this.#unlimited.has(wanted.sha256) ? undefined : wanted.rangesMax;
    const mayRequestMore = (): boolean =>
      requestedEnd < wanted.size && ahead.length < (limit() ?? this.#pool.permits);

    try {
      for (let offset = start; offset < wanted.size;) {
        while (mayRequestMore()) {
          const length = Math.min(rangeBytes, wanted.size - requestedEnd);
          const range = this.#downloadRange(wanted, requestedEnd, length, inner);
          // Avoid an unhandled rejection if the range fails before its turn to be awaited.
          range.catch(() => undefined);
          ahead.push(range);
          requestedEnd += length;
        }

        const bytes = await ahead[0];
        if (bytes === undefined) break;
        const written = file.write(bytes, offset);
        hash.update(bytes);
        await written;
        offset += bytes.length;
        onBytes(bytes.length);
        freeMemory(bytes);
        await ahead.shift();
        this.#pool.release();
      }
    } finally {
      stop.abort(new Error("no longer needed"));
      for (const range of ahead) {
        await range.then(
          () => this.#pool.release(),
          () => undefined,
        );
      }
    }
  }

  #countReceived(bytes: number): void {
    this.receivedBytes += bytes;
    this.#deps.onReceived?.();
  }

  /**
   * Takes a permit from the pool, and downloads one range of an object. After a success the caller
   * must release the permit. Throws `TableMissing`, or `TableCorrupt` if the object has the wrong
   * size.
   */
  async #downloadRange(
    wanted: FetchRequest,
    offset: number,
    length: number,
    signal: AbortSignal,
  ): Promise<Uint8Array> {
    await this.#pool.acquire();
    try {
      signal.throwIfAborted();
      const { key } = wanted;
      // One more byte at the end detects an object that is too long.
      const requested = offset + length === wanted.size ? length + 1 : length;
      const bytes = await this.#deps.bucket.get(key, {
        signal,
        maxBytes: requested,
        range: { offset, length: requested },
        // Count bytes as they arrive, because on a slow link all parallel ranges finish late.
        onReceived: (count) => this.#countReceived(count),
      });
      if (bytes === undefined) throw tableMissing(wanted);
      if (bytes.length !== length) {
        throw tableCorrupt(
          wanted,
          bytes.length > length ? "it is too long" : `it ends at ${offset + bytes.length}`,
        );
      }
      this.#countReceived(bytes.length);
      return bytes;
    } catch (error) {
      this.#pool.release();
      if (hasCode(error, "ObjectTooLarge")) throw tableCorrupt(wanted, "it is too long");
      throw error;
    }
  }
}

/**
 * Returns the digests of the tables among these files. They are also the file names of their
 * downloads.
 */
export function tableDigests(files: FileSet["files"]): ReadonlySet<Digest> {
  return new Set([...files.values()].flatMap((it) => (it.kind === "table" ? [it.sha256] : [])));
}

/**
 * Returns how many bytes of disk space these downloads still need, after subtracting what is
 * already downloaded.
 */
export async function bytesToFetch(
  { fs, folders }: FetchDeps,
  wanted: Iterable<FetchRequest>,
): Promise<number> {
  let bytes = 0;
  for (const { sha256, size } of wanted) {
    const path = `${folders.incoming}/${sha256}`;
    const stat = (await fs.stat(`${path}.part`)) ?? (await fs.stat(path));
    bytes += Math.max(0, size - (stat?.size ?? 0));
  }
  return bytes;
}

/**
 * Throws `DiskFull` if a download needs more bytes than are free. Otherwise the download would fill
 * the disk and then fail.
 */
export function checkFits(path: string, { needed, free }: Record<"needed" | "free", number>): void {
  if (needed <= free) return;
  const message = `${path} has ${free} bytes free, but the download needs ${needed}.`;
  throw new MetaMasterError("DiskFull", message, { details: { path, needed, free } });
}

/** Builds the error `TableCorrupt` for an object that differs from what the log describes. */
function tableCorrupt({ key, size, sha256 }: FetchRequest, why: string): MetaMasterError {
  return new MetaMasterError(
    "TableCorrupt",
    `The object ${key} differs from the file of ${size} bytes that the log describes: ${why}.`,
    { details: { key, size, sha256 } },
  );
}

/** Builds the error `TableMissing` for an object that the log refers to, but the bucket lacks. */
export function tableMissing({ key, size, sha256 }: FetchRequest): MetaMasterError {
  return new MetaMasterError(
    "TableMissing",
    `The object ${key} is missing from the bucket, but the log refers to it.`,
    { details: { key, size, sha256 } },
  );
}
