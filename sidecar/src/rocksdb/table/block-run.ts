import { endOf, unknownLayout, type BlockHandle } from "./block-entries.ts";
import { failedChecksum, type TableBlocks } from "./table-blocks.ts";

/**
 * The smallest alignment that counts as padding. RocksDB allows less, but then a gap of any origin
 * would too often look like padding.
 */
const ALIGNMENT_MIN = 512;

/** The part of the file that the blocks of an index must fill. */
export interface RunLayout {
  /** What a result calls the index. `block` is what it calls each of the listed blocks. */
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

  /**
   * Reads and checks the next blocks, and keeps the first failed checksum for `finish`. Throws an
   * `unchecked` result if the blocks don't follow each other.
   */
  async add(handles: Iterable<BlockHandle>): Promise<void> {
    const failing = await this.#blocks.firstFailing(this.#inOrder(handles));
    this.#failing ??= failing;
  }

  /**
   * Returns the total size of the blocks, with trailers and padding. Throws an `unchecked` result
   * if they don't fill their part of the file, or else a `damaged` result if one failed its
   * checksum.
   */
  finish(): number {
    const { index, block, end } = this.#layout;
    if (!isPadding(this.#end ?? end, end)) throw unknownLayout(index);
    if (this.#failing !== undefined) throw failedChecksum(this.#failing, block);
    return end - (this.#start ?? end);
  }

  /**
   * Yields `handles`, and extends the covered range by each. Throws an `unchecked` result if a
   * block doesn't follow the previous one, or lies outside the expected part of the file.
   */
  *#inOrder(handles: Iterable<BlockHandle>): Generator<BlockHandle, void, void> {
    for (const handle of handles) {
      const follows = isPadding(this.#end ?? handle.offset, handle.offset);
      if (!follows || endOf(handle) > this.#layout.end || !this.#blocks.contains(handle)) {
        throw unknownLayout(this.#layout.index);
      }
      this.#start ??= handle.offset;
      this.#end = endOf(handle);
      yield handle;
    }
  }
}

/**
 * True if there is no gap, or if it leads to the next multiple of a power of two from 512 up.
 * `block_align` and `super_block_alignment_size` leave such gaps
 * (table/block_based/block_based_table_builder.cc).
 */
function isPadding(start: number, end: number): boolean {
  if (start >= end) return start === end;
  return end % Math.max(ALIGNMENT_MIN, 2 ** (Math.floor(Math.log2(end - start)) + 1)) === 0;
}
