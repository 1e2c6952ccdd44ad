import { endOf, unknownLayout, type BlockHandle } from "./block-entries.ts";
import { failedChecksum, type TableBlocks } from "./table-blocks.ts";

/** RocksDB allows less, but then a gap of any origin would too often look like padding. */
const ALIGNMENT_MIN = 512;

/** What the handles of an index must add up to. */
export interface RunLayout {
  /** Names the index and its blocks in a result. */
  readonly index: string;
  readonly block: string;
  /** Offsets in the file. Without `start`, the run starts at its first block. */
  readonly start?: number;
  readonly end: number;
}

/**
 * Verifies blocks that follow each other in the file: data blocks, or the partitions of an index or
 * filter. A failed checksum proves damage only if we have understood the index. So it counts only
 * at the end, when the blocks have filled their part of the file exactly.
 */
export class BlockRun {
  readonly #blocks: TableBlocks;
  readonly #layout: RunLayout;
  #start: number | undefined;
  #end: number | undefined;
  #failing: BlockHandle | undefined;

  constructor(blocks: TableBlocks, layout: RunLayout) {
    this.#blocks = blocks;
    this.#layout = layout;
    this.#start = layout.start;
    this.#end = layout.start;
  }

  async add(handles: Iterable<BlockHandle>): Promise<void> {
    const failing = await this.#blocks.firstFailing(this.#inOrder(handles));
    this.#failing ??= failing;
  }

  /** Returns the bytes of the run, with trailers and padding, or ends the check. */
  finish(): number {
    const { index, block, end } = this.#layout;
    if (!isPadding(this.#end ?? end, end)) throw unknownLayout(index);
    if (this.#failing !== undefined) throw failedChecksum(this.#failing, block);
    return end - (this.#start ?? end);
  }

  *#inOrder(handles: Iterable<BlockHandle>): Generator<BlockHandle, void, void> {
    for (const handle of handles) {
      const follows = isPadding(this.#end ?? handle.offset, handle.offset);
      if (!follows || endOf(handle) > this.#layout.end || !this.#blocks.contains(handle))
        throw unknownLayout(this.#layout.index);
      this.#start ??= handle.offset;
      this.#end = endOf(handle);
      yield handle;
    }
  }
}

/**
 * True if there is no gap, or if it leads to the next multiple of a power of two. `block_align` and
 * `super_block_alignment_size` leave such gaps (table/block_based/block_based_table_builder.cc).
 */
function isPadding(start: number, end: number): boolean {
  if (start >= end) return start === end;
  return end % Math.max(ALIGNMENT_MIN, 2 ** (Math.floor(Math.log2(end - start)) + 1)) === 0;
}
