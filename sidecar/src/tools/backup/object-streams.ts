import { createHash, type Hash } from "node:crypto";
import { MetaMasterError } from "../../base/errors.ts";
import { freeMemory } from "../../base/system/free-memory.ts";
import type { Bucket, ByteSource } from "../../bucket/bucket.ts";
import type { StoredPart } from "../../log/format/entry.ts";

/** How many blocks stay in memory: three for each of the four parts that are uploaded at once. */
const CACHED_BLOCKS = 12;

/** A range of an object that is downloaded with one request. */
interface Block {
  readonly bytes: Promise<Uint8Array>;
  /** The number of reads that are using or waiting for the block. */
  readers: number;
  /** Removes the block from its `ObjectStream`. */
  readonly forget: () => void;
}

/** The blocks in memory of all objects, least recently used first. */
class BlockCache {
  readonly #blocks = new Set<Block>();

  /**
   * Adds a block or marks it as just used, and evicts the oldest idle ones if the cache is full.
   */
  touch(block: Block): void {
    this.#blocks.delete(block);
    this.#blocks.add(block);
    for (const each of this.#blocks) {
      if (this.#blocks.size > CACHED_BLOCKS && each !== block) this.drop(each);
    }
  }

  /** Evicts a block and frees its memory, unless a read is still using it. */
  drop(block: Block): void {
    if (block.readers > 0) return;
    this.#blocks.delete(block);
    block.forget();
    block.bytes.then(freeMemory, () => undefined);
  }
}

/** Reads objects of a bucket as sources of uploads, with little memory and no disk. */
export class ObjectStreams {
  readonly #bucket: Bucket;
  readonly #blockBytes: number;
  readonly #cache = new BlockCache();

  constructor(bucket: Bucket, blockBytes: number) {
    this.#bucket = bucket;
    this.#blockBytes = blockBytes;
  }

  /**
   * Runs `work` with a function that reads ranges of the object `part`, and frees the cached blocks
   * afterwards. That function returns the last bytes only if the object's digest is right, so an
   * upload of a damaged object never completes. It throws `TableMissing` or `TableCorrupt`
   * (corrupt), and any failed read also aborts the signal of `work`.
   */
  async use<T>(
    part: StoredPart,
    signal: AbortSignal,
    work: (read: ByteSource["read"], signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const stop = new AbortController();
    const inner = AbortSignal.any([signal, stop.signal]);
    const stream = new ObjectStream(part, this.#blockBytes, this.#cache, (offset, length) =>
      this.#range(part, offset, length, inner),
    );
    const read: ByteSource["read"] = (offset, length, buffer) =>
      stream.read(offset, length, buffer).catch((error: unknown) => {
        // Without the abort, the upload would take this for an error of its own store, and retry.
        stop.abort(error);
        throw error;
      });

    try {
      return await work(read, inner);
    } finally {
      stop.abort(new Error("no longer needed"));
      stream.close();
    }
  }

  /**
   * Downloads exactly `length` bytes of an object. Throws `TableMissing` if it doesn't exist, and
   * `TableCorrupt` if it is too short.
   */
  async #range(
    { key }: StoredPart,
    offset: number,
    length: number,
    signal: AbortSignal,
  ): Promise<Uint8Array> {
    const call = { signal, maxBytes: length, range: { offset, length } };
    const bytes = await this.#bucket.get(key, call);
    if (bytes?.length === length) return bytes;
    if (bytes !== undefined) throw corrupt(key, `it ends at ${offset + bytes.length}`);
    throw new MetaMasterError(
      "TableMissing",
      `The object ${key} is missing in ${this.#bucket.url}.`,
    );
  }
}

type ReadRange = (offset: number, length: number) => Promise<Uint8Array>;

/**
 * Reads one object in blocks, and verifies its SHA-256 on the way. An upload reads ranges in any
 * order and of any size, and some of them twice, so the state of the hash is kept for each block.
 */
class ObjectStream {
  readonly #part: StoredPart;
  readonly #blockBytes: number;
  readonly #cache: BlockCache;
  readonly #range: ReadRange;
  readonly #blocks = new Map<number, Block>();
  /** For each block that was requested: the hash of all bytes up to its end. */
  readonly #hashes: Promise<Hash>[] = [];

  constructor(part: StoredPart, blockBytes: number, cache: BlockCache, range: ReadRange) {
    this.#part = part;
    this.#blockBytes = blockBytes;
    this.#cache = cache;
    this.#range = range;
  }

  /**
   * Returns a range of the object, in `buffer` if one is passed. Downloads the blocks that are not
   * cached, any earlier ones that have not been hashed yet, and one block ahead. Throws
   * `TableCorrupt` if a digest is wrong.
   */
  async read(offset: number, length: number, buffer?: Uint8Array): Promise<Uint8Array> {
    const result = buffer?.subarray(0, length) ?? new Uint8Array(length);
    for (let done = 0; done < length;) {
      const index = Math.floor((offset + done) / this.#blockBytes);
      const start = offset + done - index * this.#blockBytes;
      while (this.#hashes.length < index) this.#load(this.#hashes.length);
      const block = this.#blocks.get(index) ?? this.#load(index);

      block.readers++;
      try {
        this.#cache.touch(block);
        const next = index + 1;
        if (next === this.#hashes.length && next * this.#blockBytes < this.#part.size) {
          this.#load(next);
        }
        const piece = (await block.bytes).subarray(start, start + length - done);
        if (piece.length === 0) return result.subarray(0, done);
        result.set(piece, done);
        done += piece.length;
      } finally {
        block.readers--;
      }
    }
    return result;
  }

  /** Evicts this object's blocks from the cache, except those that a read is still using. */
  close(): void {
    for (const block of this.#blocks.values()) this.#cache.drop(block);
  }

  /**
   * Starts to download and hash a block, adds it to the cache, and returns it. Its `bytes` reject
   * with `TableCorrupt` if it is the last block and the object's digest is wrong, or if it differs
   * from an earlier download.
   */
  #load(index: number): Block {
    const { key, size, sha256 } = this.#part;
    const offset = index * this.#blockBytes;
    const length = Math.min(this.#blockBytes, size - offset);
    const fetched = this.#range(offset, length);

    const before = this.#hashes[index - 1] ?? Promise.resolve(createHash("sha256"));
    const first = this.#hashes[index];
    const after = Promise.all([before, fetched, first]).then(([hash, bytes, known]) => {
      const updated = hash.copy().update(bytes);
      // A block that is read again must have the bytes that the digest covers.
      const wanted = offset + length === size ? sha256 : known?.copy().digest("hex");
      if (wanted === undefined || updated.copy().digest("hex") === wanted) return updated;
      throw corrupt(key, "its sha256 differs");
    });
    this.#hashes[index] = first ?? after;

    const bytes = after.then(() => fetched);
    // A block that was read ahead may never be awaited.
    bytes.catch(() => undefined);
    const forget = (): void => {
      this.#blocks.delete(index);
    };
    const block = { bytes, readers: 0, forget };
    this.#blocks.set(index, block);
    this.#cache.touch(block);
    return block;
  }
}

/** Builds the `TableCorrupt` error for a damaged object. */
function corrupt(key: string, why: string): MetaMasterError {
  return new MetaMasterError("TableCorrupt", `The object ${key} is damaged: ${why}.`, {
    details: { key },
  });
}
