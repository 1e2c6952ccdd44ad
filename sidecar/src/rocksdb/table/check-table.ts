/**
 * Verifies an SST file without RocksDB. The footer points to the metaindex, which lists the meta
 * blocks such as properties and filters, and the index lists the data blocks. Every block has a
 * checksum. A table is intact if all checksums hold and these blocks fill the whole file.
 *
 * A step that finds anything else throws its result (see table-check.ts). A layout that we don't
 * understand is `unchecked`, and not `damaged`.
 */
import {
  TRAILER_BYTES,
  indexEntries,
  metaEntries,
  readHandle,
  required,
  unknownLayout,
  type BlockHandle,
  type IndexEncoding,
} from "./block-entries.ts";
import { BlockRun } from "./block-run.ts";
import { TableBlocks } from "./table-blocks.ts";
import {
  abortable,
  damaged,
  resultOf,
  unchecked,
  type TableCheck,
  type TableSource,
} from "./table-check.ts";
import { FOOTER_BYTES, isNewerFormat, knownNeighbors, parseFooter } from "./table-footer.ts";
import { readProperties, type TableProperties } from "./table-properties.ts";

export { FOOTER_BYTES, hasTableMagic } from "./table-footer.ts";

const PROPERTIES = "rocksdb.properties";
const INDEX = "rocksdb.index";
const PARTITIONED_FILTER_PREFIX = "partitionedfilter.";

/**
 * Verifies a table file (`.sst`, `.ldb`) against RocksDB's own checksums. Rejects only if a read
 * does, if the signal is aborted, or if the library for xxHash is not installed.
 *
 * No checksum covers the global sequence number of an ingested file, or a format_version below 6. A
 * change there is found only if the rest of the file contradicts it.
 */
export function checkTable(source: TableSource, signal: AbortSignal): Promise<TableCheck> {
  return resultOf(verifyTable(abortable(source, signal)));
}

/**
 * Reads a whole table, and checks the checksum of every block. Unless the table is intact, throws
 * an error that carries the result `damaged`, `unchecked` or `foreign`.
 */
async function verifyTable(source: TableSource): Promise<void> {
  const length = Math.min(source.size, FOOTER_BYTES);
  const tail = Uint8Array.from(await source.read(source.size - length, length));
  if (isNewerFormat(tail)) throw await judgeNewerFormat(source, tail);

  const { blocks, meta } = await openTable(source, tail);
  const { footer } = blocks;
  const properties = await readProperties(blocks, meta.get(PROPERTIES));
  // Decide this only now, because a checksum type that was overwritten with zeros looks the same
  // until we meet a stored checksum.
  if (!footer.hasChecksums) throw unchecked("the table was written with kNoChecksum");

  const index = required(footer.index ?? meta.get(INDEX), "metaindex");
  const named = [
    footer.metaindex,
    ...meta.values(),
    ...(footer.index === undefined ? [] : [index]),
  ];
  let covered = named.reduce((sum, { size }) => sum + size + TRAILER_BYTES, 0);
  for (const [name, handle] of meta) {
    if (name !== PROPERTIES && name !== INDEX) await blocks.verify(handle, "meta block");
  }

  const dataEnd = properties.dataSize ?? Math.min(...named.map(({ offset }) => offset));
  covered += await verifyIndexAndData(blocks, index, properties, dataEnd);

  const filter = [...meta].find(([name]) => name.startsWith(PARTITIONED_FILTER_PREFIX))?.[1];
  if (filter !== undefined) {
    const top = await blocks.load(filter, "filter index");
    covered += await verifyPartitions(blocks, top, filter.offset, properties, "filter");
  }

  if (covered !== footer.offset) throw unchecked("the blocks that we know don't fill the file");
}

/**
 * Verifies the footer and the metaindex, and throws the result of the check if one fails. Returns a
 * reader of the table's blocks, and the place of each meta block by name, without reading it.
 */
async function openTable(
  source: TableSource,
  tail: Uint8Array,
): Promise<{ blocks: TableBlocks; meta: ReadonlyMap<string, BlockHandle> }> {
  const footer = await parseFooter(tail, source.size);
  const blocks = new TableBlocks(source, footer);
  const handles = [footer.metaindex, footer.index ?? footer.metaindex];
  if (!handles.every((each) => blocks.contains(each))) {
    throw damaged("the footer points outside of the file");
  }

  const bytes = await blocks.load(footer.metaindex, "metaindex");
  // Zeros pass as kNoChecksum. But a block ends with its number of restart points, at least 1.
  if (!footer.hasChecksums && bytes.subarray(-4).every((byte) => byte === 0)) {
    throw damaged("the metaindex ends with zeros");
  }

  const meta = new Map<string, BlockHandle>();
  let total = 0;
  for (const [name, value] of metaEntries(bytes, "metaindex")) {
    const handle = required(readHandle(value), "metaindex");
    total += handle.size;
    if (!blocks.contains(handle) || total > source.size) throw unknownLayout("metaindex");
    meta.set(name, handle);
  }
  return { blocks, meta };
}

/**
 * Returns the result to throw for a footer with an unknown version or checksum type. It is
 * `damaged` if flipping one bit gives a known format whose checksums hold, and otherwise
 * `unchecked`.
 */
async function judgeNewerFormat(source: TableSource, tail: Uint8Array): Promise<Error> {
  for (const neighbor of knownNeighbors(tail)) {
    if ((await resultOf(openTable(source, neighbor))).kind === "intact") {
      return damaged("the footer has a wrong format_version or checksum type");
    }
  }
  return unchecked("the footer has an unknown format_version or checksum type");
}

/**
 * Checks the index and all data blocks that it lists, and throws the result if one fails. Returns
 * the total size of the data blocks and the index partitions.
 */
async function verifyIndexAndData(
  blocks: TableBlocks,
  index: BlockHandle,
  properties: TableProperties,
  dataEnd: number,
): Promise<number> {
  const top = await blocks.load(index, "index");
  const data = new BlockRun(blocks, {
    index: "index",
    block: "data block",
    start: 0,
    end: dataEnd,
  });
  if (!properties.isPartitioned) {
    await data.add(indexEntries(top, properties, "index"));
    return data.finish();
  }

  const partitionBytes = await verifyPartitions(blocks, top, index.offset, properties, "index");
  for (const partition of indexEntries(top, properties, "index")) {
    await data.add(
      indexEntries(await blocks.load(partition, "index partition"), properties, "index"),
    );
  }
  return partitionBytes + data.finish();
}

/**
 * Checks the partitions of an index or filter, and returns their total size. `top` is the content
 * of the block that lists them, and `end` is its offset, where the partitions must end.
 */
async function verifyPartitions(
  blocks: TableBlocks,
  top: Uint8Array,
  end: number,
  encoding: IndexEncoding,
  what: "index" | "filter",
): Promise<number> {
  const index = `partitioned ${what}`;
  const run = new BlockRun(blocks, { index, block: `${what} partition`, end });
  await run.add(indexEntries(top, encoding, index));
  return run.finish();
}
