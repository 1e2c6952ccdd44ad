import { createHash, type Hash } from "node:crypto";
import { MetaMasterError } from "../../base/errors.ts";
import type { FileHandle, FileStat, FileSystem } from "../../base/file-system.ts";
import type { Digest } from "../../log/format/entry.ts";
import { extendCrc } from "../../rocksdb/crc32c.ts";

/**
 * The size of one read. Reading and hashing this much takes 0.7 ms of the event loop at 1.5 GB/s.
 */
const SLICE_BYTES = 1024 * 1024;
const CACHE_MAX = 200_000;

/** The sha256 of a file, and its size in bytes. */
export interface Digested {
  readonly sha256: Digest;
  readonly size: number;
}

/**
 * Caches the sha256 of files by device, inode, size and modification time. The files must be
 * immutable, or any later change must show in their modification time.
 */
export class FileDigests {
  readonly #fs: FileSystem;
  readonly #known = new Map<string, Digest>();

  constructor(fs: FileSystem) {
    this.#fs = fs;
  }

  /** Returns the cached sha256 of the file with this `stat`, or undefined. Reads nothing. */
  cachedDigest(stat: FileStat): Digest | undefined {
    return this.#known.get(identityOf(stat));
  }

  /**
   * Returns the sha256 and size of a file. Unless the digest is cached, it reads the file and
   * caches the result. `expected` is the file's `stat` when the caller chose it. A read throws
   * `FileChanged` (transient) if the file has changed since then, and `FileNotFound` if it is
   * gone.
   */
  async digestOf(path: string, expected: FileStat, signal: AbortSignal): Promise<Digested> {
    const identity = identityOf(expected);
    const known = this.#known.get(identity);
    if (known !== undefined) return { sha256: known, size: expected.size };

    const sha256 = await readDigest(this.#fs, path, expected, signal);
    if (this.#known.size >= CACHE_MAX) {
      const [oldest] = this.#known.keys();
      if (oldest !== undefined) this.#known.delete(oldest);
    }
    this.#known.set(identity, sha256);
    return { sha256, size: expected.size };
  }
}

/**
 * Reads a file and returns its sha256. Throws `FileChanged` if the file differs from `expected`
 * before or after the read.
 */
async function readDigest(
  fs: FileSystem,
  path: string,
  expected: FileStat,
  signal: AbortSignal,
): Promise<Digest> {
  const identity = identityOf(expected);
  const { size } = expected;
  const file = await fs.open(path, "read");
  try {
    if (identityOf(await file.stat()) !== identity) throw fileChangedError(path);
    const hash = await hashOf(file, { offset: 0, size }, signal);
    if (identityOf(await file.stat()) !== identity) throw fileChangedError(path);
    return hash.digest("hex");
  } finally {
    await file.close();
  }
}

/**
 * Reads a range of a file into a sha256 hash, and returns the hash without finalizing it. Stops
 * early at the end of the file.
 */
export async function hashOf(
  file: Pick<FileHandle, "read">,
  range: Range,
  signal: AbortSignal,
): Promise<Hash> {
  const hash = createHash("sha256");
  for await (const slice of slicesOf(file, range, signal)) hash.update(slice);
  return hash;
}

/**
 * Returns the CRC32C of a range of a file, stopping early at the end of the file. To continue a
 * checksum, pass the CRC32C of the preceding bytes as `before`.
 */
export async function crcOf(
  file: Pick<FileHandle, "read">,
  range: Range,
  signal: AbortSignal,
  before = 0,
): Promise<number> {
  let crc = before;
  for await (const slice of slicesOf(file, range, signal)) crc = extendCrc(crc, slice);
  return crc;
}

/** A range of bytes in a file. */
export interface Range {
  readonly offset: number;
  readonly size: number;
}

/**
 * Reads a range of a file and yields it in slices, stopping early at the end of the file. All
 * slices share one buffer, so each is valid only until the next.
 */
export async function* slicesOf(
  file: Pick<FileHandle, "read">,
  { offset, size }: Range,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  const slice = new Uint8Array(Math.min(SLICE_BYTES, size));
  const end = offset + size;
  for (let at = offset; at < end;) {
    signal.throwIfAborted();
    const got = await file.read(slice.subarray(0, Math.min(slice.length, end - at)), at);
    if (got === 0) return;
    yield slice.subarray(0, got);
    at += got;
  }
}

/**
 * Returns a key of a file's device, inode, size and modification time. Creating a hard link doesn't
 * change the key, and all links share it.
 */
export function identityOf({ device, inode, size, modifiedNs }: FileStat): string {
  return `${device}.${inode}.${size}.${modifiedNs}`;
}

function fileChangedError(path: string): MetaMasterError {
  return new MetaMasterError("FileChanged", `${path} changed while it was read.`, {
    details: { path },
  });
}
