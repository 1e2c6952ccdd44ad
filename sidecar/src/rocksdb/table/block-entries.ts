import { ByteReader, readUint32 } from "../byte-reader.ts";
import { unchecked } from "./table-check.ts";

/** The place of a block in its file, in bytes. `size` doesn't include the trailer. */
export interface BlockHandle {
  readonly offset: number;
  readonly size: number;
}

/** How the values of an index block are stored (`IndexValue` in table/format.cc). */
export interface IndexEncoding {
  readonly isDeltaEncoded: boolean;
  readonly hasFirstKey: boolean;
}

/** The size of the trailer after each block: the compression type and the checksum. */
export const TRAILER_BYTES = 5;

/** The one flag beside the number of restart points that doesn't change the layout. */
const UNIFORM_KEYS_FLAG = 1 << 29;
const META_ENTRIES_MAX = 4096;
/** The length at which names of entries are cut off. All names that we look for are shorter. */
const NAME_BYTES_MAX = 64;

/** Returns the file offset after the block's trailer. */
export function endOf({ offset, size }: BlockHandle): number {
  return offset + size + TRAILER_BYTES;
}

/** Reads a block's offset and size, two varints. Undefined if they can't be read. */
export function readHandle(input: ByteReader): BlockHandle | undefined {
  const offset = input.varint64();
  const size = input.varint64();
  if (offset === undefined || size === undefined) return undefined;
  return { offset: Number(offset), size: Number(size) };
}

/**
 * Returns `field`. If it is missing, throws the error that ends the file's check as `unchecked`,
 * because `block` has passed its checksum but has a layout that we don't know.
 */
export function required<T>(field: T | undefined, block: string): T {
  if (field === undefined) throw unknownLayout(block);
  return field;
}

/** Builds the error that ends a file's check as `unchecked`, because we can't parse `block`. */
export function unknownLayout(block: string): Error {
  return unchecked(`the ${block} has an unknown layout`);
}

/**
 * Parses the metaindex or the properties block into names and values (table/meta_blocks.cc). Names
 * are cut off after 64 bytes. Throws an `unchecked` result if it can't.
 */
export function metaEntries(bytes: Uint8Array, block: string): [string, ByteReader][] {
  const input = entriesOf(bytes, block);
  const entries: [string, ByteReader][] = [];
  for (let name = ""; input.remaining > 0;) {
    if (entries.length === META_ENTRIES_MAX) throw unchecked(`the ${block} has too many entries`);
    const shared = required(input.varint32(), block);
    const unshared = required(input.varint32(), block);
    const valueBytes = required(input.varint32(), block);
    const suffix = required(input.take(unshared), block).subarray(0, NAME_BYTES_MAX);
    name = (name.slice(0, shared) + String.fromCodePoint(...suffix)).slice(0, NAME_BYTES_MAX);
    entries.push([name, new ByteReader(required(input.take(valueBytes), block))]);
  }
  return entries;
}

/**
 * Yields the offset and size of each block that an index block lists
 * (table/block_based/block_builder.cc). Throws an `unchecked` result for an unknown layout.
 */
export function* indexEntries(
  bytes: Uint8Array,
  { isDeltaEncoded, hasFirstKey }: IndexEncoding,
  block: string,
): Generator<BlockHandle, void, void> {
  // A partitioned filter without keys has an empty index.
  if (bytes.length === 0) return;

  const input = entriesOf(bytes, block);
  let handle: BlockHandle | undefined;
  while (input.remaining > 0) {
    const shared = required(input.varint32(), block);
    const unshared = required(input.varint32(), block);
    const valueBytes = isDeltaEncoded ? undefined : required(input.varint32(), block);
    required(input.take(unshared), block);

    const valueStart = input.position;
    if (isDeltaEncoded && shared > 0) {
      const previous: BlockHandle = required(handle, block);
      const zigzag = Number(required(input.varint64(), block));
      const growth = zigzag % 2 === 0 ? zigzag / 2 : -(zigzag + 1) / 2;
      handle = { offset: endOf(previous), size: previous.size + growth };
    } else {
      handle = required(readHandle(input), block);
    }
    if (hasFirstKey) required(input.lengthPrefixed(), block);

    const isWhole = valueBytes === undefined || valueBytes === input.position - valueStart;
    if (!isWhole || handle.size < 0) throw unknownLayout(block);
    yield handle;
  }
}

/**
 * Returns a reader of a block's entries, without the restart points at its end
 * (table/block_based/data_block_footer.h). Throws an `unchecked` result for an unknown layout.
 */
function entriesOf(bytes: Uint8Array, block: string): ByteReader {
  if (bytes.length < 4) throw unknownLayout(block);
  const restarts = (readUint32(bytes, bytes.length - 4) & ~UNIFORM_KEYS_FLAG) >>> 0;
  const end = bytes.length - 4 * (restarts + 1);
  if (restarts === 0 || end < 0) throw unknownLayout(block);
  return new ByteReader(bytes, 0, end);
}
