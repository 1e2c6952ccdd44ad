import type { FileHandle } from "../../../base/file-system.ts";
import { readUint32 } from "../../../rocksdb/byte-reader.ts";
import {
  BLOCK_BYTES,
  HEADER_BYTES,
  recordType,
  type RecordState,
} from "../../../rocksdb/record-framing.ts";
import { WalCursor, type LastBatch } from "../../../rocksdb/wal-cursor.ts";

/** Enough for the first records, which describe the file. */
const HEAD_BYTES = 4096;
const STEP_BYTES = 1024 * 1024;

const beginnings: ReadonlySet<number> = new Set([
  recordType.full,
  recordType.first,
  recordType.recyclableFull,
  recordType.recyclableFirst,
]);

export interface WalEnd {
  /** Offset after the last complete record. */
  readonly wholeEnd: number;
  readonly state: RecordState;
  /** Of the part that was read. */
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

/** Reads from the beginning until a batch is complete, or the records end. */
export async function readWalHead(
  file: FileHandle,
  name: string,
  number: number,
  size: number,
): Promise<WalEnd> {
  const cursor = new WalCursor({ fileNumber: number, file: name });
  return await readOn(file, cursor, size, () => cursor.lastBatch !== undefined);
}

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

/** The offset of the last block that begins with a new record, or 0. */
async function lastBeginning(file: FileHandle, size: number): Promise<number> {
  for (let block = Math.floor(Math.max(0, size - 1) / BLOCK_BYTES); block > 0; block--) {
    const header = await read(file, block * BLOCK_BYTES, HEADER_BYTES);
    // A torn header or zeros. Check the block before.
    if (
      header.length < HEADER_BYTES ||
      (readUint32(header, 0) === 0 && header[6] === recordType.zero)
    )
      continue;
    if (header[6] !== undefined && beginnings.has(header[6])) return block * BLOCK_BYTES;
  }
  return 0;
}

async function read(file: FileHandle, offset: number, length: number): Promise<Uint8Array> {
  const bytes = new Uint8Array(length);
  return bytes.subarray(0, await file.read(bytes, offset));
}
