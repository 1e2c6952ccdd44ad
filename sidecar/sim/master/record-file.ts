import { zstdDecompressSync } from "node:zlib";
import { crc32c, maskCrc } from "../../src/rocksdb/crc32c.ts";

/**
 * Reads a WAL or MANIFEST as RocksDB's recovery does. It does not share code with the product's
 * reader, so a bug there can't hide here.
 */
export interface RecordFile {
  readonly payloads: readonly Uint8Array[];
  /** End offset of each payload. */
  readonly ends: readonly number[];
  /** End offset of the last complete record. */
  readonly wholeEnd: number;
  /** Whether only zeros follow the complete records. */
  readonly clean: boolean;
}

const blockBytes = 32_768;
const type = { setCompression: 9, last: 4, recyclableFirst: 5, recyclableLast: 8 } as const;

/** `number` is the WAL's number. In a recycled file, records with another number are leftovers. */
export function readRecordFile(bytes: Uint8Array, number = 0): RecordFile {
  const view = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  const payloads: Uint8Array[] = [];
  const ends: number[] = [];
  let parts: Uint8Array[] = [];
  let compressed = false;
  let recycled = false;
  let wholeEnd = 0;
  for (let at = 0; ;) {
    const record = recordAt(view, at);
    if (record === undefined) break;
    recycled ||= record.logNumber !== undefined;
    if (record.logNumber !== undefined && record.logNumber !== number) break;
    at = record.end;
    if (record.type === type.setCompression) {
      compressed = true;
      // A WAL with only this record is not torn.
      wholeEnd = at;
      continue;
    }
    // 1 to 4: full, first, middle, last.
    const part = record.logNumber === undefined ? record.type : record.type - type.last;
    if (part <= 2) parts = [];
    parts.push(record.payload);
    if (part !== 1 && part !== type.last) continue;
    const whole = Buffer.concat(parts);
    payloads.push(compressed ? zstdDecompressSync(whole) : whole);
    ends.push(at);
    wholeEnd = at;
    parts = [];
  }
  // A recycled file ends with leftovers.
  const clean = recycled || view.subarray(wholeEnd).every((byte) => byte === 0);
  return { payloads, ends, wholeEnd, clean };
}

interface PhysicalRecord {
  readonly type: number;
  readonly logNumber: number | undefined;
  readonly payload: Uint8Array;
  readonly end: number;
}

/** Undefined if there is no complete record. */
function recordAt(view: Buffer, from: number): PhysicalRecord | undefined {
  const left = blockBytes - (from % blockBytes);
  const at = left < 7 ? from + left : from;
  if (at + 7 > view.length) return undefined;
  const length = view.readUInt16LE(at + 4);
  const kind = view.readUInt8(at + 6);
  // Padding of a recyclable file: the rest of the block is too short for its header of 11 bytes.
  if (kind === 0 && length === 0 && left >= 7 && left < 11) return recordAt(view, from + left);
  const isRecyclable = kind >= type.recyclableFirst && kind <= type.recyclableLast;
  const header = isRecyclable ? 11 : 7;
  const end = at + header + length;
  if (kind < 1 || kind > type.setCompression || end > view.length) return undefined;
  if (maskCrc(crc32c(view, at + 6, end)) !== view.readUInt32LE(at)) return undefined;
  const logNumber = isRecyclable ? view.readUInt32LE(at + 7) : undefined;
  return { type: kind, logNumber, payload: view.subarray(at + header, end), end };
}
