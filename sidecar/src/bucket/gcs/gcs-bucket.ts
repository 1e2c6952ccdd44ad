import type { Clock } from "../../base/clock.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Random } from "../../base/random.ts";
import type {
  Bucket,
  ByteSource,
  CallOptions,
  GetOptions,
  ListOptions,
  ListPage,
} from "../bucket.ts";
import { readPart } from "../byte-source.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { SLICE_BYTES } from "../../base/sliced-body.ts";
import { download } from "../download.ts";
import { bucketClosed, bucketError, bucketTimeout, type ErrorContext } from "../bucket-errors.ts";
import type { GcsApi } from "./gcs-api.ts";
import { checkKeyPrefix, fullKey } from "../keys.ts";
import { checkGet, listLimit } from "../limits.ts";
import { ProgressWatch } from "../progress-watch.ts";
import { retryCall, type RetryDeps } from "../retrying-bucket.ts";
import { Semaphore } from "../../base/concurrency/semaphore.ts";
import { failureOf, isUploadLost, storeError, StoreRejection } from "../store-errors.ts";
import { transferMs, type TransferConfig } from "../transfer.ts";

export interface GcsBucketConfig extends TransferConfig {
  /** `gs://bucket/prefix` */
  readonly url: string;
  /** "" or ending in a slash. */
  readonly prefix: string;
  /** Larger objects use a resumable upload with chunks of this size, a multiple of 256 KiB. */
  readonly partBytes: number;
  /** Chunks in flight, and in memory, of all puts together. */
  readonly parallelParts: number;
}

export interface GcsBucketDeps {
  readonly clock: Clock;
  readonly random: Random;
  /** Called when a chunk is retried. */
  readonly onRetry: RetryDeps["onRetry"];
}

const chunkTriesMs = 60_000;
const abortUploadMs = 10_000;

export class GcsBucket implements Bucket {
  readonly url: string;
  readonly #config: GcsBucketConfig;
  readonly #deps: GcsBucketDeps;
  readonly #api: GcsApi;
  readonly #chunks: Semaphore;
  readonly #watch: ProgressWatch;
  readonly #cleanups = new Set<Promise<void>>();
  #closed = false;

  constructor(config: GcsBucketConfig, deps: GcsBucketDeps, api: GcsApi) {
    this.url = config.url;
    this.#config = config;
    this.#deps = deps;
    this.#api = api;
    this.#watch = new ProgressWatch(deps.clock);
    this.#chunks = new Semaphore(config.parallelParts);
  }

  async putIfAbsent(
    key: string,
    body: Uint8Array,
    call: CallOptions,
  ): Promise<"created" | "exists"> {
    const full = this.#fullKey(key);
    const context: ErrorContext = { url: this.url, operation: "putIfAbsent", key };
    return this.#run(context, call, transferMs(this.#config, body.length), async (signal) => {
      try {
        const insert = (inner: AbortSignal, onProgress?: () => void): Promise<void> =>
          this.#api.insert(full, body, true, inner, onProgress);
        // A small entry has no progress to show, and `hedged` repeats it sooner.
        await (body.length > SLICE_BYTES
          ? this.#watch.run({ context, signal }, insert)
          : insert(signal));
        return "created";
      } catch (error) {
        if (statusOf(error) === 412) return "exists";
        throw error;
      }
    });
  }

  async put(key: string, source: ByteSource, call: CallOptions): Promise<void> {
    const full = this.#fullKey(key);
    const context: ErrorContext = { url: this.url, operation: "put", key };
    await this.#run(context, call, transferMs(this.#config, source.size), async (signal) => {
      if (source.size > this.#config.partBytes)
        return this.#putInChunks(context, full, source, signal);
      return this.#chunks.use(signal, async () => {
        const { bytes, free } = await readPart(source, 0, source.size);
        await this.#watch.run({ context, signal }, (inner, onProgress) =>
          this.#api.insert(full, bytes, false, inner, onProgress),
        );
        free();
      });
    });
  }

  async get(key: string, call: GetOptions): Promise<Uint8Array | undefined> {
    const full = this.#fullKey(key);
    checkGet(call);
    const { range } = call;
    const context = { url: this.url, operation: "get" as const, key };
    const header =
      range === undefined ? undefined : `bytes=${range.offset}-${range.offset + range.length - 1}`;
    let beyondEnd = false;
    const components = { clock: this.#deps.clock, transfer: this.#config, watch: this.#watch };
    const got = await download(components, context, call, async (signal) => {
      const answer = await this.#mapped(context, signal, async () => {
        try {
          return await this.#api.get(full, header, signal);
        } catch (error) {
          beyondEnd = statusOf(error) === 416;
          if (beyondEnd) return undefined;
          return this.#absent(error, signal);
        }
      });
      if (answer === undefined || header === undefined || answer.ranged) return answer;
      answer.body.destroy();
      throw bucketError("BucketRequestInvalid", context, "the store ignores range requests.", {
        hint: "Use another store: this one lacks a feature that MetaMaster needs.",
      });
    });
    return beyondEnd ? new Uint8Array() : got;
  }

  async head(key: string, call: CallOptions): Promise<number | undefined> {
    const full = this.#fullKey(key);
    const context: ErrorContext = { url: this.url, operation: "head", key };
    return this.#run(context, call, this.#config.callMs, (signal) =>
      this.#api.size(full, signal).catch((error: unknown) => this.#absent(error, signal)),
    );
  }

  async list(prefix: string, call: ListOptions): Promise<ListPage> {
    this.#checkOpen();
    checkKeyPrefix(prefix);
    const limit = listLimit(call);
    const own = this.#config.prefix;
    // GCS includes the offset itself. "!" is the smallest character in a key, so no key is between
    // `a` and `a!`.
    const startOffset = call.startAfter === undefined ? undefined : `${own}${call.startAfter}!`;
    const context: ErrorContext = { url: this.url, operation: "list", key: prefix };
    return this.#run(context, call, this.#config.callMs, async (signal) => {
      const { objects, more } = await this.#api.list(own + prefix, startOffset, limit, signal);
      return {
        objects: objects.map((object) => ({ ...object, key: object.key.slice(own.length) })),
        more,
      };
    });
  }

  async delete(key: string, call: CallOptions): Promise<void> {
    const full = this.#fullKey(key);
    const context: ErrorContext = { url: this.url, operation: "delete", key };
    await this.#run(context, call, this.#config.callMs, (signal) =>
      this.#api.delete(full, signal).catch((error: unknown) => this.#absent(error, signal)),
    );
  }

  async close(): Promise<void> {
    this.#closed = true;
    await Promise.all(this.#cleanups);
    this.#api.close();
  }

  #checkOpen(): void {
    if (this.#closed) throw bucketClosed(this.url);
  }

  #fullKey(key: string): string {
    this.#checkOpen();
    return fullKey(this.#config.prefix, key);
  }

  async #run<T>(
    context: ErrorContext,
    call: CallOptions,
    defaultMs: number,
    work: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const ms = call.deadlineMs ?? defaultMs;
    const timeoutError = (): Error => bucketTimeout(context, ms);
    const deadline = { clock: this.#deps.clock, signal: call.signal, ms, timeoutError };
    return withDeadline(deadline, (signal) => this.#mapped(context, signal, () => work(signal)));
  }

  async #mapped<T>(context: ErrorContext, signal: AbortSignal, work: () => Promise<T>): Promise<T> {
    try {
      return await work();
    } catch (error) {
      signal.throwIfAborted();
      if (error instanceof MetaMasterError) throw error;
      throw storeError(failureOf(error), context);
    }
  }

  /**
   * Returns if the object is missing, and throws if the whole bucket is. Both are a 404; if the
   * text doesn't tell, a listing does.
   */
  async #absent(error: unknown, signal: AbortSignal): Promise<undefined> {
    if (!(error instanceof StoreRejection) || error.failure.status !== 404) throw error;
    if (/no such object/i.test(error.failure.message)) return undefined;
    await this.#api.list(this.#config.prefix, undefined, 1, signal);
    return undefined;
  }

  async #putInChunks(
    context: ErrorContext,
    full: string,
    source: ByteSource,
    signal: AbortSignal,
  ): Promise<void> {
    const session = await this.#run(context, { signal }, this.#config.callMs, (limited) =>
      this.#watch.run({ context, part: "start", signal: limited }, (inner) =>
        this.#api.startUpload(full, source.size, inner),
      ),
    );
    try {
      for (let offset = 0; offset < source.size;) {
        const start = offset;
        offset = await this.#chunks.use(signal, () =>
          this.#sendChunk(context, session, source, start, signal),
        );
        if (offset <= start)
          throw new StoreRejection({
            status: 503,
            code: "NoProgress",
            message: "the store accepted no data",
          });
      }
    } catch (error) {
      this.#abandon(session);
      throw error;
    }
  }

  async #sendChunk(
    context: ErrorContext,
    session: URL,
    source: ByteSource,
    offset: number,
    signal: AbortSignal,
  ): Promise<number> {
    const length = Math.min(this.#config.partBytes, source.size - offset);
    const { bytes: chunk, free } = await readPart(source, offset, length);
    const info = {
      operation: "put" as const,
      key: `${context.key ?? ""} (from byte ${offset})`,
      bytes: chunk.length,
      url: this.url,
    };
    const attemptMs = transferMs(this.#config, chunk.length);
    const limits = { signal, attemptMs, totalMs: attemptMs + chunkTriesMs, isFinal: isUploadLost };
    return retryCall(info, limits, this.#deps, (ms, attempt) =>
      this.#run(context, { signal, deadlineMs: ms }, ms, (limited) =>
        this.#watch.run({ context, part: offset, signal: limited }, async (inner, onProgress) => {
          // The store may have the chunk although the response was lost.
          const has =
            attempt > 1 ? await this.#api.uploadedBytes(session, source.size, inner) : offset;
          if (has > offset) return has;
          const end = await this.#api.sendChunk(
            session,
            chunk,
            offset,
            source.size,
            inner,
            onProgress,
          );
          // Otherwise a request may still be reading the bytes.
          if (attempt === 1 && end === offset + length) free();
          return end;
        }),
      ),
    );
  }

  /** Optional: GCS removes an unfinished session after a week. */
  #abandon(session: URL): void {
    const { clock } = this.#deps;
    const cleanup: Promise<void> = withDeadline(
      { clock, ms: abortUploadMs, what: "aborting an upload" },
      (signal) => this.#api.abortUpload(session, signal),
    )
      .catch(() => undefined)
      .finally(() => this.#cleanups.delete(cleanup));
    this.#cleanups.add(cleanup);
  }
}

function statusOf(error: unknown): number | undefined {
  return error instanceof StoreRejection ? error.failure.status : undefined;
}
