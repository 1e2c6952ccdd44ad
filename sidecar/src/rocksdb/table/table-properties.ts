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
   * The size of all data blocks in bytes, with trailers and padding. We don't use their number,
   * because RocksDB 11 counts too few if it compresses with a dictionary.
   */
  readonly dataSize?: number | undefined;
}

/** `IndexType` in include/rocksdb/table.h. */
const IndexType = { binarySearch: 0, hashSearch: 1, partitioned: 2, firstKey: 3 } as const;

/** The end of this property's name. A block stores only what differs from the name before. */
const GLOBAL_SEQUENCE_NAME = "_sst_file.global_seqno";
const SEQUENCE_BYTES = 7;

/**
 * Reads and checks a table's properties block, and returns what it says about the layout. Returns
 * defaults without a `handle`, because LevelDB's tables have no properties. Throws the result of
 * the check if the block is damaged, unknown, or contradicts the footer.
 */
export async function readProperties(
  blocks: TableBlocks,
  handle: BlockHandle | undefined,
): Promise<TableProperties> {
  if (handle === undefined) {
    return { isDeltaEncoded: false, hasFirstKey: false, isPartitioned: false };
  }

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
  const contradictsFooter =
    recorded > 0 ? recorded !== formatVersion : isDeltaEncoded && formatVersion < 4;
  if (formatVersion > 0 && contradictsFooter) {
    throw damaged(`the footer's format_version ${formatVersion} contradicts the properties`);
  }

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
 * Sets the global sequence number in a properties block back to 0, in place. Returns false if the
 * block has none. An ingestion with `write_global_seqno` overwrites that 0 without updating the
 * checksum (`ReadTablePropertiesHelper` in table/meta_blocks.cc).
 */
function clearGlobalSequence(stored: Buffer): boolean {
  const name = stored.indexOf(GLOBAL_SEQUENCE_NAME);
  if (name === -1) return false;
  const value = name + GLOBAL_SEQUENCE_NAME.length;
  stored.subarray(value, value + SEQUENCE_BYTES).fill(0);
  return true;
}
