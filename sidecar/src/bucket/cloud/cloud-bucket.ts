import type { Clock } from "../../base/clock.ts";
import { MetaMasterError, hasCode } from "../../base/errors.ts";
import type { Random } from "../../base/random.ts";
import type {
  Bucket,
  ByteSource,
  CallOptions,
  GetOptions,
  HeadOptions,
  ListedObject,
  ListOptions,
  ListPage,
  PutOptions,
} from "../bucket.ts";
import { readPart } from "../byte-source.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { SLICE_BYTES } from "../../base/sliced-body.ts";
import { download } from "../download.ts";
import { bucketClosed, bucketError, bucketTimeout, type ErrorContext } from "../bucket-errors.ts";
import { checkKeyPrefix, fullKey } from "../keys.ts";
import { checkGet, listLimit } from "../limits.ts";
import { ProgressWatch, type Transfer } from "../progress-watch.ts";
import { retryCall, type RetryDeps } from "../retrying-bucket.ts";
import type { CloudStore, LargePut, ObjectApi, PartRequest } from "./cloud-store.ts";
import { Semaphore } from "../../base/concurrency/semaphore.ts";
import { failureOf, isUploadLost, storeError, type StoreFailure } from "../store-errors.ts";
import { storeWorkMs, transferMs, type TransferConfig } from "../transfer.ts";

/** The location of a `CloudBucket`, its deadlines, and how it splits large uploads. */
export interface CloudBucketConfig extends TransferConfig {
  /** Such as `s3://bucket/prefix`. */
  readonly url: string;
  /** The folder that is put before every key. It is "" or ends in a slash. */
  readonly prefix: string;
  /** Larger objects are uploaded in parts of this size. */
  readonly partBytes: number;
  /** How many parts all uploads together may have in flight, and thus in memory. */
  readonly parallelParts: number;
}

/** What a `CloudBucket` needs for its deadlines and for retrying parts. */
export interface CloudBucketDeps {
  readonly clock: Clock;
  readonly random: Random;
  /** Called when a part is retried. A failed part must not restart an upload of 256 MiB. */
  readonly onRetry: RetryDeps["onRetry"];
}

const partTriesMs = 60_000;
const abortUploadMs = 10_000;
const COMPLETION_MS = 60_000;

/** A bucket in S3, Azure Blob Storage or Google Cloud Storage. `CloudStore` has the differences. */
export class CloudBucket implements Bucket {
  readonly url: string;
  readonly #config: CloudBucketConfig;
  readonly #deps: CloudBucketDeps;
  readonly #store: CloudStore;
  readonly #api: ObjectApi;
  readonly #parts: Semaphore;
  readonly #watch: ProgressWatch;
  /**
   * The running requests that abort failed uploads. They outlive their `put`, and `close` waits.
   */
  readonly #cleanups = new Set<Promise<void>>();
  /**
   * Whether any request has succeeded. Until then, missing credentials are a configuration error.
   * Afterwards they mean that their provider, such as the instance metadata service, is
   * unavailable.
   */
  #everAnswered = false;
  #closed = false;

  constructor(config: CloudBucketConfig, deps: CloudBucketDeps, store: CloudStore) {
    this.url = config.url;
    this.#config = config;
    this.#deps = deps;
    this.#store = store;
    this.#api = store.api;
    this.#watch = new ProgressWatch(deps.clock);
    this.#parts = new Semaphore(config.parallelParts);
  }

  /**
   * Creates the object with a conditional request, or returns `exists` if the key is taken. If the
   * connection breaks during a large upload, it may also ask the store whether the key exists.
   */
  async putIfAbsent(
    key: string,
    body: Uint8Array,
    call: PutOptions,
  ): Promise<"created" | "exists"> {
    const full = this.#fullKey(key);
    const context: ErrorContext = { url: this.url, operation: "putIfAbsent", key };
    return this.#run(context, call, transferMs(this.#config, body.length), async (signal) => {
      try {
        const { sha256 } = call;
        const put = (inner: AbortSignal, onProgress?: () => void): Promise<void> =>
          this.#api.putObject({
            key: full,
            body,
            sha256,
            ifAbsent: true,
            signal: inner,
            onProgress,
          });
        // A small entry has no progress to show, and `hedged` repeats it sooner.
        if (body.length > SLICE_BYTES) await this.#transfer({ context, signal }, put);
        else await this.#request(context, () => put(signal));
        return "created";
      } catch (error) {
        const code = error instanceof MetaMasterError ? error.details["storeCode"] : undefined;
        if (this.#store.meansKeyExists(statusOf(error), code)) return "exists";

        // The store may have refused the create, and closed the connection before we got its answer.
        const isBroken = hasCode(error, "BucketUnavailable") && statusOf(error) === undefined;
        const mayExist = isBroken && this.#store.mayLoseRefusal && body.length > SLICE_BYTES;
        if (mayExist && (await this.head(key, { signal })) !== undefined) return "exists";
        throw error;
      }
    });
  }

  /** Creates or replaces an object. One that is larger than `partBytes` is uploaded in parts. */
  async put(key: string, source: ByteSource, call: CallOptions): Promise<void> {
    const full = this.#fullKey(key);
    const context: ErrorContext = { url: this.url, operation: "put", key };
    await this.#run(context, call, transferMs(this.#config, source.size), async (signal) => {
      if (source.size > this.#config.partBytes) {
        return this.#store.putLarge(this.#largePut(context, full, source, signal));
      }
      const send = async (): Promise<void> => {
        const { bytes: body, free } = await readPart(source, 0, source.size);
        await this.#transfer({ context, signal }, (inner, onProgress) =>
          this.#api.putObject({ key: full, body, ifAbsent: false, signal: inner, onProgress }),
        );
        free();
      };
      // A small object, such as a member's status, must not wait behind the parts of tables.
      const isUrgent = source.size <= SLICE_BYTES || call.isUrgent === true;
      return isUrgent ? send() : this.#parts.use(signal, send);
    });
  }

  /**
   * Downloads an object or a range of it. Returns undefined if the object doesn't exist, and no
   * bytes if the range begins past its end. Throws `ObjectTooLarge` above `maxBytes`.
   */
  async get(key: string, call: GetOptions): Promise<Uint8Array | undefined> {
    const full = this.#fullKey(key);
    checkGet(call);
    const { range } = call;
    const context = { url: this.url, operation: "get" as const, key };
    const header =
      range === undefined ? undefined : `bytes=${range.offset}-${range.offset + range.length - 1}`;

    let beyondEnd = false;
    const got = await download(
      { clock: this.#deps.clock, transfer: this.#config, watch: this.#watch },
      context,
      call,
      async (signal) => {
        try {
          const answer = await this.#request(context, () =>
            this.#api.getObject({ key: full, range: header, signal }),
          );
          if (header === undefined || answer.ranged) return answer;
          answer.body.destroy();
          throw bucketError("BucketRequestInvalid", context, "the store ignores range requests.", {
            hint: "Use another store: this one lacks a feature that MetaMaster needs.",
          });
        } catch (error) {
          beyondEnd = statusOf(error) === 416;
          if (beyondEnd || (await this.#isAbsent(error, context, signal))) return undefined;
          throw error;
        }
      },
    );
    return beyondEnd ? new Uint8Array() : got;
  }

  /** Returns the object's size in bytes, or undefined if it doesn't exist. */
  async head(key: string, call: HeadOptions): Promise<number | undefined> {
    const full = this.#fullKey(key);
    const context: ErrorContext = { url: this.url, operation: "head", key };
    return this.#run(context, call, this.#config.callMs, async (signal) => {
      if (this.#store.hasBareHeadErrors && call.isLikelyMissing === true) {
        return await this.#sizeByGet(context, full, signal);
      }
      try {
        return await this.#request(context, () => this.#api.headObject(full, signal));
      } catch (error) {
        // Without a body, a missing key looks like a missing bucket, and an expired token like an
        // invalid request. A GET shows the difference.
        if (this.#store.hasBareHeadErrors && (statusOf(error) === 404 || statusOf(error) === 400)) {
          return await this.#sizeByGet(context, full, signal);
        }
        if (await this.#isAbsent(error, context, signal)) return undefined;
        throw error;
      }
    });
  }

  /**
   * Returns up to `limit` objects with the prefix, in byte order. Sends more requests until the
   * page is full or the listing ends, each with its own deadline.
   */
  async list(prefix: string, call: ListOptions): Promise<ListPage> {
    this.#checkOpen();
    checkKeyPrefix(prefix);
    const own = this.#config.prefix;
    const startAfter = call.startAfter === undefined ? undefined : own + call.startAfter;
    const limit = listLimit(call);
    const context: ErrorContext = { url: this.url, operation: "list", key: prefix };
    const request = { prefix: own + prefix, startAfter, limit };
    const objects: ListedObject[] = [];

    // All three stores may end a page early, S3 for example among delete markers.
    for (let token: string | undefined; ;) {
      const { objects: found, next } = await this.#run(
        context,
        call,
        this.#config.callMs,
        (signal) =>
          this.#request(context, () => this.#api.listObjects({ ...request, token, signal })),
      );
      for (const object of found) objects.push({ ...object, key: object.key.slice(own.length) });
      const more = next !== undefined || objects.length > limit;
      if (!more || objects.length >= limit) return { objects: objects.slice(0, limit), more };
      if (next === "" || next === token) {
        throw bucketError(
          "BucketUnavailable",
          context,
          "the store reports more objects, but sent no new continuation token.",
        );
      }
      token = next;
    }
  }

  /** Deletes an object. Succeeds also if the key doesn't exist. */
  async delete(key: string, call: CallOptions): Promise<void> {
    const full = this.#fullKey(key);
    const context: ErrorContext = { url: this.url, operation: "delete", key };
    await this.#run(context, call, this.#config.callMs, async (signal) => {
      await this.#request(context, () => this.#api.deleteObject(full, signal)).catch(
        async (error: unknown) => {
          if (!(await this.#isAbsent(error, context, signal))) throw error;
        },
      );
    });
  }

  /** Rejects further calls, waits until failed uploads are aborted, and closes the connections. */
  async close(): Promise<void> {
    this.#closed = true;
    await Promise.all(this.#cleanups);
    this.#api.close();
  }

  /** Throws `BucketClosed` if the bucket has been closed. */
  #checkOpen(): void {
    if (this.#closed) throw bucketClosed(this.url);
  }

  /** Returns the key with the bucket's prefix. Throws `BucketClosed` or `BucketKeyInvalid`. */
  #fullKey(key: string): string {
    this.#checkOpen();
    return fullKey(this.#config.prefix, key);
  }

  /**
   * Runs `work` under the call's abort signal and deadline, or `defaultMs` if the call has no
   * deadline. Throws `BucketTimeout` when the time is up.
   */
  async #run<T>(
    context: ErrorContext,
    call: CallOptions,
    defaultMs: number,
    work: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const ms = call.deadlineMs ?? defaultMs;
    const timeoutError = (): Error => bucketTimeout(context, ms);
    return withDeadline({ clock: this.#deps.clock, signal: call.signal, ms, timeoutError }, work);
  }

  /** Sends one request of an upload, aborts it if it stalls, and converts the client's errors. */
  #transfer<T>(
    transfer: Transfer,
    send: (signal: AbortSignal, onProgress: () => void) => Promise<T>,
  ): Promise<T> {
    return this.#watch.run(transfer, (signal, onProgress) =>
      this.#request(transfer.context, () => send(signal, onProgress)),
    );
  }

  /**
   * Calls `send`, and converts the client's errors into MetaMasterErrors. After a success it
   * records that the store has answered.
   */
  async #request<T>(context: ErrorContext, send: () => Promise<T>): Promise<T> {
    try {
      const answer = await send();
      this.#everAnswered = true;
      return answer;
    } catch (error) {
      if (error instanceof MetaMasterError) throw error;
      const failure = failureOf(error);
      const mayBeProviderOutage = this.#everAnswered && this.#store.mayLoseCredentials;
      throw storeError(mayBeProviderOutage ? asProviderOutage(failure) : failure, context);
    }
  }

  /**
   * Finds an object's size with a GET request for its first byte. Returns undefined if it is
   * missing.
   */
  async #sizeByGet(
    context: ErrorContext,
    full: string,
    signal: AbortSignal,
  ): Promise<number | undefined> {
    try {
      const request = { key: full, range: "bytes=0-0", signal };
      const { body, total, length } = await this.#request(context, () =>
        this.#api.getObject(request),
      );
      body.destroy();
      return total ?? length;
    } catch (error) {
      if (statusOf(error) === 416) return 0;
      if (await this.#isAbsent(error, context, signal)) return undefined;
      throw error;
    }
  }

  /**
   * Returns whether `error` means that the object is missing from a bucket that exists. A reverse
   * proxy may answer 404 to everything. So unless the store's error code is clear, this also
   * requests a listing, and throws if that fails.
   */
  async #isAbsent(error: unknown, context: ErrorContext, signal: AbortSignal): Promise<boolean> {
    if (statusOf(error) !== 404 || !hasCode(error, "BucketNotFound")) return false;
    const code = error.details["storeCode"];
    if (code === "NoSuchBucket") return false;
    const probe = { prefix: this.#config.prefix, startAfter: undefined, limit: 1, signal };
    if (code !== "NoSuchKey" && code !== "BlobNotFound") {
      await this.#request(context, () => this.#api.listObjects(probe));
    }
    return true;
  }

  /** Builds the `LargePut` through which a store uploads `source` in parts. Sends nothing yet. */
  #largePut(
    context: ErrorContext,
    full: string,
    source: ByteSource,
    signal: AbortSignal,
  ): LargePut {
    const { callMs, partBytes, parallelParts } = this.#config;
    const workMs = storeWorkMs(source.size);
    return {
      context,
      key: full,
      size: source.size,
      signal,
      partBytes,
      parallelParts,
      start: (send) =>
        this.#run(context, { signal }, callMs, (limited) =>
          this.#transfer({ context, part: "start", signal: limited }, send),
        ),
      sendPart: (part, inner) =>
        this.#parts.use(inner, () => this.#sendPart(context, source, part, inner)),
      complete: (send) =>
        this.#run(context, { signal }, COMPLETION_MS + workMs, (limited) =>
          this.#transfer({ context, part: "end", signal: limited, workMs }, send),
        ),
      abandon: (send) => this.#abandon(context, send),
    };
  }

  /**
   * Reads one part from `source`, sends it with retries after transient errors, and returns the
   * result of `send`. Frees the part's memory afterwards if that is safe.
   */
  async #sendPart<T>(
    context: ErrorContext,
    source: ByteSource,
    { name, offset, length, send, isPartial }: PartRequest<T>,
    signal: AbortSignal,
  ): Promise<T> {
    const { bytes: body, free } = await readPart(source, offset, length);

    const key = `${context.key ?? ""} (${name})`;
    const info = { operation: "put" as const, key, bytes: length, url: this.url };
    const attemptMs = transferMs(this.#config, length);
    const totalMs = attemptMs + partTriesMs;
    const limits = { signal, attemptMs, totalMs, retryMs: totalMs, isFinal: isUploadLost };
    return retryCall(info, limits, this.#deps, async (ms, attempt) => {
      const isRetry = attempt > 1;
      const result = await this.#run(context, { signal }, ms, (limited) =>
        this.#transfer({ context, part: name, signal: limited }, (inner, onProgress) =>
          send({ body, isRetry, signal: inner, onProgress }),
        ),
      );
      // After a retry or an early response, a request may still be reading the bytes.
      if (!isRetry && isPartial?.(result) !== true) free();
      return result;
    });
  }

  /**
   * Starts `send`, the request that aborts a failed upload, in the background and ignores its
   * errors. Closing the bucket waits for it.
   */
  #abandon(context: ErrorContext, send: (signal: AbortSignal) => Promise<void>): void {
    const cleanup: Promise<void> = this.#run(context, {}, abortUploadMs, (signal) =>
      this.#request(context, () => send(signal)),
    )
      // If the abort fails, S3 removes the parts only with a lifecycle rule
      // (AbortIncompleteMultipartUpload). The other stores remove them after a week.
      .catch(() => undefined)
      .finally(() => this.#cleanups.delete(cleanup));
    this.#cleanups.add(cleanup);
  }
}

/** Returns the HTTP status in the details of a MetaMasterError, or undefined if there is none. */
function statusOf(error: unknown): number | undefined {
  const status = error instanceof MetaMasterError ? error.details["status"] : undefined;
  return typeof status === "number" ? status : undefined;
}

/**
 * Relabels a failure to get credentials as an outage of their provider, so that it is retried.
 * Returns any other failure unchanged.
 */
function asProviderOutage(failure: StoreFailure): StoreFailure {
  return failure.code === "CredentialsProviderError"
    ? { ...failure, code: "CredentialsUnavailable" }
    : failure;
}
