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

/** Above zstd's worst case, which is a little more than the input. */
function compressedBytesMax(bodyBytes: number): number {
  return bodyBytes + Math.ceil(bodyBytes / 128) + 1024;
}

/** The largest log object. */
export const ENTRY_OBJECT_BYTES_MAX = objectBytesMax(ENTRY_BODY_BYTES_MAX);

function objectBytesMax(bodyBytes: number): number {
  return PREFIX_BYTES + HEADER_BYTES_MAX + compressedBytesMax(bodyBytes) + DIGEST_BYTES;
}

export interface EncodedEntry extends PooledBuffer {
  /** The sha256 of `bytes`, which the next entry refers to. */
  readonly chain: Digest;
  /** Before compression. */
  readonly bodyBytes: number;
}

/** Buffers that a writer reuses for its entries. Entries with a larger body use new ones. */
export function entryBuffers(
  bodyBytesMax: number = ENTRY_BODY_BYTES_MAX,
  pooledBytesMin?: number,
): BufferPool {
  return new BufferPool(objectBytesMax(bodyBytesMax), pooledBytesMin);
}

/** Throws `EntryTooLarge` or `EntryInvalid` for an entry that no reader would accept. */
export async function encodeEntry(
  entry: Entry,
  compression: Compression,
  buffers: BufferPool = entryBuffers(),
): Promise<EncodedEntry> {
  const header = encodeHeader(entry.header);
  if (header.length > HEADER_BYTES_MAX) throw invalid(`a header of ${header.length} bytes`);
  // An entry can't be removed from its slot, so we never write one that a reader would reject.
  decodeHeader(header, invalid);
  checkOperations(entry);
  const body = encodeOperations(entry.operations);
  const bodyBytes = body.reduce((sum, { length }) => sum + length, 0);
  if (bodyBytes > ENTRY_BODY_BYTES_MAX) throw tooLarge(bodyBytes);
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

/** As a reader does. The content of a WAL or MANIFEST may be any bytes. */
function checkOperations({ header, operations }: Entry): void {
  const withoutContent = operations.map((operation) =>
    operation.type === "append" ? { ...operation, bytes: new Uint8Array(0) } : operation,
  );
  decodeOperations(header.kind, Buffer.concat(encodeOperations(withoutContent)), invalid);
}

/** Completes the entry in `object`, which has the compressed body already. */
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

function tooLarge(bytes: number): MetaMasterError {
  return new MetaMasterError(
    "EntryTooLarge",
    `The body of an entry would have ${bytes} bytes, and ${ENTRY_BODY_BYTES_MAX} are allowed.`,
  );
}

function invalid(reason: string): MetaMasterError {
  return new MetaMasterError(
    "EntryInvalid",
    `MetaMaster was about to write an invalid entry: ${reason}.`,
  );
}

function corrupt(key: string, reason: string, cause?: unknown): MetaMasterError {
  return new MetaMasterError("EntryCorrupt", `${key} is damaged: ${reason}. It was not applied.`, {
    cause,
    details: { key },
  });
}

interface Frame {
  readonly chain: Digest;
  readonly header: Uint8Array;
  readonly packed: Uint8Array;
  readonly rawBytes: number;
}

function openFrame(bytes: Buffer, key: string): Frame {
  if (bytes.length < PREFIX_BYTES + DIGEST_BYTES)
    throw corrupt(key, `${bytes.length} bytes are too few for an entry`);
  if (bytes.length > ENTRY_OBJECT_BYTES_MAX)
    throw corrupt(
      key,
      `it has ${bytes.length} bytes, more than the ${ENTRY_OBJECT_BYTES_MAX} of the largest entry`,
    );
  if (bytes.readUInt32LE(0) !== MAGIC) throw corrupt(key, "it does not start like an entry");
  const version = bytes.readUInt16LE(4);
  const end = bytes.length - DIGEST_BYTES;
  // Check the digest first: a damaged version must not look like a newer release.
  const { digest, chain } = digestsOf(bytes.subarray(0, end));
  if (!digest.equals(bytes.subarray(end))) throw corrupt(key, "its sha256 doesn't match");
  checkVersion("entry", version, key);
  if (version !== FORMAT_VERSION || bytes.readUInt16LE(6) !== 0)
    throw corrupt(key, `format ${version} is unknown`);
  const headerBytes = bytes.readUInt32LE(8);
  const rawBytes = bytes.readUInt32LE(12);
  const packedBytes = bytes.readUInt32LE(16);
  if (headerBytes > HEADER_BYTES_MAX) throw corrupt(key, `a header of ${headerBytes} bytes`);
  if (rawBytes > ENTRY_BODY_BYTES_MAX) throw corrupt(key, `a body of ${rawBytes} bytes`);
  if (PREFIX_BYTES + headerBytes + packedBytes !== end)
    throw corrupt(key, "its lengths don't add up");
  const bodyAt = PREFIX_BYTES + headerBytes;
  return {
    chain,
    header: bytes.subarray(PREFIX_BYTES, bodyAt),
    packed: bytes.subarray(bodyAt, end),
    rawBytes,
  };
}

async function unpack(
  { packed, rawBytes }: Frame,
  compression: Compression,
  key: string,
): Promise<Uint8Array> {
  try {
    return await compression.decompress(packed, rawBytes);
  } catch (error) {
    if (!isKind(error, "corrupt")) throw error;
    throw corrupt(key, `its body can't be decompressed (${error.message})`, error);
  }
}

/** Views of `count` entries that fill `bytes`. Only their sizes are checked. */
export function splitEntries(bytes: Uint8Array, key: string, count: number): Uint8Array[] {
  const all = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const entries: Uint8Array[] = [];
  let at = 0;
  while (entries.length < count && at + PREFIX_BYTES <= all.length) {
    const size = PREFIX_BYTES + all.readUInt32LE(at + 8) + all.readUInt32LE(at + 16) + DIGEST_BYTES;
    entries.push(all.subarray(at, at + size));
    at += size;
  }
  if (entries.length < count || at !== all.length)
    throw corrupt(key, `it does not consist of ${count} entries`);
  return entries;
}

/** Throws unless each entry is intact and names the digest of the one before it. */
export function checkLinks(entries: readonly Uint8Array[], key: string): void {
  let previous: Digest | undefined;
  for (const bytes of entries) {
    const { header, chain } = decodeEntryLinks(bytes, key);
    if (previous !== undefined && header.previous !== previous)
      throw corrupt(key, `its entry of slot ${header.slot} does not follow the one before it`);
    previous = chain;
  }
}

/** Decodes only the header, but verifies the sha256 of the whole entry. */
export function decodeEntryHeader(bytes: Uint8Array, key: string): EntryHeader {
  return decodeEntryLinks(bytes, key).header;
}

/** What links an entry to its neighbors. Its body is not decoded. */
export function decodeEntryLinks(
  bytes: Uint8Array,
  key: string,
): { readonly header: EntryHeader; readonly chain: Digest } {
  const frame = openFrame(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength), key);
  return { header: decodeHeader(frame.header, (why) => corrupt(key, why)), chain: frame.chain };
}

export interface DecodedEntry extends Entry {
  /** The sha256 of the object, which the next entry refers to. */
  readonly chain: Digest;
}

/** Verifies the whole object first. The operations refer to the decoded body, not to `bytes`. */
export async function decodeEntry(
  bytes: Uint8Array,
  key: string,
  compression: Compression,
): Promise<DecodedEntry> {
  const frame = openFrame(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength), key);
  const fail = (reason: string): MetaMasterError => corrupt(key, reason);
  const header = decodeHeader(frame.header, fail);
  if (frame.rawBytes === 0 && frame.packed.length > 0) throw fail("its body should be empty");
  const body = frame.rawBytes === 0 ? frame.packed : await unpack(frame, compression, key);
  if (body.length !== frame.rawBytes)
    throw fail(`its body has ${body.length} bytes instead of ${frame.rawBytes}`);
  const operations: readonly Operation[] = decodeOperations(header.kind, body, fail);
  return { header, operations, chain: frame.chain };
}
