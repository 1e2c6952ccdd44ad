import { messageOf } from "../../base/errors.ts";
import { readUint32 } from "../byte-reader.ts";
import { inContext } from "./block-checksum.ts";
import { decompressBlock } from "./block-compression.ts";
import { TRAILER_BYTES, endOf, type BlockHandle } from "./block-entries.ts";
import { READ_BYTES_MAX, damaged, unchecked, type TableSource } from "./table-check.ts";
import type { Footer } from "./table-footer.ts";

/**
 * The largest block that we parse, before and after decompression. It holds the index of about 10
 * GB in blocks of 4 KiB. A partitioned index needs only its top level and one partition at a time.
 */
export const PARSED_BYTES_MAX = 64 * 1024 * 1024;

/**
 * The most blocks in one read, because each costs time however small. This many take about 2 ms.
 */
export const BLOCKS_PER_READ_MAX = 1024;

const CHECKSUM_BYTES = 4;

/**
 * Reads the blocks of one table and verifies their checksums. The parameter `block` is what a
 * result calls the block, such as "index".
 */
export class TableBlocks {
  readonly footer: Footer;
  readonly #source: TableSource;

  constructor(source: TableSource, footer: Footer) {
    this.#source = source;
    this.footer = footer;
  }

  /** Whether a block and its trailer lie inside the file, before the footer. */
  contains(handle: BlockHandle): boolean {
    return handle.offset >= 0 && endOf(handle) <= this.footer.offset;
  }

  /** Reads a block, and throws a `damaged` result if it fails its checksum. */
  async verify(handle: BlockHandle, block: string): Promise<void> {
    if (!(await this.#readAndCompareChecksum(handle))) throw failedChecksum(handle, block);
  }

  /**
   * Reads a block, checks its checksum, and returns its decompressed content. If the checksum
   * fails, `undoEdit` may change the bytes for a second attempt. Throws a `damaged` result for a
   * wrong checksum, and an `unchecked` one if the block is too large or can't be decompressed.
   */
  async load(
    handle: BlockHandle,
    block: string,
    undoEdit?: (stored: Buffer) => boolean,
  ): Promise<Uint8Array> {
    if (handle.size > PARSED_BYTES_MAX) {
      if (undoEdit === undefined) await this.verify(handle, block);
      throw unchecked(`the ${block} exceeds ${PARSED_BYTES_MAX} bytes`);
    }

    const stored = Buffer.alloc(handle.size + TRAILER_BYTES);
    const passes =
      (await this.#readAndCompareChecksum(handle, stored)) ||
      (undoEdit?.(stored) === true && this.#finishAndCompareChecksum(handle, stored));
    if (!passes) throw failedChecksum(handle, block);

    const content = stored.subarray(0, handle.size);
    const type = stored[handle.size]!;
    try {
      return await decompressBlock(content, type, this.footer.formatVersion, PARSED_BYTES_MAX);
    } catch (error) {
      throw unchecked(`the ${block} can't be decompressed: ${messageOf(error)}`);
    }
  }

  /**
   * Reads blocks, and returns the first that fails its checksum, if any. It always consumes all
   * `handles`, which must be in file order.
   */
  async firstFailing(handles: Iterable<BlockHandle>): Promise<BlockHandle | undefined> {
    let failing: BlockHandle | undefined;
    for (const batch of batchesOf(handles)) {
      const start = batch[0]!.offset;
      const length = endOf(batch.at(-1)!) - start;
      if (length > READ_BYTES_MAX) {
        if (!(await this.#readAndCompareChecksum(batch[0]!))) failing ??= batch[0];
        continue;
      }
      const bytes = await this.#source.read(start, length);
      failing ??= batch.find(
        (handle) =>
          !this.#finishAndCompareChecksum(
            handle,
            bytes.subarray(handle.offset - start, endOf(handle) - start),
          ),
      );
    }
    return failing;
  }

  /**
   * Reads a block of any size, and returns whether its checksum holds. `copy` receives the block
   * and its trailer.
   */
  async #readAndCompareChecksum(handle: BlockHandle, copy?: Uint8Array): Promise<boolean> {
    const end = endOf(handle);
    for (let at = handle.offset; ;) {
      const isLast = end - at <= READ_BYTES_MAX;
      const length = isLast ? end - at : Math.min(READ_BYTES_MAX, end - at - TRAILER_BYTES);
      const piece = await this.#source.read(at, length);
      copy?.set(piece, at - handle.offset);
      if (isLast) return this.#finishAndCompareChecksum(handle, piece);
      this.footer.checksum.add(piece);
      at += length;
    }
  }

  /**
   * Finishes the running checksum of a block, and returns whether it equals the stored one. `bytes`
   * is the rest of the block, with the whole trailer.
   */
  #finishAndCompareChecksum({ offset }: BlockHandle, bytes: Uint8Array): boolean {
    const { checksum, context } = this.footer;
    const at = bytes.length - CHECKSUM_BYTES;
    return (
      readUint32(bytes, at) === inContext(checksum.finish(bytes.subarray(0, at)), context, offset)
    );
  }
}

/** Builds the error that ends a file's check as `damaged`, because a block fails its checksum. */
export function failedChecksum({ offset }: BlockHandle, block: string): Error {
  return damaged(`the ${block} at byte ${offset} fails its checksum`);
}

/** Groups consecutive blocks so that each group fits into one read, or is a single larger block. */
function* batchesOf(handles: Iterable<BlockHandle>): Generator<BlockHandle[], void, void> {
  let batch: BlockHandle[] = [];
  for (const handle of handles) {
    const isTooLong = batch.length > 0 && endOf(handle) - batch[0]!.offset > READ_BYTES_MAX;
    if (isTooLong || batch.length === BLOCKS_PER_READ_MAX) {
      yield batch;
      batch = [];
    }
    batch.push(handle);
  }
  if (batch.length > 0) yield batch;
}
