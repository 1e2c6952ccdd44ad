import { BufferPool } from "../../base/buffer-pool.ts";
import { freeMemory } from "../../base/system/free-memory.ts";
import type {
  Bucket,
  ByteSource,
  CallOptions,
  GetOptions,
  ListOptions,
  ListPage,
  PutOptions,
} from "../bucket.ts";
import { objectTooLarge } from "../bucket-errors.ts";
import { bytesSource } from "../byte-source.ts";
import type { EncryptionKeys } from "./encryption-keys.ts";
import { HEADER_BYTES, keyIdOf, ObjectCipher, openedSize, sealedSize } from "./object-cipher.ts";

/** How many ciphers are cached for objects that are read in ranges. */
const CIPHERS_MAX = 256;
const ATTEMPTS = 3;
/** The size of each pooled buffer, a little more than the largest entry of the log. */
const POOLED_BYTES_MAX = 9 << 20;

interface RangeOptions extends GetOptions {
  readonly range: NonNullable<GetOptions["range"]>;
}

/** The keys of an `EncryptedBucket`, and where it reports objects that it can't trust. */
export interface EncryptedBucketDeps {
  readonly keys: EncryptionKeys;
  /** Called with the key of an object that is not encrypted, or that was altered. */
  readonly onRejected: (key: string) => void;
}

/**
 * Encrypts the content of all objects, and verifies it when they are read. An object that is not
 * encrypted, or was altered, reads as zeros, so that the callers treat it like any damaged object.
 * Names, times and sizes stay visible.
 *
 * An existing cluster can't turn encryption on or off. Its members would have to accept unencrypted
 * objects, which anyone with access to the bucket could forge.
 */
export class EncryptedBucket implements Bucket {
  readonly url: string;
  readonly #inner: Bucket;
  readonly #deps: EncryptedBucketDeps;
  readonly #buffers = new BufferPool(POOLED_BYTES_MAX);
  readonly #ciphers = new Map<string, ObjectCipher>();

  constructor(inner: Bucket, deps: EncryptedBucketDeps) {
    this.url = inner.url;
    this.#inner = inner;
    this.#deps = deps;
  }

  /** Encrypts `body` with the newest encryption key, and creates the object unless it exists. */
  async putIfAbsent(
    key: string,
    body: Uint8Array,
    call: PutOptions,
  ): Promise<"created" | "exists"> {
    const cipher = ObjectCipher.create(this.#deps.keys.newest, key);
    const { bytes, release } = this.#buffers.take(sealedSize(body.length));
    const whole = { offset: 0, length: bytes.length };
    await cipher.seal(whole, bytesSource(body), bytes);
    const outcome = await this.#inner.putIfAbsent(key, bytes, { ...call, sha256: undefined });
    // After any other outcome, the request may still be reading the buffer.
    if (outcome === "created") release();
    return outcome;
  }

  /** Creates or replaces an object, and encrypts it with the newest key while it is uploaded. */
  put(key: string, source: ByteSource, call: CallOptions): Promise<void> {
    const cipher = ObjectCipher.create(this.#deps.keys.newest, key);
    this.#ciphers.delete(key);
    const sealed: ByteSource = {
      size: sealedSize(source.size),
      read: (offset, length, buffer) =>
        cipher.seal({ offset, length }, source, buffer?.subarray(0, length)),
    };
    return this.#inner.put(key, sealed, call);
  }

  /**
   * Reads and decrypts an object or a range of it, or returns undefined if it doesn't exist. For an
   * object that is not encrypted or was altered, it calls `onRejected` and returns zeros. Throws
   * `BucketEncryptionKeyMissing` if the object needs a key that we don't have.
   */
  async get(key: string, call: GetOptions): Promise<Uint8Array | undefined> {
    if (call.range !== undefined) return await this.#getRange(key, { ...call, range: call.range });

    const object = await this.#inner.get(key, { ...call, maxBytes: sealedSize(call.maxBytes) });
    if (object === undefined) return undefined;
    const size = openedSize(object.length);
    const content = (await this.#cipherOf(key, object))?.open(object);
    freeMemory(object);
    return content ?? this.#reject(key, size);
  }

  /**
   * Reads and decrypts a range of an object, and caches its cipher for the next range. Returns
   * undefined if the object doesn't exist. If decryption fails three times, it calls `onRejected`
   * and returns zeros.
   */
  async #getRange(key: string, call: RangeOptions): Promise<Uint8Array | undefined> {
    const { range, maxBytes } = call;
    for (let attempt = 1; ; attempt++) {
      const known = this.#ciphers.get(key);
      const found = await this.#readRange(key, call, known?.header);
      if (found === undefined) return undefined;

      const { header, sealed } = found;
      const cipher = known ?? (await this.#cipherOf(key, header));
      const content = cipher?.openRange(sealed, range);
      if (cipher !== undefined && content !== undefined) {
        if (content.length > maxBytes) {
          throw objectTooLarge(this.url, key, content.length, maxBytes);
        }
        if (known === undefined) this.#cacheCipher(key, cipher);
        return content;
      }

      this.#ciphers.delete(key);
      // Try again, because the object may have been replaced since its header was read.
      if (attempt === ATTEMPTS) return this.#reject(key, Math.min(range.length, sealed.length));
    }
  }

  /**
   * Downloads the encrypted chunks that cover a range, and the object's header unless it is
   * `known`. Returns undefined if the object doesn't exist.
   */
  async #readRange(
    key: string,
    call: RangeOptions,
    known: Uint8Array | undefined,
  ): Promise<{ readonly header: Uint8Array; readonly sealed: Uint8Array } | undefined> {
    const read = (offset: number, length: number): Promise<Uint8Array | undefined> =>
      this.#inner.get(key, { ...call, maxBytes: length, range: { offset, length } });
    const { offset, length } = ObjectCipher.sealedRange(call.range);
    // The header lies right before the first chunk, so one request can read both.
    if (known === undefined && offset === HEADER_BYTES) {
      const start = await read(0, HEADER_BYTES + length);
      return start && { header: start, sealed: start.subarray(HEADER_BYTES) };
    }
    const [header, sealed] = await Promise.all([
      known ?? read(0, HEADER_BYTES),
      read(offset, length),
    ]);
    return header && sealed && { header, sealed };
  }

  /**
   * Returns the cipher that decrypts the object with this header, or undefined if the object is not
   * encrypted or its header is damaged. Throws `BucketEncryptionKeyMissing` or `FormatTooNew`.
   */
  async #cipherOf(key: string, header: Uint8Array): Promise<ObjectCipher | undefined> {
    const object = `${key} in ${this.url}`;
    const id = keyIdOf(header, object);
    if (id === undefined) return undefined;
    return ObjectCipher.of(header, await this.#deps.keys.find(id, object), key);
  }

  /** Caches an object's cipher, and evicts the oldest one if the cache is full. */
  #cacheCipher(key: string, cipher: ObjectCipher): void {
    const [oldest] = this.#ciphers.keys();
    if (this.#ciphers.size >= CIPHERS_MAX && oldest !== undefined) this.#ciphers.delete(oldest);
    this.#ciphers.set(key, cipher);
  }

  /**
   * Reports an object that can't be decrypted to `onRejected`, and returns `size` zeros in its
   * place.
   */
  #reject(key: string, size: number): Uint8Array {
    this.#deps.onRejected(key);
    return new Uint8Array(size);
  }

  /** Returns the size of the object's decrypted content, or undefined if it doesn't exist. */
  async head(key: string, call: CallOptions): Promise<number | undefined> {
    const size = await this.#inner.head(key, call);
    return size === undefined ? undefined : openedSize(size);
  }

  /** Lists one page of objects, each with the size of its decrypted content. */
  async list(prefix: string, call: ListOptions): Promise<ListPage> {
    const { objects, more } = await this.#inner.list(prefix, call);
    return { objects: objects.map((each) => ({ ...each, size: openedSize(each.size) })), more };
  }

  /** Deletes an object from the wrapped bucket. */
  delete(key: string, call: CallOptions): Promise<void> {
    return this.#inner.delete(key, call);
  }

  /** Closes the wrapped bucket. */
  close(): Promise<void> {
    return this.#inner.close();
  }
}
