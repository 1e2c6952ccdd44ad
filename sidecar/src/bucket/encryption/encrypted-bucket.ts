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

/** Objects that are read in ranges. */
const CIPHERS_MAX = 256;
const ATTEMPTS = 3;
/** A little more than the largest entry of the log. */
const POOLED_BYTES_MAX = 9 << 20;

interface RangeOptions extends GetOptions {
  readonly range: NonNullable<GetOptions["range"]>;
}

export interface EncryptedBucketDeps {
  readonly keys: EncryptionKeys;
  /** An object is not encrypted, or was changed. */
  readonly onRejected: (key: string) => void;
}

/**
 * Encrypts the content of all objects, and verifies it when they are read (docs/decisions/0022). An
 * object that was not written with one of the keys, or was changed, reads as zeros: the callers
 * then treat it like any damaged object. Names, times and sizes stay visible.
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
    // Otherwise the request may still be reading the bytes.
    if (outcome === "created") release();
    return outcome;
  }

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

  async get(key: string, call: GetOptions): Promise<Uint8Array | undefined> {
    if (call.range !== undefined) return await this.#getRange(key, { ...call, range: call.range });
    const object = await this.#inner.get(key, { ...call, maxBytes: sealedSize(call.maxBytes) });
    if (object === undefined) return undefined;
    const size = openedSize(object.length);
    const content = (await this.#cipherOf(key, object))?.open(object);
    freeMemory(object);
    return content ?? this.#reject(key, size);
  }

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
        if (content.length > maxBytes)
          throw objectTooLarge(this.url, key, content.length, maxBytes);
        if (known === undefined) this.#remember(key, cipher);
        return content;
      }
      this.#ciphers.delete(key);
      // The object may have been replaced since its header was read.
      if (attempt === ATTEMPTS) return this.#reject(key, Math.min(range.length, sealed.length));
    }
  }

  /** The header is at the start of the first chunk. Other chunks need a request for it. */
  async #readRange(
    key: string,
    call: RangeOptions,
    known: Uint8Array | undefined,
  ): Promise<{ readonly header: Uint8Array; readonly sealed: Uint8Array } | undefined> {
    const read = (offset: number, length: number): Promise<Uint8Array | undefined> =>
      this.#inner.get(key, { ...call, maxBytes: length, range: { offset, length } });
    const { offset, length } = ObjectCipher.sealedRange(call.range);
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

  /** Undefined: the object is not encrypted. Throws `BucketEncryptionKeyMissing`, `FormatTooNew`. */
  async #cipherOf(key: string, header: Uint8Array): Promise<ObjectCipher | undefined> {
    const object = `${key} in ${this.url}`;
    const id = keyIdOf(header, object);
    if (id === undefined) return undefined;
    return ObjectCipher.of(header, await this.#deps.keys.find(id, object), key);
  }

  #remember(key: string, cipher: ObjectCipher): void {
    const [oldest] = this.#ciphers.keys();
    if (this.#ciphers.size >= CIPHERS_MAX && oldest !== undefined) this.#ciphers.delete(oldest);
    this.#ciphers.set(key, cipher);
  }

  #reject(key: string, size: number): Uint8Array {
    this.#deps.onRejected(key);
    return new Uint8Array(size);
  }

  async head(key: string, call: CallOptions): Promise<number | undefined> {
    const size = await this.#inner.head(key, call);
    return size === undefined ? undefined : openedSize(size);
  }

  async list(prefix: string, call: ListOptions): Promise<ListPage> {
    const { objects, more } = await this.#inner.list(prefix, call);
    return { objects: objects.map((each) => ({ ...each, size: openedSize(each.size) })), more };
  }

  delete(key: string, call: CallOptions): Promise<void> {
    return this.#inner.delete(key, call);
  }

  close(): Promise<void> {
    return this.#inner.close();
  }
}
