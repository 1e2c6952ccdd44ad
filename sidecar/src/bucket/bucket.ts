/**
 * An object store. The only conditional operation is the creation of a small object.
 *
 * Every call makes one attempt, without the SDK's retries, and has a deadline. When `signal`
 * aborts, the call rejects with its reason at once, and may still take effect.
 *
 * Errors, all MetaMasterError:
 *
 * - transient: `BucketTimeout`, `BucketSlowBody`, `BucketCredentialsExpired`, `BucketUnavailable`
 *   (5xx, 409, throttling, a broken connection)
 * - invalid: `BucketNotFound`, `BucketAccessDenied` (401, 403), `BucketRequestInvalid` (other 4xx),
 *   `BucketKeyInvalid`, `BucketCallInvalid`, `BucketClosed`
 *
 * Keys are relative to the configured prefix and plain ASCII, with segments of at most 220 bytes
 * (see keys.ts). No key is a folder of another one.
 */
export interface Bucket {
  /** For logs, e.g. `s3://bucket/prefix`. Contains no secret. */
  readonly url: string;
  /**
   * Creates the object unless the key exists. `exists` may mean our own earlier attempt: read the
   * object and compare. After a transient error the call may have taken effect, or may still do
   * so.
   */
  putIfAbsent(key: string, body: Uint8Array, call: PutOptions): Promise<"created" | "exists">;
  /** Creates or replaces an object, in parts if it is large. Of two puts, either may be the last. */
  put(key: string, source: ByteSource, call: CallOptions): Promise<void>;
  /**
   * The whole object or a `range` of it, or undefined if there is no object. A range past the end
   * is cut, down to no bytes at all. Throws `ObjectTooLarge` above `maxBytes`, and `ObjectArchived`
   * (corrupt).
   */
  get(key: string, call: GetOptions): Promise<Uint8Array | undefined>;
  /** The size in bytes, or undefined if there is no object. */
  head(key: string, call: CallOptions): Promise<number | undefined>;
  /**
   * The first `limit` keys that start with `prefix` and sort after `startAfter`, in byte order.
   * That may take many requests if deleted keys lie between, so the deadline applies to each.
   */
  list(prefix: string, call: ListOptions): Promise<ListPage>;
  /** A missing key is no error. */
  delete(key: string, call: CallOptions): Promise<void>;
  close(): Promise<void>;
}

export interface CallOptions {
  readonly signal?: AbortSignal | undefined;
  /** For the whole call, milliseconds. */
  readonly deadlineMs?: number | undefined;
  /**
   * Called before the request is sent again while the first one still runs. The first one may then
   * read the body even after the call has settled.
   */
  readonly onRepeat?: (() => void) | undefined;
  /** Called when the body of a response begins, with its size, or the largest possible one. */
  readonly onBody?: ((bytes: number) => void) | undefined;
  /** Called with the size of each piece of the body that arrives over a network. */
  readonly onReceived?: ((bytes: number) => void) | undefined;
}

export interface PutOptions extends CallOptions {
  /** The sha256 of the body in hex, if the caller has it. Saves S3 a pass over the body. */
  readonly sha256?: string | undefined;
}

export interface GetOptions extends CallOptions {
  readonly maxBytes: number;
  readonly range?: { readonly offset: number; readonly length: number } | undefined;
}

export interface ListOptions extends CallOptions {
  readonly startAfter?: string | undefined;
  /** 1..1000. */
  readonly limit?: number | undefined;
}

export interface ListedObject {
  readonly key: string;
  readonly size: number;
  /** When it was written, milliseconds since 1970 by the store's clock. NaN if not reported. */
  readonly modifiedMs: number;
  /** Its storage class is one that can't be read at once. */
  readonly isArchived?: true;
}

export interface ListPage {
  readonly objects: readonly ListedObject[];
  /** True if there may be another page. */
  readonly more: boolean;
}

/** Bytes of known length that can be read more than once, from any offset (an SST file, a buffer). */
export interface ByteSource {
  readonly size: number;
  /** Returns exactly `length` bytes, perhaps in `buffer`, which has room for them. */
  read(offset: number, length: number, buffer?: Uint8Array): Promise<Uint8Array>;
}
