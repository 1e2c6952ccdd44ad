/** WALs and MANIFESTs have the same framing (db/log_format.h). */
export const BLOCK_BYTES = 32_768;
/** Masked CRC32C (4), payload length u16, type u8. */
export const HEADER_BYTES = 7;
/** With the low 32 bits of the log number. The CRC covers type, log number and payload. */
export const RECYCLABLE_HEADER_BYTES = 11;

/**
 * The number of padding bytes at `offset`, at the end of a block, that only recycled WALs have: the
 * shorter legacy header would fit there.
 */
export function recycledPadding(offset: number): number {
  const left = BLOCK_BYTES - (offset % BLOCK_BYTES);
  return left >= HEADER_BYTES && left < RECYCLABLE_HEADER_BYTES ? left : 0;
}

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

/** The size of the header that a WAL or MANIFEST record of this type has. */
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

/** `partial`: the record is incomplete. The others: the bytes are not a record. */
export type TornCause = "partial" | "zeros" | "length" | "checksum" | "type";

/** Unsupported features with their own error code. */
export type Feature = "blobReference" | "batchTag";

/** Why a sink rejects a record with a valid checksum. */
export interface Rejection {
  readonly kind: "corrupt" | "unsupported";
  readonly reason: string;
  readonly feature?: Feature;
}
