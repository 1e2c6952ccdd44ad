/**
 * The framing that RocksDB uses for both WALs and MANIFESTs (db/log_format.h). A file consists of
 * blocks of 32 KiB. A logical record, such as a write batch, is stored as one or more fragments, so
 * that none crosses the end of a block. Each fragment has a header with a checksum.
 *
 * RocksDB can recycle a WAL: it overwrites an old file in place. The "recyclable" headers of such a
 * WAL include its log number, which tells new records from old ones. The shorter header without
 * that number is called "legacy".
 */

/** The size of a block. */
export const BLOCK_BYTES = 32_768;
/** The size of a legacy header: masked CRC32C (4 bytes), payload length (2) and type (1). */
export const HEADER_BYTES = 7;
/**
 * The size of a recyclable header, which adds the low 32 bits of the log number. Its CRC covers
 * type, log number and payload.
 */
export const RECYCLABLE_HEADER_BYTES = 11;

/**
 * Returns how many bytes from `offset` to the end of its block are padding only in a recycled WAL,
 * or 0. That applies to the last 7 to 10 bytes, where only the shorter legacy header fits.
 */
export function recycledPadding(offset: number): number {
  const left = BLOCK_BYTES - (offset % BLOCK_BYTES);
  return left >= HEADER_BYTES && left < RECYCLABLE_HEADER_BYTES ? left : 0;
}

/** The values of the type byte in a header. */
export const recordType = {
  /** Never written. Preallocated space looks like it. */
  zero: 0,
  full: 1,
  first: 2,
  middle: 3,
  last: 4,
  recyclableFull: 5,
  recyclableFirst: 6,
  recyclableMiddle: 7,
  recyclableLast: 8,
  setCompression: 9,
  timestampSizes: 10,
  recyclableTimestampSizes: 11,
  predecessorWal: 130,
  recyclablePredecessorWal: 131,
} as const;

/** Readers may skip unknown types with this bit (since RocksDB 9.11). */
export const IGNORABLE_TYPE_BIT = 0x80;

/**
 * Whether a record type belongs to the format for WAL files that RocksDB reuses. Recyclable types
 * have a header of 11 bytes. From 10 on, the lowest bit marks them (db/log_format.h).
 */
export function isRecyclableType(type: number): boolean {
  return (
    (type >= recordType.recyclableFull && type <= recordType.recyclableLast) ||
    (type >= recordType.timestampSizes && (type & 1) === 1)
  );
}

/**
 * Whether a record of this type carries data, whole or as a fragment, and not facts about the file.
 */
export function isDataType(type: number): boolean {
  return type >= recordType.full && type <= recordType.recyclableLast;
}

/** Returns the size of the header that a WAL or MANIFEST record of this type has. */
export function headerBytes(type: number): number {
  return isRecyclableType(type) ? RECYCLABLE_HEADER_BYTES : HEADER_BYTES;
}

/**
 * The state of a reader at the end of its input. All states but `corrupt` and `unsupported` are
 * normal for a file that is still being written.
 */
export type RecordState =
  /** At the end of a logical record. */
  | { readonly kind: "clean" }
  /** An incomplete record, or bytes that are not a record (yet), with no valid record after them. */
  | {
      readonly kind: "torn";
      readonly offset: number;
      readonly cause: TornCause;
      readonly reason: string;
    }
  /** In a recycled WAL: the old content of the file follows. */
  | { readonly kind: "recycled"; readonly offset: number; readonly reason: string }
  /**
   * Damage with valid records after it, or records that contradict each other. Unless `final`, it
   * may be a race with the writer of a recycled file: read again from `nextOffset` to be sure.
   */
  | {
      readonly kind: "corrupt";
      readonly offset: number;
      readonly reason: string;
      readonly final: boolean;
    }
  /** A valid record with a feature that this reader does not know. */
  | {
      readonly kind: "unsupported";
      readonly offset: number;
      readonly reason: string;
      readonly feature: Feature | undefined;
    };

/**
 * Why a file's end is torn. `partial` is an incomplete record, and the others are invalid bytes.
 */
export type TornCause = "partial" | "zeros" | "length" | "checksum" | "type";

/** Unsupported features with their own error code. */
export type Feature = "blobReference" | "batchTag";

/** Why a sink rejects a record with a valid checksum. */
export interface Rejection {
  readonly kind: "corrupt" | "unsupported";
  readonly reason: string;
  readonly feature?: Feature;
}
