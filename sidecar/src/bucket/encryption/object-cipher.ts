import {
  createCipheriv,
  createDecipheriv,
  createHash,
  createSecretKey,
  hkdfSync,
  randomBytes,
  type CipherGCM,
  type DecipherGCM,
  type KeyObject,
} from "node:crypto";
import { MetaMasterError } from "../../base/errors.ts";
import { checkVersion, FORMAT_VERSIONS } from "../../base/format-versions.ts";
import { freeMemory } from "../../base/system/free-memory.ts";
import type { ByteSource } from "../bucket.ts";
import { readExactly } from "../byte-source.ts";

// The format of an encrypted object: a header, then the content in chunks, each with its own tag.
//
//   "MMC" | version | id of the key (8 bytes) | checksum (4) | salt (20) | chunk 0 | chunk 1 | ...
//
// Each object has a key of its own, derived from the salt and the object's name. So a copy under
// another name can't be decrypted, and the number of the chunk is a safe nonce. The last chunk has
// another nonce, so that a truncated object is not taken for a whole one.

/** The byte for version 0. The version is stored as one ASCII character, counted from "0". */
const VERSION_ZERO = 0x30;
const MAGIC = Buffer.from([...Buffer.from("MMC"), VERSION_ZERO + FORMAT_VERSIONS.encryption]);
const KEY_ID_BYTES = 8;
const CHECKSUM_BYTES = 4;
const SALT_BYTES = 20;
const TAG_BYTES = 16;
const CHUNK_BYTES = 256 * 1024;
const PIECE_BYTES = 32 * 1024;
const SEALED_CHUNK_BYTES = CHUNK_BYTES + TAG_BYTES;
/** The size of the header at the start of every encrypted object. */
export const HEADER_BYTES = MAGIC.length + KEY_ID_BYTES + CHECKSUM_BYTES + SALT_BYTES;
const ALGORITHM = "aes-256-gcm";
const TAG = { authTagLength: TAG_BYTES };

/** One of the user's keys, from which the key of each object is derived. */
export interface EncryptionKey {
  /** The 8 bytes that identify this key in the header of an object. */
  readonly id: Uint8Array;
  /** 32 random bytes. A `KeyObject` is not printed, and five times faster than bytes. */
  readonly secret: KeyObject;
}

/**
 * Computes the size of the encrypted object for `size` bytes of content. An empty one has one empty
 * chunk.
 */
export function sealedSize(size: number): number {
  return HEADER_BYTES + size + TAG_BYTES * Math.max(1, Math.ceil(size / CHUNK_BYTES));
}

/**
 * Computes the size of an encrypted object's content, the reverse of `sealedSize`. It is 0 for
 * objects that are too small.
 */
export function openedSize(size: number): number {
  const chunks = Math.ceil((size - HEADER_BYTES) / SEALED_CHUNK_BYTES);
  return Math.max(0, size - HEADER_BYTES - TAG_BYTES * chunks);
}

/**
 * Returns the ID of the encryption key in an object's header. Returns undefined if the object is
 * not encrypted or the header is damaged, because damage must not look like a missing key or a
 * later version. Throws `FormatTooNew`, with the description `object` in its message.
 */
export function keyIdOf(header: Uint8Array, object: string): Uint8Array | undefined {
  if (header.length < HEADER_BYTES) return undefined;
  const id = header.subarray(MAGIC.length, MAGIC.length + KEY_ID_BYTES);
  const version = header[MAGIC.length - 1] ?? 0;
  const magic = Buffer.from([...MAGIC.subarray(0, -1), version]);
  if (!headerStart(id, magic).equals(header.subarray(0, HEADER_BYTES - SALT_BYTES))) {
    return undefined;
  }
  checkVersion("encryption", version - VERSION_ZERO, object);
  return magic.equals(MAGIC) ? id : undefined;
}

/**
 * Builds the part of the header before the salt: the magic bytes, the key's ID and their checksum.
 */
function headerStart(id: Uint8Array, magic = MAGIC): Buffer {
  const checksum = createHash("sha256").update(magic).update(id).digest();
  return Buffer.concat([magic, id, checksum.subarray(0, CHECKSUM_BYTES)]);
}

/** A part of the object, in bytes. */
interface Range {
  readonly offset: number;
  readonly length: number;
}

/** Encrypts ("seals") or decrypts and verifies ("opens") one object. */
export class ObjectCipher {
  readonly header: Uint8Array;
  readonly #key: KeyObject;
  /** The authentication tags of the chunks that were encrypted, by number. */
  readonly #tags = new Map<number, string>();

  private constructor(header: Uint8Array, { secret }: EncryptionKey, name: string) {
    this.header = header;
    const salt = header.subarray(HEADER_BYTES - SALT_BYTES, HEADER_BYTES);
    const info = createHash("sha256").update(`metamaster ${name}`).digest();
    this.#key = createSecretKey(new Uint8Array(hkdfSync("sha256", secret, salt, info, 32)));
  }

  /**
   * Creates the cipher for writing the object `name`. Its salt is random, so two ciphers for the
   * same object have different keys.
   */
  static create(key: EncryptionKey, name: string): ObjectCipher {
    const header = Buffer.concat([headerStart(key.id), randomBytes(SALT_BYTES)]);
    return new ObjectCipher(header, key, name);
  }

  /** Creates the cipher for reading the existing object `name`, from a copy of its header. */
  static of(header: Uint8Array, key: EncryptionKey, name: string): ObjectCipher {
    return new ObjectCipher(Uint8Array.prototype.slice.call(header, 0, HEADER_BYTES), key, name);
  }

  /**
   * Encrypts content from `source`, and returns the given range of the encrypted object, in the
   * buffer `sealed` if one is passed. The range counts the header and the tags, too. The same
   * content gives the same bytes each time, so that a part can be sent again. Throws
   * `SourceChanged` (invalid) if a chunk has other content than in an earlier call.
   */
  async seal(
    { offset, length }: Range,
    source: ByteSource,
    sealed: Uint8Array = new Uint8Array(
      Math.max(0, Math.min(length, sealedSize(source.size) - offset)),
    ),
  ): Promise<Uint8Array> {
    const { size } = source;
    const buffer = new Uint8Array(Math.min(CHUNK_BYTES, size));
    const end = offset + sealed.length;
    // Takes bytes that begin at `start` in the encrypted object, and copies those in the range.
    const add = (piece: Uint8Array, start: number): void => {
      if (start >= end || start + piece.length <= offset) return;
      const skipped = Math.max(0, offset - start);
      sealed.set(piece.subarray(skipped, end - start), start + skipped - offset);
    };

    add(this.header, 0);
    let index = Math.max(0, Math.floor((offset - HEADER_BYTES) / SEALED_CHUNK_BYTES));
    for (let start = chunkOffsetOf(index); start < end; start = chunkOffsetOf(++index)) {
      const from = index * CHUNK_BYTES;
      const content = await readExactly(source, from, Math.min(CHUNK_BYTES, size - from), buffer);
      const cipher = this.#cipher(index, from + content.length >= size);
      transform(cipher, content, (piece, at) => add(piece, start + at));
      cipher.final();
      add(this.#checkAndRecordTag(index, cipher.getAuthTag()), start + content.length);
    }
    return sealed;
  }

  /**
   * Records and returns the authentication tag of a chunk. Throws `SourceChanged` if the chunk had
   * another tag before. Two contents under one nonce would reveal both, so the second one must
   * never be sent.
   */
  #checkAndRecordTag(index: number, tag: Buffer): Buffer {
    const text = tag.toString("latin1");
    if ((this.#tags.get(index) ?? text) !== text) {
      throw new MetaMasterError(
        "SourceChanged",
        `The source of an upload changed near offset ${index * CHUNK_BYTES}.`,
      );
    }
    this.#tags.set(index, text);
    return tag;
  }

  /**
   * Decrypts a whole object, given with its header. Returns undefined if it was altered, or written
   * under another name.
   */
  open(object: Uint8Array): Uint8Array | undefined {
    return this.#open(object.subarray(HEADER_BYTES), 0, true);
  }

  /**
   * Returns the range of the encrypted object that must be read to decrypt a range of the content.
   * It has whole chunks, plus one byte that shows whether more chunks follow.
   */
  static sealedRange({ offset, length }: Range): Range {
    const first = Math.floor(offset / CHUNK_BYTES);
    const end = Math.max(first + 1, Math.ceil((offset + length) / CHUNK_BYTES));
    return { offset: chunkOffsetOf(first), length: (end - first) * SEALED_CHUNK_BYTES + 1 };
  }

  /**
   * Decrypts a range of the content from `sealed`, the bytes that the store returned for its
   * `sealedRange`. Returns undefined if they were altered, or written under another name.
   */
  openRange(sealed: Uint8Array, range: Range): Uint8Array | undefined {
    const first = Math.floor(range.offset / CHUNK_BYTES);
    // The range begins past the end of the object.
    if (sealed.length === 0 && first > 0) return sealed;
    const chunksEnd = ObjectCipher.sealedRange(range).length - 1;
    const content = this.#open(sealed.subarray(0, chunksEnd), first, sealed.length <= chunksEnd);
    const skipped = range.offset - first * CHUNK_BYTES;
    return content?.subarray(skipped, skipped + range.length);
  }

  /**
   * Decrypts consecutive chunks, starting with the chunk number `first`. `toEnd` says whether they
   * reach the end of the object. Returns undefined if a chunk is truncated or was altered.
   */
  #open(sealed: Uint8Array, first: number, toEnd: boolean): Uint8Array | undefined {
    const count = Math.ceil(sealed.length / SEALED_CHUNK_BYTES);
    const size = sealed.length - count * TAG_BYTES;
    if (count === 0 || size < (count - 1) * CHUNK_BYTES) return undefined;

    const content = new Uint8Array(size);
    for (let at = 0; at < count; at++) {
      const chunk = sealed.subarray(at * SEALED_CHUNK_BYTES, (at + 1) * SEALED_CHUNK_BYTES);
      const isLast = toEnd && at === count - 1;
      if (!this.#openChunk(first + at, chunk, isLast, content.subarray(at * CHUNK_BYTES))) {
        return undefined;
      }
    }
    return content;
  }

  /**
   * Decrypts one chunk into `content`. Returns false if the chunk was altered, and `content` then
   * holds arbitrary bytes.
   */
  #openChunk(index: number, chunk: Uint8Array, isLast: boolean, content: Uint8Array): boolean {
    const decipher = createDecipheriv(ALGORITHM, this.#key, nonceOf(index, isLast), TAG);
    decipher.setAuthTag(chunk.subarray(-TAG_BYTES));
    transform(decipher, chunk.subarray(0, -TAG_BYTES), (piece, at) => content.set(piece, at));
    try {
      decipher.final();
      return true;
    } catch {
      return false;
    }
  }

  /** Creates the AES-GCM cipher that encrypts the chunk with the number `index`. */
  #cipher(index: number, isLast: boolean): CipherGCM {
    return createCipheriv(ALGORITHM, this.#key, nonceOf(index, isLast), TAG);
  }
}

/**
 * Encrypts or decrypts `bytes` in pieces of 32 KiB, and calls `use` with each result and its
 * offset. `use` must copy the piece, which is freed afterwards. Small pieces reuse memory of the
 * heap. For a large one the kernel has to clear every page, which takes as long as the encryption.
 */
function transform(
  cipher: CipherGCM | DecipherGCM,
  bytes: Uint8Array,
  use: (piece: Uint8Array, at: number) => void,
): void {
  for (let at = 0; at < bytes.length; at += PIECE_BYTES) {
    const piece = cipher.update(bytes.subarray(at, at + PIECE_BYTES));
    use(piece, at);
    freeMemory(piece);
  }
}

/** Returns the offset in the encrypted object at which the chunk with this number begins. */
function chunkOffsetOf(index: number): number {
  return HEADER_BYTES + index * SEALED_CHUNK_BYTES;
}

/** Builds a chunk's nonce from its number and from whether it is the last chunk of the object. */
function nonceOf(index: number, isLast: boolean): Uint8Array {
  const nonce = Buffer.alloc(12);
  nonce.writeUInt8(isLast ? 1 : 0);
  nonce.writeUInt32BE(index, 8);
  return nonce;
}
