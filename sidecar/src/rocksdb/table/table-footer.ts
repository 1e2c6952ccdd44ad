/**
 * Parses the footer of an SST file. In this file, `tail` is the last `FOOTER_BYTES` of the table,
 * or all of a smaller one.
 */
import { ByteReader, readUint32 } from "../byte-reader.ts";
import { ChecksumType, blockChecksum, inContext, type BlockChecksum } from "./block-checksum.ts";
import { TRAILER_BYTES, readHandle, type BlockHandle } from "./block-entries.ts";
import { damaged, foreign, unchecked } from "./table-check.ts";

/** The end of a block-based table (`Footer` in table/format.cc). */
export interface Footer {
  readonly offset: number;
  readonly formatVersion: number;
  readonly hasChecksums: boolean;
  readonly checksum: BlockChecksum;
  /** The number that this file mixes into its checksums, or 0. See `inContext`. */
  readonly context: number;
  readonly metaindex: BlockHandle;
  /** Where the index is. Missing since format_version 6, where the metaindex lists it. */
  readonly index?: BlockHandle;
}

/** The size of the footer since format_version 1. */
export const FOOTER_BYTES = 53;
/** The footer of format_version 0 and of LevelDB has no checksum type and no version. */
const LEGACY_FOOTER_BYTES = 48;
const FORMAT_VERSION_MAX = 7;

/** Offsets in the footer. The fields from `extendedMagic` on exist since format_version 6. */
const At = {
  checksumType: 0,
  version: 41,
  extendedMagic: 1,
  checksum: 5,
  context: 9,
  metaindexSize: 13,
  reserved: 33,
} as const;

const MAGIC = 0x88e241b785f4cff7n;
const LEGACY_MAGIC = 0xdb4775248b80fb57n;
const EXTENDED_MAGIC = 0x007a003e;
const otherFormats: ReadonlyMap<bigint | undefined, string> = new Map([
  [0x8242229663bf9564n, "plain"],
  [0x4f3418eb7a8f13b8n, "plain"],
  [0x926789d0c5f17873n, "cuckoo"],
]);

/** Whether `tail`, the last bytes of a file, ends with the magic number of any table format. */
export function hasTableMagic(tail: Uint8Array): boolean {
  const magic = magicOf(tail);
  return magic === MAGIC || magic === LEGACY_MAGIC || otherFormats.has(magic);
}

/**
 * Whether a block-based table's footer has a format_version or checksum type that we don't know.
 */
export function isNewerFormat(tail: Uint8Array): boolean {
  if (magicOf(tail) !== MAGIC || tail.length < FOOTER_BYTES) return false;
  return (
    tail[At.checksumType]! > ChecksumType.xxh3 || readUint32(tail, At.version) > FORMAT_VERSION_MAX
  );
}

/**
 * Returns the footers of known formats that differ from `tail` in one bit of the format_version or
 * the checksum type.
 */
export function knownNeighbors(tail: Uint8Array): Uint8Array[] {
  return [At.checksumType, At.version, At.version + 1, At.version + 2, At.version + 3]
    .flatMap((at) => Array.from({ length: 8 }, (_, bit) => tail.with(at, tail[at]! ^ (1 << bit))))
    .filter((neighbor) => !isNewerFormat(neighbor));
}

/**
 * Parses the footer in `tail`, the last bytes of a table. Throws the result of the check unless it
 * is a valid footer of a block-based table. The caller must rule out `isNewerFormat` first.
 */
export async function parseFooter(tail: Uint8Array, fileSize: number): Promise<Footer> {
  const magic = magicOf(tail);
  const other = otherFormats.get(magic);
  if (other !== undefined) throw unchecked(`a ${other} table has no checksums`);
  if (magic !== MAGIC && magic !== LEGACY_MAGIC) throw foreign();
  if (tail.length < FOOTER_BYTES) throw damaged(`the file has only ${fileSize} bytes`);

  const isLegacy = magic === LEGACY_MAGIC;
  const type = isLegacy ? ChecksumType.crc32c : tail[At.checksumType]!;
  const formatVersion = isLegacy ? 0 : readUint32(tail, At.version);
  const footer = {
    offset: fileSize - (isLegacy ? LEGACY_FOOTER_BYTES : FOOTER_BYTES),
    formatVersion,
    hasChecksums: type !== ChecksumType.none,
    checksum: await blockChecksum(type),
  };
  if (formatVersion >= 6) return { ...footer, ...parseExtended(tail, footer) };

  const input = new ByteReader(tail, isLegacy ? FOOTER_BYTES - LEGACY_FOOTER_BYTES : 1);
  const metaindex = readHandle(input);
  const index = readHandle(input);
  // The index is never empty, and no other varint ends with a zero.
  const isValid = tail[input.position - 1] !== 0 && (isLegacy || formatVersion > 0);
  if (metaindex === undefined || index === undefined || !isValid) {
    throw damaged("the footer is invalid");
  }
  return { ...footer, context: 0, metaindex, index };
}

/**
 * Parses the fields that a footer has since format_version 6. Throws a `damaged` result if the
 * footer fails its checksum, and an `unchecked` one if it uses an unknown feature.
 */
function parseExtended(
  tail: Uint8Array,
  { offset, checksum }: Pick<Footer, "offset" | "checksum">,
): Pick<Footer, "context" | "metaindex"> {
  const context = readUint32(tail, At.context);
  const computed = checksum.finish(Uint8Array.from(tail).fill(0, At.checksum, At.context));
  if (
    readUint32(tail, At.extendedMagic) !== EXTENDED_MAGIC ||
    readUint32(tail, At.checksum) !== inContext(computed, context, offset)
  ) {
    throw damaged("the footer fails its checksum");
  }
  if (tail.subarray(At.reserved, At.version).some((byte) => byte !== 0)) {
    throw unchecked("the footer names an unknown feature");
  }

  const size = readUint32(tail, At.metaindexSize);
  return { context, metaindex: { offset: offset - TRAILER_BYTES - size, size } };
}

/** Returns the magic number in the last 8 bytes of a file. Undefined if the file is shorter. */
function magicOf(tail: Uint8Array): bigint | undefined {
  return new ByteReader(tail, Math.max(0, tail.length - 8)).fixed64();
}
