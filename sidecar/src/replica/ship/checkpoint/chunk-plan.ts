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
import type { ChunkChange, Patch } from "../../../log/format/entry.ts";
import type { ChunkedFile } from "../../../log/format/image-state.ts";
import { CutOutdated } from "../source/cut.ts";
import type { FileChanges } from "../source/extra-file-changes.ts";
import type { ChunkRange, ListedFile, WriteList } from "../source/write-list.ts";
import type { Uploader } from "./uploader.ts";

/** So many ends of data before a hole are compared: a preallocated journal continues there. */
const DATA_ENDS_MAX = 4;
/** The list of writes is read again after so many compared chunks. */
const KEEP_UP_CHUNKS = 8;

export interface ChunkPlanInput {
  readonly local: string;
  readonly handle: FileHandle;
  /** The file at the cut. */
  readonly stat: FileStat;
  /** The file in the image. A new one is empty. */
  readonly known: Pick<ChunkedFile, "size" | "chunkBytes" | "chunks">;
  readonly changes: FileChanges;
  /** What may have happened since the file was shipped. `replaced`: nothing is known of it. */
  readonly state: "unchanged" | "changed" | "replaced";
  readonly list: WriteList | undefined;
  /** Chunks that must become objects. */
  readonly folded: ReadonlySet<number>;
  /** How many more bytes of patches the image may get. */
  readonly room: { bytes: number };
  readonly uploader: Uploader;
}

/**
 * Finds what has changed in one extra file. Reads each byte once, so the digests, patches and
 * objects of a chunk always agree, whatever the master writes. See docs/decisions/0031.
 */
export class ChunkPlan {
  /** The content differs from the image. */
  isChanged = false;
  /** It differs before the end that the file has in the image. */
  isOverwritten = false;
  readonly #input: ChunkPlanInput;
  readonly #file: Pick<ChunkedFile, "size" | "chunkBytes">;
  readonly #blockBytes: number;
  readonly #found: ChunkChange[] = [];
  /** The chunks that were compared, or will be. */
  readonly #chosen = new Set<number>();
  readonly #buffers: Uint8Array[] = [];
  /** Of these chunks, only a part can have changed. */
  readonly #parts = new Map<number, ChunkRange>();
  #wanted: number[] = [];
  #wantsAll = false;

  constructor(input: ChunkPlanInput) {
    this.#input = input;
    this.#file = { size: input.stat.size, chunkBytes: input.known.chunkBytes };
    this.#blockBytes = input.known.chunkBytes / CHUNK_BLOCKS;
  }

  /** The changes, with their objects uploaded. Throws `CutOutdated` if the file has shrunk. */
  async run(signal: AbortSignal): Promise<ChunkChange[]> {
    const { handle, known, changes, state, list, uploader } = this.#input;
    const size = Math.max(known.size, this.#file.size);
    const listed = { handle, chunkBytes: known.chunkBytes, size };
    const written = state === "unchanged" ? undefined : await list?.plan(listed);
    if (state !== "unchanged") changes.listed(written !== undefined, state === "replaced");
    this.#choose(written);
    let compared = 0;
    while (this.#wanted.length > 0) {
      const wanted = this.#wanted;
      this.#wanted = [];
      await eachParallel(wanted, uploader.parallel, signal, async (index, inner) => {
        const bytes = this.#buffers.pop()?.fill(0) ?? chunkBuffer(this.#file);
        await this.#compare(index, bytes, this.#parts.get(index), inner);
        this.#buffers.push(bytes);
        if (++compared % KEEP_UP_CHUNKS === 0) await list?.keepUp(listed);
      });
    }
    const found = this.#found.toSorted((left, right) => left.index - right.index);
    if (changes.isListed && state !== "replaced") await this.#checkList(listed);
    if (changes.blocks.size > 2 * (known.chunks.size + found.length)) {
      const used = new Set([...known.chunks.values(), ...found].map(({ digest }) => digest));
      for (const digest of changes.blocks.keys())
        if (!used.has(digest)) changes.blocks.delete(digest);
    }
    return found;
  }

  /** Throws `CutOutdated` if a chunk has changed without a listed write. */
  async #checkList(listed: ListedFile): Promise<void> {
    const { local, known, changes, list } = this.#input;
    const differing = this.#found
      .filter(({ index, digest }) => digest !== (known.chunks.get(index) ?? HOLE).digest)
      .map(({ index }) => index);
    const isOld = (index: number): boolean => index < this.#firstResized;
    const overwritten = new Set(differing.filter(isOld));
    if (overwritten.size > 0 && (await list?.explains([...overwritten], listed)) !== true) {
      changes.listed(false);
      throw new CutOutdated(`${local} changed where the library saw no write`);
    }
    list?.foundEqual([...this.#chosen].filter((index) => isOld(index) && !overwritten.has(index)));
  }

  /** The chunk in which the file ends in the image or at the cut, whichever is first. */
  get #firstResized(): number {
    return Math.floor(Math.min(this.#file.size, this.#input.known.size) / this.#file.chunkBytes);
  }

  #choose(written: ReadonlyMap<number, ChunkRange> | undefined): void {
    const { known, changes, state, folded } = this.#input;
    const { size, chunkBytes } = this.#file;
    const { due } = changes;
    for (const index of [...folded, ...(due?.chunks ?? [])]) this.#want(index);
    if (state === "replaced" || due?.isWhole === true) return this.#wantAll();
    if (state === "unchanged") return;
    if (written !== undefined) return this.#wantWritten(written);
    if (!changes.isTooLarge(chunkCount(this.#file))) return this.#wantAll();
    const last = Math.floor(Math.max(0, Math.min(size, known.size) - 1) / chunkBytes);
    const ends = [...known.chunks.keys()].filter((index) => !known.chunks.has(index + 1));
    for (const index of [0, ...changes.recent, ...ends.slice(-DATA_ENDS_MAX)]) {
      this.#want(index);
      this.#want(index + 1);
    }
    for (let index = last; index < chunkCount(this.#file); index++) this.#want(index);
  }

  /** The listed ranges, and all bytes between the old and the new end. */
  #wantWritten(written: ReadonlyMap<number, ChunkRange>): void {
    const { known } = this.#input;
    const { size, chunkBytes } = this.#file;
    const first = this.#firstResized;
    if (size > known.size) {
      const from = Math.min(known.size % chunkBytes, written.get(first)?.from ?? chunkBytes);
      this.#want(first, { from, to: chunkBytes });
    }
    if (size !== known.size)
      for (let index = first; index < chunkCount(this.#file); index++) this.#want(index);
    for (const [index, range] of written) this.#want(index, range);
  }

  #want(index: number, part?: ChunkRange): void {
    if (index >= chunkCount(this.#file) || this.#chosen.has(index)) return;
    if (part !== undefined) this.#parts.set(index, part);
    this.#chosen.add(index);
    this.#wanted.push(index);
  }

  #wantAll(): void {
    if (this.#wantsAll) return;
    this.#wantsAll = true;
    for (let index = 0; index < chunkCount(this.#file); index++) this.#want(index);
  }

  /** Reads only the blocks of `part`, if the digests of the others are known. */
  async #compare(
    index: number,
    bytes: Uint8Array,
    part: ChunkRange | undefined,
    signal: AbortSignal,
  ): Promise<void> {
    const { known, changes, state, folded, room, uploader } = this.#input;
    const old = known.chunks.get(index) ?? HOLE;
    const cached = old === HOLE ? NO_BLOCKS : changes.blocks.get(old.digest);
    const [length, oldLength] = [chunkLength(this.#file, index), chunkLength(known, index)];
    const kept = Math.min(length, oldLength);
    const [from, to] = cached && part ? [part.from, Math.min(part.to, length)] : [0, length];
    const [first, last] = [Math.floor(from / this.#blockBytes), Math.ceil(to / this.#blockBytes)];
    const [start, end] = [first * this.#blockBytes, Math.min(length, last * this.#blockBytes)];
    const isPart = start > 0 || end < length;
    // First without the new bytes at the end, to see whether the file has only grown.
    await this.#read(index, bytes, start, Math.min(kept, end));
    const before = (isPart && cached ? cached : NO_BLOCKS).with(
      bytes,
      this.#blockBytes,
      first,
      last,
    );
    await this.#read(index, bytes, kept, end);
    const grown = Math.floor(kept / this.#blockBytes);
    const now = length > kept ? before.with(bytes, this.#blockBytes, grown, last) : before;
    const { digest } = now;
    const isIntact = before.digest === old.digest;
    // The master has not written to the file, so this disk is damaged.
    if (!isIntact && state === "unchanged" && !changes.isWritten) return;
    if (!isIntact) this.#overwritten(index);
    if (digest !== HOLE.digest) changes.blocks.set(digest, now);
    if (digest === old.digest && length >= oldLength && !folded.has(index)) return;
    if (digest !== old.digest) {
      this.isChanged = true;
      changes.changed(index);
    }
    const shipped = isIntact ? before : cached;
    const replaces = shipped === undefined || length < oldLength || digest === HOLE.digest;
    const base = replaces ? NO_BLOCKS : shipped;
    const patches = this.#patches(bytes.subarray(0, length), { base, before, now, kept });
    const added = patchBytes({ patches });
    const isObject =
      digest !== HOLE.digest &&
      (folded.has(index) ||
        added > Math.min(known.chunkBytes / 4, room.bytes) ||
        (!replaces && patchBytes(old) + added >= known.chunkBytes));
    if (isObject && isPart) {
      await this.#compare(index, bytes.fill(0), undefined, signal);
    } else if (isObject) {
      const object = await uploader.chunk(bytes.subarray(0, length), signal);
      this.#found.push({ index, digest, replaces: true, object, patches: [] });
    } else {
      room.bytes -= added;
      const copies = patches.map((patch) => ({ ...patch, bytes: patch.bytes.slice() }));
      this.#found.push({ index, digest, replaces, patches: copies });
    }
  }

  /** Where the master has overwritten some bytes, it may have overwritten others. */
  #overwritten(index: number): void {
    const { known, changes, state } = this.#input;
    this.isOverwritten = true;
    const isRewritten = state === "replaced" || this.#file.size < known.size;
    if (!changes.isListed) {
      if (changes.isOverwritten && !isRewritten) this.#want(index + 1);
      else this.#wantAll();
    }
    changes.isOverwritten ||= !isRewritten;
  }

  /** The runs of blocks that differ from `base`. Of a block that only grew, the new bytes. */
  #patches(
    bytes: Uint8Array,
    { base, before, now, kept }: Record<"base" | "before" | "now", BlockDigests> & { kept: number },
  ): Patch[] {
    const patches: Patch[] = [];
    for (let block = 0; block < CHUNK_BLOCKS; block++) {
      if (!now.differs(base, block)) continue;
      const start = block * this.#blockBytes;
      const offset = before.differs(base, block) ? start : Math.max(start, kept);
      while (block + 1 < CHUNK_BLOCKS && now.differs(base, block + 1)) block++;
      patches.push({ offset, bytes: bytes.subarray(offset, (block + 1) * this.#blockBytes) });
    }
    return patches;
  }

  async #read(index: number, bytes: Uint8Array, from: number, to: number): Promise<void> {
    const { handle, local } = this.#input;
    if (to <= from) return;
    const got = await handle.read(bytes.subarray(from, to), index * this.#file.chunkBytes + from);
    if (got < to - from) throw new CutOutdated(`${local} shrank`);
  }
}
