/**
 * Converts between log entries and their objects in the bucket. An object consists of a fixed
 * prefix with the sizes, a JSON header, the compressed operations, and a sha256 of all that (see
 * "Entries" in docs/reference/formats.md). The parameter `key` only identifies the object in
 * errors.
 */
import { BufferPool, type PooledBuffer } from "../../base/buffer-pool.ts";
import type { Compression } from "../../base/compression.ts";
import { MetaMasterError, isKind } from "../../base/errors.ts";
import { checkVersion, FORMAT_VERSIONS } from "../../base/format-versions.ts";
import {
  DIGEST_BYTES,
  digestsOf,
  MAGIC,
  PREFIX_BYTES,
  writePrefix,
  type FrameSizes,
} from "./entry-frame.ts";
import { decodeHeader, encodeHeader, HEADER_BYTES_MAX } from "./entry-header.ts";
import {
  ENTRY_BODY_BYTES_MAX,
  type Digest,
  type Entry,
  type EntryHeader,
  type Operation,
} from "./entry.ts";
import { decodeOperations, encodeOperations } from "./operation-codec.ts";

const FORMAT_VERSION = FORMAT_VERSIONS.entry;

/**
 * Returns an upper bound for a body's compressed size. zstd's worst case is a little more than the
 * input.
 */
function compressedBytesMax(bodyBytes: number): number {
  return bodyBytes + Math.ceil(bodyBytes / 128) + 1024;
}

/** The largest log object. */
export const ENTRY_OBJECT_BYTES_MAX = objectBytesMax(ENTRY_BODY_BYTES_MAX);

/** Returns an upper bound for the size of an encoded entry with this uncompressed body size. */
function objectBytesMax(bodyBytes: number): number {
  return PREFIX_BYTES + HEADER_BYTES_MAX + compressedBytesMax(bodyBytes) + DIGEST_BYTES;
}

export interface EncodedEntry extends PooledBuffer {
  /** The sha256 of `bytes`, which the next entry refers to. */
  readonly chain: Digest;
  /** The size of the body before compression. */
  readonly bodyBytes: number;
}

/**
 * Creates a pool of buffers that a writer reuses for encoded entries. An entry whose body is larger
 * than `bodyBytesMax` gets a new buffer.
 */
export function entryBuffers(
  bodyBytesMax: number = ENTRY_BODY_BYTES_MAX,
  pooledBytesMin?: number,
): BufferPool {
  return new BufferPool(objectBytesMax(bodyBytesMax), pooledBytesMin);
}

/**
 * Encodes and compresses an entry into a buffer from `buffers`, which the result's `release` gives
 * back. Throws `EntryTooLarge` or `EntryInvalid` for an entry that no reader would accept.
 */
export async function encodeEntry(
  entry: Entry,
  compression: Compression,
  buffers: BufferPool = entryBuffers(),
): Promise<EncodedEntry> {
  const header = encodeHeader(entry.header);
  if (header.length > HEADER_BYTES_MAX) {
    throw entryInvalidError(`a header of ${header.length} bytes`);
  }
  // An entry can't be removed from its slot, so we never write one that a reader would reject.
  decodeHeader(header, entryInvalidError);
  checkOperations(entry);

  const body = encodeOperations(entry.operations);
  const bodyBytes = body.reduce((sum, { length }) => sum + length, 0);
  if (bodyBytes > ENTRY_BODY_BYTES_MAX) throw entryTooLargeError(bodyBytes);

  const object = buffers.take(
    PREFIX_BYTES + header.length + compressedBytesMax(bodyBytes) + DIGEST_BYTES,
  );
  try {
    const room = object.bytes.subarray(PREFIX_BYTES + header.length, -DIGEST_BYTES);
    const packed = bodyBytes === 0 ? 0 : await compression.compressInto(body, room);
    const sizes = { version: FORMAT_VERSION, header: header.length, body: bodyBytes, packed };
    return { ...frameEntry(header, sizes, object.bytes), bodyBytes, release: object.release };
  } catch (error) {
    object.release();
    throw error;
  }
}

/**
 * Throws `EntryInvalid` if a reader would reject the entry's operations. It encodes and decodes
 * them without the bytes of appends, because any bytes are valid there.
 */
function checkOperations({ header, operations }: Entry): void {
  const withoutContent = operations.map((operation) =>
    operation.type === "append" ? { ...operation, bytes: new Uint8Array(0) } : operation,
  );
  decodeOperations(header.kind, Buffer.concat(encodeOperations(withoutContent)), entryInvalidError);
}

/**
 * Writes the prefix, the header and the checksum around the compressed body that is already in
 * `object`. Returns a view of the finished entry, and its sha256.
 */
function frameEntry(
  header: Uint8Array,
  sizes: FrameSizes,
  object: Uint8Array,
): { readonly bytes: Uint8Array; readonly chain: Digest } {
  const end = PREFIX_BYTES + header.length + sizes.packed;
  const bytes = Buffer.from(object.buffer, object.byteOffset, end + DIGEST_BYTES);
  writePrefix(bytes, sizes);
  bytes.set(header, PREFIX_BYTES);
  const { digest, chain } = digestsOf(bytes.subarray(0, end));
  bytes.set(digest, end);
  return { bytes, chain };
}

function entryTooLargeError(bytes: number): MetaMasterError {
  return new MetaMasterError(
    "EntryTooLarge",
    `The body of an entry would have ${bytes} bytes, and ${ENTRY_BODY_BYTES_MAX} are allowed.`,
  );
}

function entryInvalidError(reason: string): MetaMasterError {
  return new MetaMasterError(
    "EntryInvalid",
    `MetaMaster was about to write an invalid entry: ${reason}.`,
  );
}

function entryCorruptError(key: string, reason: string, cause?: unknown): MetaMasterError {
  return new MetaMasterError("EntryCorrupt", `${key} is damaged: ${reason}. It was not applied.`, {
    cause,
    details: { key },
  });
}

/**
 * The undecoded parts of an entry. `packed` is the compressed body, and `rawBytes` its uncompressed
 * size.
 */
interface Frame {
  readonly chain: Digest;
  readonly header: Uint8Array;
  readonly packed: Uint8Array;
  readonly rawBytes: number;
}

/**
 * Verifies an entry's magic number, checksum, version and sizes, and returns views of its header
 * and compressed body. Throws `EntryCorrupt` or `FormatTooNew`.
 */
function openFrame(bytes: Buffer, key: string): Frame {
  if (bytes.length < PREFIX_BYTES + DIGEST_BYTES) {
    throw entryCorruptError(key, `${bytes.length} bytes are too few for an entry`);
  }
  if (bytes.length > ENTRY_OBJECT_BYTES_MAX) {
    throw entryCorruptError(
      key,
      `it has ${bytes.length} bytes, more than the ${ENTRY_OBJECT_BYTES_MAX} of the largest entry`,
    );
  }
  if (bytes.readUInt32LE(0) !== MAGIC) {
    throw entryCorruptError(key, "it does not start like an entry");
  }

  const version = bytes.readUInt16LE(4);
  const end = bytes.length - DIGEST_BYTES;
  // Check the digest first: a damaged version must not look like a newer release.
  const { digest, chain } = digestsOf(bytes.subarray(0, end));
  if (!digest.equals(bytes.subarray(end))) throw entryCorruptError(key, "its sha256 doesn't match");
  checkVersion("entry", version, key);
  if (version !== FORMAT_VERSION || bytes.readUInt16LE(6) !== 0) {
    throw entryCorruptError(key, `format ${version} is unknown`);
  }

  const headerBytes = bytes.readUInt32LE(8);
  const rawBytes = bytes.readUInt32LE(12);
  const packedBytes = bytes.readUInt32LE(16);
  if (headerBytes > HEADER_BYTES_MAX) {
    throw entryCorruptError(key, `a header of ${headerBytes} bytes`);
  }
  if (rawBytes > ENTRY_BODY_BYTES_MAX) throw entryCorruptError(key, `a body of ${rawBytes} bytes`);
  if (PREFIX_BYTES + headerBytes + packedBytes !== end) {
    throw entryCorruptError(key, "its lengths don't add up");
  }

  const bodyAt = PREFIX_BYTES + headerBytes;
  return {
    chain,
    header: bytes.subarray(PREFIX_BYTES, bodyAt),
    packed: bytes.subarray(bodyAt, end),
    rawBytes,
  };
}

/** Decompresses an entry's body. Throws `EntryCorrupt` if it is damaged. */
async function unpack(
  { packed, rawBytes }: Frame,
  compression: Compression,
  key: string,
): Promise<Uint8Array> {
  try {
    return await compression.decompress(packed, rawBytes);
  } catch (error) {
    if (!isKind(error, "corrupt")) throw error;
    throw entryCorruptError(key, `its body can't be decompressed (${error.message})`, error);
  }
}

/**
 * Splits concatenated entries into a view of each. Only their sizes are checked: this throws
 * `EntryCorrupt` unless exactly `count` entries fill `bytes`.
 */
export function splitEntries(bytes: Uint8Array, key: string, count: number): Uint8Array[] {
  const all = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const entries: Uint8Array[] = [];
  let at = 0;
  while (entries.length < count && at + PREFIX_BYTES <= all.length) {
    const size = PREFIX_BYTES + all.readUInt32LE(at + 8) + all.readUInt32LE(at + 16) + DIGEST_BYTES;
    entries.push(all.subarray(at, at + size));
    at += size;
  }
  if (entries.length < count || at !== all.length) {
    throw entryCorruptError(key, `it does not consist of ${count} entries`);
  }
  return entries;
}

/** Throws unless each entry is intact and contains the digest of the one before it. */
export function checkLinks(entries: readonly Uint8Array[], key: string): void {
  let previous: Digest | undefined;
  for (const bytes of entries) {
    const { header, chain } = decodeEntryLinks(bytes, key);
    if (previous !== undefined && header.previous !== previous) {
      throw entryCorruptError(
        key,
        `its entry of slot ${header.slot} does not follow the one before it`,
      );
    }
    previous = chain;
  }
}

/** Decodes only the header, but verifies the sha256 of the whole entry. */
export function decodeEntryHeader(bytes: Uint8Array, key: string): EntryHeader {
  return decodeEntryLinks(bytes, key).header;
}

/**
 * Verifies an entry's checksum, and returns what links it to its neighbors: its header and its own
 * digest. The body is not decoded. Throws `EntryCorrupt` or `FormatTooNew`.
 */
export function decodeEntryLinks(
  bytes: Uint8Array,
  key: string,
): { readonly header: EntryHeader; readonly chain: Digest } {
  const frame = openFrame(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength), key);
  return {
    header: decodeHeader(frame.header, (why) => entryCorruptError(key, why)),
    chain: frame.chain,
  };
}

export interface DecodedEntry extends Entry {
  /** The sha256 of the object, which the next entry refers to. */
  readonly chain: Digest;
}

/**
 * Verifies a log object, and decodes its header and operations. The operations share no memory with
 * `bytes`. Throws `EntryCorrupt` or `FormatTooNew`.
 */
export async function decodeEntry(
  bytes: Uint8Array,
  key: string,
  compression: Compression,
): Promise<DecodedEntry> {
  const frame = openFrame(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength), key);
  const fail = (reason: string): MetaMasterError => entryCorruptError(key, reason);
  const header = decodeHeader(frame.header, fail);

  if (frame.rawBytes === 0 && frame.packed.length > 0) throw fail("its body should be empty");
  const body = frame.rawBytes === 0 ? frame.packed : await unpack(frame, compression, key);
  if (body.length !== frame.rawBytes) {
    throw fail(`its body has ${body.length} bytes instead of ${frame.rawBytes}`);
  }

  const operations: readonly Operation[] = decodeOperations(header.kind, body, fail);
  return { header, operations, chain: frame.chain };
}
