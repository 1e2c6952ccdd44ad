import { crc32c, maskCrc } from "../../src/rocksdb/crc32c.ts";

const MAGIC = 0x248f37;

/** A blob file with one value that follows from its number (db/blob/blob_log_format.h). */
export function encodeBlobFile(number: number): Uint8Array {
  const header = Buffer.alloc(30);
  header.writeUInt32LE(MAGIC, 0);
  header.writeUInt32LE(1, 4);
  const value = Buffer.from(`blob ${number} `.repeat(40));
  const record = Buffer.alloc(32);
  record.writeUInt32LE(value.length, 8);
  record.writeUInt32LE(maskCrc(crc32c(record, 0, 24)), 24);
  record.writeUInt32LE(maskCrc(crc32c(value)), 28);
  const footer = Buffer.alloc(32);
  footer.writeUInt32LE(MAGIC, 0);
  footer.writeUInt32LE(1, 4);
  footer.writeUInt32LE(maskCrc(crc32c(footer, 0, 28)), 28);
  return Buffer.concat([header, record, value, footer]);
}

/** What the MANIFEST records: the file without its header and footer. */
export function blobBytes(number: number): number {
  return encodeBlobFile(number).length - 62;
}

/** RocksDB reads the rest of the header only for features that the model lacks. */
export function isBlobFileIntact(number: number, bytes: Uint8Array): boolean {
  const expected = encodeBlobFile(number);
  const isSame = (start: number, end?: number): boolean =>
    Buffer.compare(bytes.subarray(start, end), expected.subarray(start, end)) === 0;
  return isSame(0, 8) && isSame(14);
}
