import { createHash, type Hash } from "node:crypto";
import { MetaMasterError } from "../../base/errors.ts";
import type { FileHandle, FileStat, FileSystem } from "../../base/file-system.ts";
import type { Digest } from "../../log/format/entry.ts";
import { extendCrc } from "../../rocksdb/crc32c.ts";

/** One read and one step of the hash take 0.7 ms of the event loop at 1.5 GB/s. */
const SLICE_BYTES = 1024 * 1024;
const CACHE_MAX = 200_000;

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

  /** Undefined if it was not read yet. */
  known(stat: FileStat): Digest | undefined {
    return this.#known.get(identityOf(stat));
  }

  /**
   * `expected` is the file when the caller chose it. Throws `FileChanged` (transient) if it changed
   * since or changes during the read, and `FileNotFound` if it is gone.
   */
  async of(path: string, expected: FileStat, signal: AbortSignal): Promise<Digested> {
    const identity = identityOf(expected);
    const known = this.#known.get(identity);
    if (known !== undefined) return { sha256: known, size: expected.size };
    const sha256 = await readDigest(this.#fs, path, expected, signal);
    if (this.#known.size >= CACHE_MAX) {
      for (const oldest of this.#known.keys()) {
        this.#known.delete(oldest);
        break;
      }
    }
    this.#known.set(identity, sha256);
    return { sha256, size: expected.size };
  }
}

/** The sha256 of a file. Throws like `FileDigests.of`. */
async function readDigest(
  fs: FileSystem,
  path: string,
  expected: FileStat,
  signal: AbortSignal,
): Promise<Digest> {
  const [identity, { size }] = [identityOf(expected), expected];
  const file = await fs.open(path, "read");
  try {
    if (identityOf(await file.stat()) !== identity) throw changed(path);
    const hash = await hashOf(file, { offset: 0, size }, signal);
    if (identityOf(await file.stat()) !== identity) throw changed(path);
    return hash.digest("hex");
  } finally {
    await file.close();
  }
}

/** The sha256 of a part of a file. If the file ends before the part, of what there is. */
export async function hashOf(
  file: Pick<FileHandle, "read">,
  range: Range,
  signal: AbortSignal,
): Promise<Hash> {
  const hash = createHash("sha256");
  for await (const slice of slicesOf(file, range, signal)) hash.update(slice);
  return hash;
}

/** Like `hashOf`, for the CRC32C. `before`: that of the bytes before the part. */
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

export interface Range {
  readonly offset: number;
  readonly size: number;
}

/** A part of a file, piece by piece, up to the file's end. The next piece overwrites the last. */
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

/** A hard link has the identity of its file, because it doesn't change the modification time. */
export function identityOf({ device, inode, size, modifiedNs }: FileStat): string {
  return `${device}.${inode}.${size}.${modifiedNs}`;
}

function changed(path: string): MetaMasterError {
  return new MetaMasterError("FileChanged", `${path} changed while it was read.`, {
    details: { path },
  });
}
