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
import type { ImageState } from "../../log/format/image-state.ts";
import { PRIVATE_FILE } from "./files/file-access.ts";
import type { LocalFolders } from "./files/local-folders.ts";
import { RangePool } from "./range-pool.ts";
import { DOWNLOAD_NAME, removeNamed } from "./files/own-folders.ts";

export interface FetchConfig {
  /** Size of one request for a part of a larger object. */
  readonly rangeBytes: number;
  /**
   * Ranges in memory for all files together. The memory limit is this number times `rangeBytes`.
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

export interface FetchRequest {
  readonly key: string;
  readonly size: number;
  readonly sha256: Digest;
  /** Its ranges at a time, until a caller without this limit wants the same file. */
  readonly rangesMax?: number;
}

export interface FetchDeps {
  readonly fs: FileSystem;
  readonly bucket: Bucket;
  readonly folders: LocalFolders;
  readonly logger: Logger;
}

const REREAD_BYTES = MIB;

/** Downloads of one file before it counts as damaged in the bucket. */
const ATTEMPTS_MAX = 3;

/**
 * Downloads tables to `.metamaster/incoming/<sha256>`. A file gets this name only after its digest
 * was verified and its bytes are durable. An interrupted download is resumed. A corrupt object is
 * downloaded a second time.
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
  /** It grows while any download advances. A byte may count more than once. */
  receivedBytes = 0;

  constructor(deps: FetchDeps, config: FetchConfig = fetchDefaults) {
    this.#deps = deps;
    this.#config = config;
    this.#pool = new RangePool(config.parallelRanges);
  }

  /**
   * Returns the path of the verified, durable file. Only this user may read it. The caller sets the
   * access and moves it away. `onBytes` reports progress, with negative numbers if bytes must be
   * downloaded again. Throws `TableMissing`, `TableCorrupt` (corrupt), and errors of the bucket and
   * the file system.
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

  /** Downloads a small object into memory. Throws like `fetch`. */
  async read(wanted: FetchRequest, signal: AbortSignal): Promise<Uint8Array> {
    for (let attempt = 1; ; attempt++) {
      try {
        const bytes = await this.#range(wanted, 0, wanted.size, signal);
        this.#pool.release();
        if (sha256Hex(bytes) === wanted.sha256) return bytes;
        throw corrupt(wanted, "its sha256 differs");
      } catch (error) {
        if (!isKind(error, "corrupt") || attempt === ATTEMPTS_MAX) throw error;
      }
    }
  }

  /** Downloads all of them, `parallelFiles` at a time. The first error aborts the others. */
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
    for (const sha256 of this.#downloaded.keys())
      if (!kept.has(sha256)) this.#downloaded.delete(sha256);
    const isNeeded = (sha256: Digest): boolean => kept.has(sha256) || this.#running.has(sha256);
    await removeNamed(this.#deps.fs, this.#deps.folders.incoming, {
      test: (name) => DOWNLOAD_NAME.test(name) && !isNeeded(name.replace(/\.part$/, "")),
    });
  }

  async #fetch(
    wanted: FetchRequest,
    signal: AbortSignal,
    onBytes: (bytes: number) => void,
  ): Promise<string> {
    const { fs, folders, logger } = this.#deps;
    const path = `${folders.incoming}/${wanted.sha256}`;
    const part = `${path}.part`;
    signal.throwIfAborted();
    await fs.makeDirectory(folders.incoming);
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
        await this.#toPart(part, wanted, signal, count);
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

  async #toPart(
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
      await this.#ranges(file, wanted, start, hash, signal, onBytes);
      if (hash.digest("hex") !== wanted.sha256) {
        throw corrupt(wanted, start > 0 ? "the resumed part does not match" : "its sha256 differs");
      }
      await file.sync();
    } finally {
      await file.close();
    }
  }

  /**
   * Hashes the part that an earlier run left, and returns its size. Parts have no gaps, because
   * they are written in order.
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

  async #ranges(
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
    let asked = start;
    const limit = (): number | undefined =>
      this.#unlimited.has(wanted.sha256) ? undefined : wanted.rangesMax;
    const more = (): boolean =>
      asked < wanted.size && ahead.length < (limit() ?? this.#pool.permits);
    try {
      for (let offset = start; offset < wanted.size;) {
        while (more()) {
          const length = Math.min(rangeBytes, wanted.size - asked);
          const range = this.#range(wanted, asked, length, inner);
          // Awaited below in order, or not at all if an earlier one fails.
          range.catch(() => undefined);
          ahead.push(range);
          asked += length;
        }
        const bytes = await ahead[0];
        if (bytes === undefined) break;
        const written = file.write(bytes, offset);
        hash.update(bytes);
        await written;
        offset += bytes.length;
        this.receivedBytes += bytes.length;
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

  /** Holds a permit when it resolves, none if it rejects. */
  async #range(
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
        // On a slow link, the parallel ranges all end late.
        onReceived: (count) => (this.receivedBytes += count),
      });
      if (bytes === undefined) throw tableMissing(wanted);
      if (bytes.length !== length) {
        throw corrupt(
          wanted,
          bytes.length > length ? "it is too long" : `it ends at ${offset + bytes.length}`,
        );
      }
      return bytes;
    } catch (error) {
      this.#pool.release();
      if (hasCode(error, "ObjectTooLarge")) throw corrupt(wanted, "it is too long");
      throw error;
    }
  }
}

/** The digests of the tables among these files, which are the names of their downloads. */
export function tableDigests(files: ImageState["files"]): ReadonlySet<Digest> {
  return new Set([...files.values()].flatMap((it) => (it.kind === "table" ? [it.sha256] : [])));
}

/** The space that these downloads need, apart from what earlier attempts have left. */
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

/** Throws `DiskFull` before a download that would fill the disk and then fail. */
export function checkFits(path: string, { needed, free }: Record<"needed" | "free", number>): void {
  if (needed <= free) return;
  const message = `${path} has ${free} bytes free, but the download needs ${needed}.`;
  throw new MetaMasterError("DiskFull", message, { details: { path, needed, free } });
}

function corrupt({ key, size, sha256 }: FetchRequest, why: string): MetaMasterError {
  return new MetaMasterError(
    "TableCorrupt",
    `The object ${key} differs from the file of ${size} bytes that the log describes: ${why}.`,
    { details: { key, size, sha256 } },
  );
}

/** The error for an object that the bucket lacks. */
export function tableMissing({ key, size, sha256 }: FetchRequest): MetaMasterError {
  return new MetaMasterError(
    "TableMissing",
    `The object ${key} is missing from the bucket, but the log refers to it.`,
    { details: { key, size, sha256 } },
  );
}
