/**
 * Finds what has changed in one extra file, so that only the changes are uploaded.
 *
 * The file is divided into chunks (1 MiB by default), and each chunk into 64 blocks with a digest
 * each. The log holds a chunk as an object in the bucket, as patches inside entries, or both. A
 * small change becomes a patch, and a large one a new object. With `OnSync`, the library in the
 * master keeps a list of its writes, which tells where to look.
 *
 * The digests are SHA-256. A CRC would miss changes in a file whose pages end with their own CRC,
 * because the CRC of such a whole page is always the same.
 */
import { eachParallel } from "../../../base/concurrency/each-parallel.ts";
import type { FileHandle, FileStat } from "../../../base/file-system.ts";
import {
  CHUNK_BLOCKS,
  chunkBuffer,
  chunkCount,
  chunkLength,
  HOLE,
  NO_BLOCKS,
  patchBytes,
  type BlockDigests,
} from "../../../log/format/chunks.ts";
import type { Chunk, ChunkChange, Digest, Patch } from "../../../log/format/entry.ts";
import type { ChunkedFile } from "../../../log/format/file-set.ts";
import { CutOutdated } from "../source/cut.ts";
import type { FileChanges } from "../source/extra-file-changes.ts";
import type { ChunkRange, ListedFile, WriteList } from "../source/write-list.ts";
import type { Uploader } from "./uploader.ts";

/** The list of writes is read again after so many compared chunks. */
const KEEP_UP_CHUNKS = 8;
/** One change carries patches for at most so many blocks, so that it fits into a piece. */
const CHANGE_BLOCKS_MAX = CHUNK_BLOCKS / 4;

/** The extra file to compare, and what is known about it. */
export interface ChunkPlanInput {
  readonly local: string;
  readonly handle: FileHandle;
  /** The file at the cut. */
  readonly stat: FileStat;
  /** The file in the file set. A new one is empty. */
  readonly known: Pick<ChunkedFile, "size" | "chunkBytes" | "chunks">;
  readonly changes: FileChanges;
  /** What may have happened since the file was shipped. `replaced`: nothing is known of it. */
  readonly state: "unchanged" | "changed" | "replaced";
  /** The library's list of the master's writes to this file, if there is one. */
  readonly list: WriteList | undefined;
  /** The indexes of the chunks that must be uploaded as objects, even if they are unchanged. */
  readonly folded: ReadonlySet<number>;
  /** How many more bytes of patches the file set may get. The plan subtracts its own. */
  readonly room: { bytes: number };
  /** The same for the patches that take the place of objects while the bucket is unavailable. */
  readonly reserve: { bytes: number };
  readonly uploader: Uploader;
}

/** The whole blocks of a chunk that one comparison reads. */
interface BlockRange {
  /** The index of the first block. */
  readonly first: number;
  /** The index after the last block. */
  readonly last: number;
  /** `start` and `end` are the same range in bytes, limited to the chunk's length. */
  readonly start: number;
  readonly end: number;
  /** Whether the range is less than the whole chunk. */
  readonly isPart: boolean;
}

/** The block digests of one chunk. */
interface ComparedBlocks {
  /** Those of the content to which patches are added. */
  readonly base: BlockDigests;
  /** Those of the chunk on the disk, without and with the bytes from `kept` on, which are new. */
  readonly before: BlockDigests;
  readonly now: BlockDigests;
  readonly kept: number;
}

/**
 * Compares one extra file with its copy in the log. The digests, patches and object of a chunk all
 * come from the same read, so they agree whatever the master writes meanwhile.
 */
export class ChunkPlan {
  /** Whether `run` has found content that differs from the file set. */
  isChanged = false;
  /**
   * Whether `run` has found a change in bytes that the file set has, so the file did not only grow.
   */
  isOverwritten = false;
  readonly #input: ChunkPlanInput;
  readonly #file: Pick<ChunkedFile, "size" | "chunkBytes">;
  readonly #blockBytes: number;
  readonly #found: ChunkChange[] = [];
  /** The chunks that were compared, or will be. */
  readonly #chosen = new Set<number>();
  readonly #buffers: Uint8Array[] = [];
  /** The range to compare, for each chunk of which only a part can have changed. */
  readonly #parts = new Map<number, ChunkRange>();
  /** The queue of chunks to compare. A comparison may add more. */
  #queued: number[] = [];
  #hasQueuedAll = false;

  constructor(input: ChunkPlanInput) {
    this.#input = input;
    this.#file = { size: input.stat.size, chunkBytes: input.known.chunkBytes };
    this.#blockBytes = input.known.chunkBytes / CHUNK_BLOCKS;
  }

  /**
   * Compares the chunks that may have changed, uploads those that become objects, and returns the
   * changes in the order of the chunks. A chunk may have several, which build on each other. Throws
   * `CutOutdated` if the file has shrunk since the cut, or if the list of writes has missed a
   * change.
   */
  async run(signal: AbortSignal): Promise<ChunkChange[]> {
    const { handle, known, changes, state, list, uploader } = this.#input;
    const size = Math.max(known.size, this.#file.size);
    const listed = { handle, chunkBytes: known.chunkBytes, size };
    const written = state === "unchanged" ? undefined : await list?.plan(listed);
    if (state !== "unchanged") changes.setListed(written !== undefined, state === "replaced");
    this.#chooseChunks(written);

    let compared = 0;
    while (this.#queued.length > 0) {
      const wanted = this.#queued;
      this.#queued = [];
      await eachParallel(wanted, uploader.parallel, signal, async (index, inner) => {
        const bytes = this.#buffers.pop()?.fill(0) ?? chunkBuffer(this.#file);
        await this.#compare(index, bytes, this.#parts.get(index), inner);
        this.#buffers.push(bytes);
        if (++compared % KEEP_UP_CHUNKS === 0) await list?.keepUp(listed);
      });
    }

    const found = this.#found.toSorted((left, right) => left.index - right.index);
    if (changes.isListed && state !== "replaced") await this.#checkList(listed);
    this.#pruneBlockDigests(found);
    return found;
  }

  /** Drops the cached block digests of outdated chunks, once they are the majority of the cache. */
  #pruneBlockDigests(found: readonly ChunkChange[]): void {
    const { known, changes } = this.#input;
    if (changes.blocks.size <= 2 * (known.chunks.size + found.length)) return;

    const used = new Set([...known.chunks.values(), ...found].map(({ digest }) => digest));
    for (const digest of changes.blocks.keys()) {
      if (!used.has(digest)) changes.blocks.delete(digest);
    }
  }

  /**
   * Checks that the library's list of writes explains each overwritten chunk, and removes the
   * unchanged chunks from that list. If a write is missing, it stops relying on the list and throws
   * `CutOutdated`.
   */
  async #checkList(listed: ListedFile): Promise<void> {
    const { local, known, changes, list } = this.#input;
    const differing = this.#found
      .filter(({ index, digest }) => digest !== (known.chunks.get(index) ?? HOLE).digest)
      .map(({ index }) => index);
    const isOld = (index: number): boolean => index < this.#firstResized;
    const overwritten = new Set(differing.filter(isOld));
    if (overwritten.size > 0 && (await list?.verifyChanges([...overwritten], listed)) !== true) {
      changes.setListed(false);
      throw new CutOutdated(`${local} changed where the library saw no write`);
    }
    list?.clearPlannedRanges(
      [...this.#chosen].filter((index) => isOld(index) && !overwritten.has(index)),
    );
  }

  /**
   * The index of the first chunk that a change of size affects. The shorter of the old and the new
   * file ends in it.
   */
  get #firstResized(): number {
    return Math.floor(Math.min(this.#file.size, this.#input.known.size) / this.#file.chunkBytes);
  }

  /**
   * Queues the chunks that must be compared. `written` has the ranges that the master has written,
   * if all are known. Without it a changed file is compared whole. If it is too large for that,
   * only its header and its new end are compared.
   */
  #chooseChunks(written: ReadonlyMap<number, ChunkRange> | undefined): void {
    const { changes, state, folded } = this.#input;
    const { due } = changes;
    for (const index of [...folded, ...(due?.chunks ?? [])]) this.#queue(index);

    if (state === "replaced" || due?.isWhole === true) return this.#queueAll();
    if (state === "unchanged") return;
    if (written !== undefined) return this.#queueWritten(written);
    if (!changes.isTooLarge(chunkCount(this.#file))) return this.#queueAll();

    this.#queue(0);
    for (let index = this.#lastOldChunk; index < chunkCount(this.#file); index++) {
      this.#queue(index);
    }
  }

  /** The index of the chunk with the last byte that both the old and the new file have. */
  get #lastOldChunk(): number {
    const keptBytes = Math.min(this.#file.size, this.#input.known.size);
    return Math.floor(Math.max(0, keptBytes - 1) / this.#file.chunkBytes);
  }

  /**
   * Queues the written ranges for comparison. If the file has grown, it also queues all new bytes.
   * If the file has shrunk and now ends inside a chunk, it queues that chunk whole.
   */
  #queueWritten(written: ReadonlyMap<number, ChunkRange>): void {
    const { known } = this.#input;
    const { size, chunkBytes } = this.#file;
    const first = this.#firstResized;
    if (size > known.size) {
      const from = Math.min(known.size % chunkBytes, written.get(first)?.from ?? chunkBytes);
      this.#queue(first, { from, to: chunkBytes });
    }
    if (size !== known.size) {
      for (let index = first; index < chunkCount(this.#file); index++) this.#queue(index);
    }
    for (const [index, range] of written) this.#queue(index, range);
  }

  /**
   * Queues a chunk for comparison, or only `part` of it. Ignores a chunk that was queued before or
   * is beyond the file's end.
   */
  #queue(index: number, part?: ChunkRange): void {
    if (index >= chunkCount(this.#file) || this.#chosen.has(index)) return;
    if (part !== undefined) this.#parts.set(index, part);
    this.#chosen.add(index);
    this.#queued.push(index);
  }

  /** Queues all remaining chunks of the file for comparison. */
  #queueAll(): void {
    if (this.#hasQueuedAll) return;
    this.#hasQueuedAll = true;
    for (let index = 0; index < chunkCount(this.#file); index++) this.#queue(index);
  }

  /**
   * Reads one chunk into `bytes` and compares it with the file set. It adds any change to `#found`,
   * either as patches or as an object that it uploads. It reads only the blocks of `part`, if the
   * digests of the others are known. If the master has not written to the file, a difference is
   * damage on the disk, and is ignored.
   */
  async #compare(
    index: number,
    bytes: Uint8Array,
    part: ChunkRange | undefined,
    signal: AbortSignal,
  ): Promise<void> {
    const { known, changes, state, folded } = this.#input;
    const old = known.chunks.get(index) ?? HOLE;
    const cached = old === HOLE ? NO_BLOCKS : changes.blocks.get(old.digest);
    const length = chunkLength(this.#file, index);
    const oldLength = chunkLength(known, index);
    const kept = Math.min(length, oldLength);
    const { first, last, start, end, isPart } = this.#blocksToRead(length, cached && part);

    // Hash the chunk first without the new bytes at its end, to see whether it has only grown.
    await this.#read(index, bytes, start, Math.min(kept, end));
    const unreadBlocks = isPart && cached ? cached : NO_BLOCKS;
    const before = unreadBlocks.with(bytes, this.#blockBytes, first, last);
    await this.#read(index, bytes, kept, end);
    const grown = Math.floor(kept / this.#blockBytes);
    const now = length > kept ? before.with(bytes, this.#blockBytes, grown, last) : before;
    const { digest } = now;

    const isIntact = before.digest === old.digest;
    // The master has not written to the file, so this is damage on the disk. Don't ship it.
    if (!isIntact && state === "unchanged" && !changes.isWritten) return;
    if (!isIntact) this.#recordOverwrite(index);
    this.#recordDigests(old, digest, now);
    if (digest === old.digest && length >= oldLength && !folded.has(index)) return;

    const base = this.#patchBase(index, digest, isIntact ? before : cached);
    const replaces = base === undefined;
    const content = bytes.subarray(0, length);
    const blocks = { base: base ?? NO_BLOCKS, before, now, kept };
    const patches = this.#patches(content, blocks, 0, CHUNK_BLOCKS);
    const added = patchBytes({ patches });
    const change = { index, digest, replaces, patches };
    if (!this.#needsObject(change, old, added)) return this.#addPatches(change, content, blocks);

    if (!this.#isPutOffAtOnce(change, old)) {
      // An object needs all bytes of the chunk, so start again and read it whole.
      if (isPart) return await this.#compare(index, bytes.fill(0), undefined, signal);
      if (await this.#storeObject({ index, digest }, content, { old, added }, signal)) return;
    }
    this.#addInPlaceOfObject(change, content, blocks);
  }

  /** Adds patches from the reserve to `#found`. An unchanged chunk that was to be folded has none. */
  #addInPlaceOfObject(change: ChunkChange, content: Uint8Array, blocks: ComparedBlocks): void {
    this.#input.reserve.bytes -= patchBytes(change);
    if (change.replaces || change.patches.length > 0) this.#addPatches(change, content, blocks);
  }

  /** Returns whether a change travels as patches in place of an object, without a try to upload. */
  #isPutOffAtOnce(change: ChunkChange, old: Chunk): boolean {
    // A chunk that is replaced may have the content of an existing object, as after a rename.
    if (change.replaces) return false;
    return this.#input.uploader.isBucketInDoubt && this.#mayPutOff(old, patchBytes(change));
  }

  /** Returns whether `added` bytes of patches may take the place of an object for now. */
  #mayPutOff({ object }: Chunk, added: number): boolean {
    const { reserve, uploader } = this.#input;
    return added <= reserve.bytes && (object === undefined || !uploader.lost.has(object.key));
  }

  /**
   * Uploads a chunk as an object, and adds that change to `#found`. Returns false if the chunk must
   * travel as its `added` bytes of patches instead, so that writes need not wait for the bucket.
   */
  async #storeObject(
    change: Pick<ChunkChange, "index" | "digest">,
    content: Uint8Array,
    { old, added }: { readonly old: Chunk; readonly added: number },
    signal: AbortSignal,
  ): Promise<boolean> {
    const { uploader } = this.#input;
    let object = this.#mayPutOff(old, added) ? await uploader.tryChunk(content, signal) : undefined;
    // Other chunks may have used up the reserve in the meantime.
    if (object === undefined && this.#mayPutOff(old, added)) return false;

    object ??= await uploader.uploadChunk(content, signal);
    this.#found.push({ ...change, replaces: true, object, patches: [] });
    return true;
  }

  /**
   * Adds a change that consists of patches to `#found`. A large one is added in steps, each with
   * the digest that the chunk has after it, because a standby verifies that.
   */
  #addPatches(change: ChunkChange, content: Uint8Array, blocks: ComparedBlocks): void {
    const added = patchBytes(change);
    this.#input.room.bytes -= added;
    if (added <= CHANGE_BLOCKS_MAX * this.#blockBytes) {
      this.#found.push({ ...change, patches: change.patches.map(copyOf) });
      return;
    }

    const { index, replaces } = change;
    let isFirst = true;
    for (let from = 0; from < CHUNK_BLOCKS; from += CHANGE_BLOCKS_MAX) {
      const to = from + CHANGE_BLOCKS_MAX;
      const patches = this.#patches(content, blocks, from, to).map(copyOf);
      if (patches.length === 0) continue;
      const { digest } = blocks.base.withFirstOf(blocks.now, to);
      this.#found.push({ index, digest, replaces: replaces && isFirst, patches });
      isFirst = false;
    }
  }

  /** Returns the blocks that cover `part` of a chunk of `length` bytes, or all without a `part`. */
  #blocksToRead(length: number, part: ChunkRange | undefined): BlockRange {
    const { from, to } = part ?? { from: 0, to: length };
    const first = Math.floor(from / this.#blockBytes);
    const last = Math.ceil(Math.min(to, length) / this.#blockBytes);
    const start = first * this.#blockBytes;
    const end = Math.min(length, last * this.#blockBytes);
    return { first, last, start, end, isPart: start > 0 || end < length };
  }

  /** Caches the block digests of a chunk that was read, and records if it differs from `old`. */
  #recordDigests(old: Chunk, digest: Digest, blocks: BlockDigests): void {
    const { changes } = this.#input;
    if (digest !== HOLE.digest) changes.blocks.set(digest, blocks);
    if (digest !== old.digest) this.isChanged = true;
  }

  /**
   * Returns `shipped`, the block digests of the file set's chunk, if patches can be added to that
   * chunk. Returns undefined if the chunk must be replaced, because those digests are unknown, or
   * it has shrunk or become a hole.
   */
  #patchBase(
    index: number,
    digest: Digest,
    shipped: BlockDigests | undefined,
  ): BlockDigests | undefined {
    const hasShrunk = chunkLength(this.#file, index) < chunkLength(this.#input.known, index);
    return hasShrunk || digest === HOLE.digest ? undefined : shipped;
  }

  /** Returns whether a chunk must be uploaded as an object, instead of `addedBytes` of patches. */
  #needsObject(
    { index, digest, replaces }: Pick<ChunkChange, "index" | "digest" | "replaces">,
    old: Chunk,
    addedBytes: number,
  ): boolean {
    const { known, folded, room } = this.#input;
    if (digest === HOLE.digest) return false;
    if (folded.has(index)) return true;
    if (addedBytes > Math.min(known.chunkBytes / 4, room.bytes)) return true;
    return !replaces && patchBytes(old) + addedBytes >= known.chunkBytes;
  }

  /**
   * Records that old bytes of this chunk have changed. Without a list of writes it also queues all
   * chunks, because the master may have overwritten others too. Only the next chunk is queued for a
   * journal that keeps updating its header or its last record.
   */
  #recordOverwrite(index: number): void {
    const { known, changes, state } = this.#input;
    this.isOverwritten = true;
    const isRewritten = state === "replaced" || this.#file.size < known.size;
    const isAtEnd = index === 0 || index >= this.#lastOldChunk;
    if (!changes.isListed) {
      if (changes.isOverwritten && !isRewritten && isAtEnd) this.#queue(index + 1);
      else this.#queueAll();
    }
    changes.isOverwritten ||= !isRewritten;
    changes.hasScatteredWrites ||= !isRewritten && !isAtEnd;
  }

  /**
   * Returns one patch for each series of adjacent blocks that differ from `base`, among the blocks
   * from `from` up to, but not including, `to`. If the first block has only grown, the patch begins
   * at its new bytes.
   */
  #patches(
    bytes: Uint8Array,
    { base, before, now, kept }: ComparedBlocks,
    from: number,
    to: number,
  ): Patch[] {
    const patches: Patch[] = [];
    for (let block = from; block < to; block++) {
      if (!now.differs(base, block)) continue;
      const start = block * this.#blockBytes;
      const offset = before.differs(base, block) ? start : Math.max(start, kept);
      while (block + 1 < to && now.differs(base, block + 1)) block++;
      patches.push({ offset, bytes: bytes.subarray(offset, (block + 1) * this.#blockBytes) });
    }
    return patches;
  }

  /**
   * Reads the range `from` to `to` of a chunk into the same range of `bytes`. Throws `CutOutdated`
   * if the file ends earlier.
   */
  async #read(index: number, bytes: Uint8Array, from: number, to: number): Promise<void> {
    const { handle, local } = this.#input;
    if (to <= from) return;
    const got = await handle.read(bytes.subarray(from, to), index * this.#file.chunkBytes + from);
    if (got < to - from) throw new CutOutdated(`${local} shrank`);
  }
}

function copyOf({ offset, bytes }: Patch): Patch {
  return { offset, bytes: bytes.slice() };
}
