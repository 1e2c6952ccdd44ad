import type {
  Bucket,
  ByteSource,
  CallOptions,
  GetOptions,
  ListOptions,
  ListPage,
  PutOptions,
} from "./bucket.ts";
import type { Operation } from "./bucket-errors.ts";

/** Describes a bucket call to an `Interceptor`. */
export interface CallInfo {
  readonly operation: Operation;
  /** The key, or the prefix of a listing. */
  readonly key: string;
  /** The most bytes that the call can transfer. */
  readonly bytes: number;
}

/**
 * A function that runs around each bucket call. `work` makes the real call, and may be called more
 * than once. Its `options` override those of the original `call`.
 */
export type Interceptor = <T>(
  info: CallInfo,
  call: CallOptions,
  work: (options: CallOptions) => Promise<T>,
) => Promise<T>;

/** Sends every call to a bucket through an interceptor. */
export class WrappedBucket implements Bucket {
  readonly url: string;
  readonly #inner: Bucket;
  readonly #intercept: Interceptor;

  constructor(inner: Bucket, intercept: Interceptor) {
    this.url = inner.url;
    this.#inner = inner;
    this.#intercept = intercept;
  }

  /** Creates the object in the wrapped bucket unless the key exists, through the interceptor. */
  putIfAbsent(key: string, body: Uint8Array, call: PutOptions): Promise<"created" | "exists"> {
    return this.#intercept({ operation: "putIfAbsent", key, bytes: body.length }, call, (options) =>
      this.#inner.putIfAbsent(key, body, { ...call, ...options }),
    );
  }

  /** Creates or replaces an object in the wrapped bucket, through the interceptor. */
  put(key: string, source: ByteSource, call: CallOptions): Promise<void> {
    return this.#intercept({ operation: "put", key, bytes: source.size }, call, (options) =>
      this.#inner.put(key, source, { ...call, ...options }),
    );
  }

  /** Reads an object or a range through the interceptor. Returns undefined if it is missing. */
  get(key: string, call: GetOptions): Promise<Uint8Array | undefined> {
    const bytes = Math.min(call.maxBytes, call.range?.length ?? call.maxBytes);
    return this.#intercept({ operation: "get", key, bytes }, call, (options) =>
      this.#inner.get(key, { ...call, ...options }),
    );
  }

  /** Gets an object's size in bytes through the interceptor. Returns undefined if it is missing. */
  head(key: string, call: CallOptions): Promise<number | undefined> {
    return this.#intercept({ operation: "head", key, bytes: 0 }, call, (options) =>
      this.#inner.head(key, { ...call, ...options }),
    );
  }

  /** Lists one page of the wrapped bucket's objects, through the interceptor. */
  list(prefix: string, call: ListOptions): Promise<ListPage> {
    return this.#intercept({ operation: "list", key: prefix, bytes: 0 }, call, (options) =>
      this.#inner.list(prefix, { ...call, ...options }),
    );
  }

  /** Deletes an object from the wrapped bucket, through the interceptor. */
  delete(key: string, call: CallOptions): Promise<void> {
    return this.#intercept({ operation: "delete", key, bytes: 0 }, call, (options) =>
      this.#inner.delete(key, { ...call, ...options }),
    );
  }

  /** Closes the wrapped bucket. This call is not intercepted. */
  close(): Promise<void> {
    return this.#inner.close();
  }
}
