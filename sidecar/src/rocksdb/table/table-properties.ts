import {
  metaEntries,
  unknownLayout,
  type BlockHandle,
  type IndexEncoding,
} from "./block-entries.ts";
import type { TableBlocks } from "./table-blocks.ts";
import { damaged } from "./table-check.ts";

/** The properties that describe a table's layout (table/table_properties.cc). */
export interface TableProperties extends IndexEncoding {
  readonly isPartitioned: boolean;
  /**
   * In bytes, with trailers and padding. The number of data blocks is no help: RocksDB 11 counts
   * too few if it compresses with a dictionary.
   */
  readonly dataSize?: number | undefined;
}

/** `IndexType` in include/rocksdb/table.h. */
const IndexType = { binarySearch: 0, hashSearch: 1, partitioned: 2, firstKey: 3 } as const;

/** The end of a name: a block stores only what differs from the name before. */
const GLOBAL_SEQUENCE_NAME = "_sst_file.global_seqno";
const SEQUENCE_BYTES = 7;

/** LevelDB's tables have no properties, and so no `handle`. */
export async function readProperties(
  blocks: TableBlocks,
  handle: BlockHandle | undefined,
): Promise<TableProperties> {
  if (handle === undefined)
    return { isDeltaEncoded: false, hasFirstKey: false, isPartitioned: false };
  const block = "properties block";
  const values = new Map(metaEntries(await blocks.load(handle, block, clearGlobalSequence), block));
  const numberOf = (name: string): number | undefined => {
    const value = values.get(`rocksdb.${name}`)?.varint64();
    return value === undefined ? undefined : Number(value);
  };
  const isDeltaEncoded = numberOf("index.value.is.delta.encoded") === 1;
  // Before format_version 6 no checksum covers the footer. The property is 0 before RocksDB 10.
  const { formatVersion } = blocks.footer;
  const recorded = numberOf("format.version") ?? 0;
  if (
    formatVersion > 0 &&
    (recorded > 0 ? recorded !== formatVersion : isDeltaEncoded && formatVersion < 4)
  )
    throw damaged(`the footer's format_version ${formatVersion} contradicts the properties`);
  const type =
    values.get("rocksdb.block.based.table.index.type")?.fixed32() ?? IndexType.binarySearch;
  if (type > IndexType.firstKey) throw unknownLayout("index");
  return {
    isDeltaEncoded,
    hasFirstKey: type === IndexType.firstKey,
    isPartitioned: type === IndexType.partitioned,
    dataSize: numberOf("data.size"),
  };
}

/**
 * An ingestion with `write_global_seqno` replaces a 0 in the block, and leaves the checksum as it
 * is (`ReadTablePropertiesHelper` in table/meta_blocks.cc).
 */
function clearGlobalSequence(stored: Buffer): boolean {
  const name = stored.indexOf(GLOBAL_SEQUENCE_NAME);
  if (name === -1) return false;
  const value = name + GLOBAL_SEQUENCE_NAME.length;
  stored.subarray(value, value + SEQUENCE_BYTES).fill(0);
  return true;
}
