/** Options that change the layout of table and blob files, as an OPTIONS file names them. */
export interface TableOptions {
  /** Column family options and options of the block-based table, each separated by spaces. */
  readonly family?: string;
  readonly table?: string;
  /** The first major version of RocksDB with these options, and the first one without them. */
  readonly since?: number;
  readonly before?: number;
  /** Why a table with these options can't be verified. */
  readonly unchecked?: RegExp;
}

const CHECKSUMS = ["kCRC32c", "kxxHash", "kxxHash64", "kXXH3"];
const CODECS = [
  "kSnappyCompression",
  "kZlibCompression",
  "kLZ4Compression",
  "kLZ4HCCompression",
  "kZSTD",
];
const UNCOMPRESSED = "compression=kNoCompression";
const FILTER = "filter_policy=bloomfilter:10:false";
const PARTITIONED = `index_type=kTwoLevelIndexSearch metadata_block_size=512 partition_filters=true ${FILTER}`;

const versions = (version: number): TableOptions =>
  version < 2 ? { before: 11 } : { since: [6, 6, 6, 6, 9, 11][version - 2]! };

/** Format versions whose index is stored in different ways. */
const INDEXES: readonly TableOptions[] = [2, 5, 7].flatMap((version) =>
  [
    "index_type=kBinarySearch",
    "index_type=kBinarySearchWithFirstKey",
    "index_type=kHashSearch",
    PARTITIONED,
  ].map((index) => ({
    family: "prefix_extractor=fixed:6",
    table: `format_version=${version} index_block_restart_interval=4 ${index}`,
    ...versions(version),
  })),
);

export const TABLE_OPTIONS: readonly TableOptions[] = [
  ...[0, 1, 2, 3, 4, 5, 6, 7].map((version) => ({
    table: `format_version=${version} checksum=kCRC32c ${FILTER}`,
    ...versions(version),
  })),
  ...[5, 6].flatMap((version) => [
    ...CHECKSUMS.map((checksum) => ({
      table: `format_version=${version} checksum=${checksum}`,
      ...versions(version),
    })),
    {
      table: `format_version=${version} checksum=kNoChecksum`,
      unchecked: /kNoChecksum/,
      ...versions(version),
    },
  ]),
  ...CODECS.flatMap((codec) => [
    { family: `compression=${codec}` },
    { family: `compression=${codec}`, table: "format_version=1 checksum=kCRC32c", ...versions(1) },
    { family: `compression=${codec}`, table: PARTITIONED },
  ]),
  ...INDEXES,
  { family: UNCOMPRESSED },
  { family: "compression=kBZip2Compression", unchecked: /compression type 3 is not supported/ },
  { family: "compression=kBZip2Compression", table: "enable_index_compression=false" },
  { family: "compression=kZSTD compression_opts=-14:3:0:4096" },
  { family: "compression=kLZ4Compression compression_opts=-14:1:0:4096", table: PARTITIONED },
  { family: "compression=kZSTD compression_opts={parallel_threads=2}" },
  { table: "data_block_index_type=kDataBlockBinaryAndHash filter_policy=ribbonfilter:10" },
  { family: UNCOMPRESSED, table: "block_align=true" },
  { family: UNCOMPRESSED, table: `block_align=true ${PARTITIONED}` },
  {
    table:
      "super_block_alignment_size=8192 super_block_alignment_space_overhead_ratio=16 index_block_restart_interval=16",
    since: 11,
  },
  { table: "separate_key_value_in_data_block=true uniform_cv_threshold=100", since: 11 },
  { family: "enable_blob_files=true min_blob_size=50" },
  { family: "enable_blob_files=true blob_compression_type=kLZ4Compression" },
];
