import type { FileHandle } from "../../../base/file-system.ts";
import { readUint32 } from "../../../rocksdb/byte-reader.ts";
import {
  BLOCK_BYTES,
  HEADER_BYTES,
  recordType,
  type RecordState,
} from "../../../rocksdb/record-framing.ts";
import { WalCursor, type LastBatch } from "../../../rocksdb/wal-cursor.ts";

/** How much of a WAL's start is read to get its first records, which describe the file. */
const HEAD_BYTES = 4096;
const STEP_BYTES = 1024 * 1024;

/** The types of the fragments that begin a record. */
const beginnings: ReadonlySet<number> = new Set([
  recordType.full,
  recordType.first,
  recordType.recyclableFull,
  recordType.recyclableFirst,
]);

/** Where the reading of a WAL stopped, and what it found there. */
export interface WalEnd {
  /** Offset after the last complete record. */
  readonly wholeEnd: number;
  readonly state: RecordState;
  /** The last complete write batch in the part that was read, if any. */
  readonly last: LastBatch | undefined;
}

/**
 * Finds the end of the last complete record without reading the whole WAL. Starts at the last block
 * that begins with a new record. Every block begins with a fragment header, whose type tells this
 * (db/log_format.h).
 */
export async function readWalEnd(
  file: FileHandle,
  name: string,
  number: number,
  size: number,
): Promise<WalEnd> {
  const head = new WalCursor({ fileNumber: number, file: name });
  head.feed(await read(file, 0, Math.min(HEAD_BYTES, size)));
  const start = await lastBeginning(file, size);
  const cursor =
    start === 0
      ? new WalCursor({ fileNumber: number, file: name })
      : WalCursor.resume({
          ...head.snapshot(),
          wholeEnd: start,
          timestampSizes: [],
          lastSequence: undefined,
        });
  return await readOn(file, cursor, size, () => false);
}

/**
 * Reads a WAL from its start until it has seen a complete write batch or the records end, and
 * returns where it stopped. `last` is undefined if there is no such batch.
 */
export async function readWalHead(
  file: FileHandle,
  name: string,
  number: number,
  size: number,
): Promise<WalEnd> {
  const cursor = new WalCursor({ fileNumber: number, file: name });
  return await readOn(file, cursor, size, () => cursor.lastBatch !== undefined);
}

/**
 * Feeds the file to the cursor from the cursor's offset on, and returns where it stopped: at
 * `size`, when the cursor can't advance, or when `isEnough` returns true.
 */
async function readOn(
  file: FileHandle,
  cursor: WalCursor,
  size: number,
  isEnough: () => boolean,
): Promise<WalEnd> {
  for (let offset = cursor.nextOffset; offset < size && !isEnough();) {
    cursor.feed(await read(file, offset, Math.min(STEP_BYTES, size - offset)));

    if (cursor.nextOffset <= offset) break;
    offset = cursor.nextOffset;
  }
  return { wholeEnd: cursor.wholeEnd, state: cursor.state, last: cursor.lastBatch };
}

/** Returns the offset of the WAL's last block that begins with a new record, or 0. */
async function lastBeginning(file: FileHandle, size: number): Promise<number> {
  for (let block = Math.floor(Math.max(0, size - 1) / BLOCK_BYTES); block > 0; block--) {
    const header = await read(file, block * BLOCK_BYTES, HEADER_BYTES);
    const type = header[6];
    // After a torn header or zeros, check the block before.
    if (header.length < HEADER_BYTES) continue;
    if (readUint32(header, 0) === 0 && type === recordType.zero) continue;
    if (type !== undefined && beginnings.has(type)) return block * BLOCK_BYTES;
  }
  return 0;
}

/** Returns `length` bytes from `offset` on, or fewer at the end of the file. */
async function read(file: FileHandle, offset: number, length: number): Promise<Uint8Array> {
  const bytes = new Uint8Array(length);
  return bytes.subarray(0, await file.read(bytes, offset));
}
