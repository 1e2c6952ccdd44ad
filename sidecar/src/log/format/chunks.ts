/**
 * An extra file that is large, or that changes in place, is stored in chunks of equal size, so that
 * a small change needs only a small upload. The content of a chunk is zeros, overwritten by an
 * optional object in the bucket, and then by patches: byte ranges that travel in log entries. See
 * "Chunks" in docs/reference/formats.md.
 */
import { createHash } from "node:crypto";
import { sha256Hex } from "../../base/sha256.ts";
import { MIB, type Chunk, type Digest, type Patch, type PatchOperation } from "./entry.ts";
import type { ChunkedFile } from "./file-set.ts";

/** A chunk has this many blocks. A block is the unit in which changes are found. */
export const CHUNK_BLOCKS = 64;
const CHUNK_BYTES_MAX = 4 * MIB;
const DIGEST_BYTES = 32;
/** Adjacent patches are joined up to this size, so that a growing file doesn't have thousands. */
const JOINED_BYTES_MAX = 16 * 1024;

const ZEROS = new Uint8Array(CHUNK_BYTES_MAX / CHUNK_BLOCKS);

/**
 * Holds a digest for each block in one chunk of an extra file, to find the blocks that changed. At
 * first all blocks are zeros.
 */
export class BlockDigests {
  readonly #digests = Buffer.alloc(CHUNK_BLOCKS * DIGEST_BYTES);

  /**
   * Returns a copy in which the digests of the blocks from `from` up to, but not including, `to`
   * are computed from `chunk`. `chunk` must consist of whole blocks, with zeros beyond the end of
   * its file.
   */
  with(chunk: Uint8Array, blockBytes: number, from = 0, to = CHUNK_BLOCKS): BlockDigests {
    const result = new BlockDigests();
    result.#digests.set(this.#digests);
    for (let block = from; block < to; block++) {
      const bytes = chunk.subarray(block * blockBytes, (block + 1) * blockBytes);
      const digest = result.#blockDigest(block);
      if (isZeros(bytes)) digest.fill(0);
      else digest.set(createHash("sha256").update(bytes).digest());
    }
    return result;
  }

  /** Returns a copy whose first `blocks` digests are those of `other`. */
  withFirstOf(other: BlockDigests, blocks: number): BlockDigests {
    const result = new BlockDigests();
    result.#digests.set(this.#digests);
    result.#digests.set(other.#digests.subarray(0, blocks * DIGEST_BYTES));
    return result;
  }

  /** Whether the block with this index has another digest in `other`. */
  differs(other: BlockDigests, block: number): boolean {
    return !this.#blockDigest(block).equals(other.#blockDigest(block));
  }

  /** Returns the digest of the whole chunk, which is the sha256 of its blocks' digests. */
  get digest(): Digest {
    return sha256Hex(this.#digests);
  }

  /** Returns a writable view of one block's digest. */
  #blockDigest(block: number): Buffer {
    return this.#digests.subarray(block * DIGEST_BYTES, (block + 1) * DIGEST_BYTES);
  }
}

/** The block digests of a chunk of zeros. */
export const NO_BLOCKS = new BlockDigests();
/** A chunk of zeros. A file doesn't list it. */
export const HOLE: Chunk = { digest: NO_BLOCKS.digest, patches: [] };

/** Whether all bytes are zero, as in a hole of a sparse file. */
export function isZeros(bytes: Uint8Array): boolean {
  for (let at = 0; at < bytes.length; at += ZEROS.length) {
    const part = bytes.subarray(at, at + ZEROS.length);
    if (Buffer.compare(part, ZEROS.subarray(0, part.length)) !== 0) return false;
  }
  return true;
}

type Extent = Pick<ChunkedFile, "size" | "chunkBytes">;

/** Returns how many chunks a file is divided into, including a partial one at its end. */
export function chunkCount({ size, chunkBytes }: Extent): number {
  return Math.ceil(size / chunkBytes);
}

/** Returns how many bytes of the file are in the chunk `index`, or 0 if it is beyond the end. */
export function chunkLength({ size, chunkBytes }: Extent, index: number): number {
  return Math.max(0, Math.min(chunkBytes, size - index * chunkBytes));
}

/**
 * Allocates a zeroed buffer that fits any chunk of the file, rounded up to whole blocks. A full
 * chunk for each of many small files would keep the garbage collector busy.
 */
export function chunkBuffer(file: Extent): Uint8Array {
  const blockBytes = file.chunkBytes / CHUNK_BLOCKS;
  return new Uint8Array(Math.ceil(chunkLength(file, 0) / blockBytes) * blockBytes);
}

/** Returns the total size in bytes of a chunk's patches, the changes that its object lacks. */
export function patchBytes({ patches }: Pick<Chunk, "patches">): number {
  return patches.reduce((sum, { bytes }) => sum + bytes.length, 0);
}

/**
 * Checks that the file's chunk size is valid, and that no object or patch reaches beyond its chunk.
 * Returns a phrase that describes the fault, or undefined if there is none.
 */
export function chunksFault(
  file: Extent,
  chunks: Iterable<readonly [number, Chunk]>,
): string | undefined {
  const { chunkBytes } = file;
  if (chunkBytes <= 0 || chunkBytes > CHUNK_BYTES_MAX || chunkBytes % CHUNK_BLOCKS !== 0) {
    return `has chunks of ${chunkBytes} bytes`;
  }
  for (const [index, { object, patches }] of chunks) {
    const length = chunkLength(file, index);
    const isBeyond = ({ offset, bytes }: Patch): boolean => offset + bytes.length > length;
    if (length === 0 || (object?.size ?? 0) > length || patches.some(isBeyond)) {
      return `has bytes beyond the end of chunk ${index}`;
    }
  }
  return undefined;
}

/**
 * Returns the chunks that a file has after a patch operation, and leaves `known` unchanged. The
 * result shares no bytes with the operation.
 */
export function patchedChunks(
  known: Pick<ChunkedFile, "size" | "chunks"> | undefined,
  operation: PatchOperation,
): Map<number, Chunk> {
  const chunks = new Map(operation.creates ? [] : known?.chunks);
  if (operation.size < (known?.size ?? 0)) {
    for (const index of chunks.keys()) if (index >= chunkCount(operation)) chunks.delete(index);
  }

  for (const change of operation.changes) {
    const { index, digest, replaces } = change;
    const { object, patches: before } = replaces
      ? { object: change.object, patches: [] }
      : (chunks.get(index) ?? HOLE);
    const patches = change.patches.reduce<readonly Patch[]>(withPatch, before);
    if (object !== undefined) chunks.set(index, { digest, object, patches });
    else if (patches.length > 0) chunks.set(index, { digest, patches });
    else chunks.delete(index);
  }
  return chunks;
}

/**
 * Returns a new list with a copy of the patch at its end, and without the patches that it covers. A
 * patch that directly continues the last one is joined with it, up to `JOINED_BYTES_MAX`.
 */
function withPatch(patches: readonly Patch[], { offset, bytes }: Patch): readonly Patch[] {
  const end = offset + bytes.length;
  const kept = patches.filter((each) => each.offset < offset || endOf(each) > end);
  const last = kept.at(-1);
  return last !== undefined && endOf(last) === offset && end - last.offset <= JOINED_BYTES_MAX
    ? kept.with(kept.length - 1, {
        offset: last.offset,
        bytes: new Uint8Array(Buffer.concat([last.bytes, bytes])),
      })
    : [...kept, { offset, bytes: new Uint8Array(bytes) }];
}

function endOf({ offset, bytes }: Patch): number {
  return offset + bytes.length;
}
