import { readUint32 } from "../byte-reader.ts";
import { crc32c, maskCrc } from "../crc32c.ts";
import {
  READ_BYTES_MAX,
  abortable,
  damaged,
  foreign,
  resultOf,
  unchecked,
  type TableCheck,
  type TableSource,
} from "./table-check.ts";

/** Sizes and offsets of the parts of a blob file (db/blob/blob_log_format.h). */
const Header = { bytes: 30, version: 4, flags: 12, expiration: 14 } as const;
const BlobRecord = { bytes: 32, valueSize: 8, headerCrc: 24, blobCrc: 28 } as const;
const Footer = { bytes: 32, count: 4, expiration: 12, crc: 28 } as const;

const MAGIC = 0x00248f37;
const VERSION = 1;
const TTL_FLAG = 1;

/**
 * Verifies a finished blob file against RocksDB's own checksums. It is `foreign` if neither its
 * header nor its footer has the magic number. Rejects only if a read does or the signal is
 * aborted.
 *
 * No checksum covers the column family and the compression type in the header.
 */
export function checkBlobFile(source: TableSource, signal: AbortSignal): Promise<TableCheck> {
  return resultOf(verifyBlobFile(abortable(source, signal)));
}

/**
 * Whether a file ends with the magic number of a blob file's footer. `tail` is the end of a file,
 * at least 32 bytes of it.
 */
export function hasBlobMagic(tail: Uint8Array): boolean {
  return readUint32(tail, tail.length - Footer.bytes) === MAGIC;
}

/**
 * Checks a blob file's header, footer and records. Unless the file is intact, throws an error that
 * carries the result `damaged`, `unchecked` or `foreign`.
 */
async function verifyBlobFile(source: TableSource): Promise<void> {
  const end = source.size - Footer.bytes;
  if (end < Header.bytes) throw damaged(`the file has only ${source.size} bytes`);
  const header = Uint8Array.from(await source.read(0, Header.bytes));
  const footer = Uint8Array.from(await source.read(end, Footer.bytes));
  if (readUint32(header, 0) !== MAGIC) {
    throw readUint32(footer, 0) === MAGIC ? damaged("the header has no magic number") : foreign();
  }

  const version = readUint32(header, Header.version);
  const wrongBits = version ^ VERSION;
  // One flipped bit is damage. The version has never changed, and a next one, 2, would differ in
  // two bits.
  const differsInSeveralBits = (wrongBits & (wrongBits - 1)) !== 0;
  if (differsInSeveralBits) {
    throw unchecked(`the header has the unknown version ${version}`);
  }

  if (
    readUint32(footer, 0) !== MAGIC ||
    maskCrc(crc32c(footer, 0, Footer.crc)) !== readUint32(footer, Footer.crc)
  ) {
    throw damaged("the footer fails its checksum");
  }

  const flags = header[Header.flags]!;
  const expires = (flags & TTL_FLAG) !== 0 || header.subarray(Header.expiration).some(Boolean);
  const lacksExpiration = expires && !footer.subarray(Footer.expiration, Footer.crc).some(Boolean);
  if (wrongBits !== 0 || lacksExpiration) {
    throw damaged("the header is invalid");
  }

  const count = await verifyRecords(source, end);
  if (count !== readSize(footer, Footer.count)) throw unchecked("the footer counts other records");
  if (flags > TTL_FLAG) throw unchecked("the header has unknown flags");
}

/**
 * Checks the checksums of the blob records between the header and `end`, and returns how many there
 * are. Throws a `damaged` result if one fails.
 */
async function verifyRecords(source: TableSource, end: number): Promise<number> {
  let bytes: Uint8Array = new Uint8Array(0);
  let start = 0;
  const readFrom = async (offset: number): Promise<void> => {
    bytes = await source.read(offset, Math.min(READ_BYTES_MAX, source.size - offset));
    start = offset;
  };

  let count = 0;
  for (let record: number = Header.bytes; record < end; count++) {
    if (record + BlobRecord.bytes > start + bytes.length) await readFrom(record);
    const head = record - start;
    const recordEnd =
      record +
      BlobRecord.bytes +
      readSize(bytes, head) +
      readSize(bytes, head + BlobRecord.valueSize);
    const headerCrc = maskCrc(crc32c(bytes, head, head + BlobRecord.headerCrc));
    if (headerCrc !== readUint32(bytes, head + BlobRecord.headerCrc) || recordEnd > end) {
      throw damaged(`the record at byte ${record} has an invalid header`);
    }

    const stored = readUint32(bytes, head + BlobRecord.blobCrc);
    let crc = 0;
    for (let at = record + BlobRecord.bytes; at < recordEnd;) {
      if (at === start + bytes.length) await readFrom(at);
      const to = Math.min(recordEnd, start + bytes.length);
      crc = crc32c(bytes, at - start, to - start, crc);
      at = to;
    }
    if (maskCrc(crc) !== stored) throw damaged(`the record at byte ${record} fails its checksum`);
    record = recordEnd;
  }
  return count;
}

/** Reads a size from a fixed64. Above 2^53 it is not exact, but still larger than any file. */
function readSize(bytes: Uint8Array, at: number): number {
  return readUint32(bytes, at) + readUint32(bytes, at + 4) * 2 ** 32;
}
