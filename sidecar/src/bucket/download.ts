import { finished, type Readable } from "node:stream";
import type { Clock } from "../base/clock.ts";
import { freeMemory } from "../base/system/free-memory.ts";
import type { GetOptions } from "./bucket.ts";
import { withDeadline } from "../base/concurrency/deadline.ts";
import {
  bucketError,
  bucketSlowBody,
  bucketTimeout,
  objectTooLarge,
  type ErrorContext,
} from "./bucket-errors.ts";
import type { ProgressWatch } from "./progress-watch.ts";
import { failureOf, storeError } from "./store-errors.ts";
import { transferMs, type TransferConfig } from "./transfer.ts";

/** The response to a GET request, before its body has been read. */
export interface Download {
  /** The size of the body in bytes, if the store reported it. */
  readonly length: number | undefined;
  readonly body: Readable;
}

/** What `download` needs to enforce its time limits. */
export interface DownloadDeps {
  readonly clock: Clock;
  readonly transfer: TransferConfig;
  readonly watch: ProgressWatch;
}

interface Progress {
  /** The number of bytes that have arrived so far. */
  got: number;
  readonly onProgress: (bytes: number) => void;
}

/**
 * Sends a request by calling `open`, and returns the whole body of the response, or undefined if
 * there is no object. Throws `BucketTimeout` unless the response starts within `callMs`, and
 * `ObjectTooLarge` if it exceeds `maxBytes`. Throws `BucketSlowBody` if the body stalls or misses
 * the call's deadline, which by default follows from `minBytesPerSecond`.
 *
 * The body is always read to its end or destroyed, because otherwise it would keep its socket
 * forever.
 */
export async function download(
  { clock, transfer, watch }: DownloadDeps,
  context: ErrorContext & { readonly key: string },
  call: GetOptions,
  open: (signal: AbortSignal) => Promise<Download | undefined>,
): Promise<Uint8Array | undefined> {
  const { signal, deadlineMs, maxBytes } = call;
  const startMs = clock.monotonicMs();
  const headMs = Math.min(deadlineMs ?? Infinity, transfer.callMs);
  const found = await withDeadline(
    { clock, signal, ms: headMs, timeoutError: () => bucketTimeout(context, headMs) },
    async (inner) => {
      const answer = await open(inner);
      // If the response comes too late, the caller already got an error and won't read it.
      if (inner.aborted) answer?.body.destroy();
      return answer;
    },
  );
  if (found === undefined) return undefined;

  const { body, length } = found;
  // An error after we destroy the body must not be unhandled.
  body.on("error", () => undefined);
  try {
    if (length !== undefined && length > maxBytes) {
      throw objectTooLarge(context.url, context.key, length, maxBytes);
    }
    call.onBody?.(length ?? maxBytes);

    const bodyMs = transferMs(transfer, length ?? maxBytes);
    const leftMs =
      deadlineMs === undefined ? bodyMs : Math.max(1, deadlineMs - (clock.monotonicMs() - startMs));
    const part = call.range?.offset ?? "";
    let progress: Progress | undefined;
    const error = (ms: number): Error =>
      bucketSlowBody(context, progress?.got ?? 0, length ?? maxBytes, ms);
    const deadline = { clock, signal, ms: leftMs, timeoutError: () => error(leftMs) };
    return await withDeadline(deadline, (inner) =>
      watch.run({ context, part, signal: inner, error }, (_, onMoved) => {
        const onProgress = (bytes: number): void => {
          onMoved();
          call.onReceived?.(bytes);
        };
        progress = { got: 0, onProgress };
        return length === undefined
          ? readUnknownLength(body, context, maxBytes, progress)
          : readKnownLength(body, context, length, progress);
      }),
    );
  } finally {
    if (!body.readableEnded) body.destroy();
  }
}

/**
 * Reads a body of known length into one array, and updates `progress`. Throws `BucketUnavailable`
 * if the body has another length.
 */
async function readKnownLength(
  body: Readable,
  context: ErrorContext,
  length: number,
  progress: Progress,
): Promise<Uint8Array> {
  const bytes = new Uint8Array(length);
  await eachChunk(body, context, (chunk) => {
    if (progress.got + chunk.length > length) {
      throw brokenBody(context, `more than the announced ${length} bytes`);
    }
    bytes.set(chunk, progress.got);
    progress.got += chunk.length;
    progress.onProgress(chunk.length);
    freeMemory(chunk);
  });
  if (progress.got !== length) throw brokenBody(context, `${progress.got} of ${length} bytes`);
  return bytes;
}

/**
 * Reads a body of unknown length into one array, and updates `progress`. Throws `ObjectTooLarge` as
 * soon as it exceeds `maxBytes`.
 */
async function readUnknownLength(
  body: Readable,
  context: ErrorContext & { readonly key: string },
  maxBytes: number,
  progress: Progress,
): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  await eachChunk(body, context, (chunk) => {
    progress.got += chunk.length;
    progress.onProgress(chunk.length);
    if (progress.got > maxBytes) {
      throw objectTooLarge(context.url, context.key, progress.got, maxBytes);
    }
    chunks.push(chunk);
  });
  return new Uint8Array(Buffer.concat(chunks));
}

/**
 * Calls `take` with each chunk of the body, and resolves at its end. Rejects if the stream fails,
 * or if `take` throws, which also destroys the body. It uses events, because an iterator's promises
 * for every 64 KiB cost as much as the copying.
 */
function eachChunk(
  body: Readable,
  context: ErrorContext,
  take: (chunk: Uint8Array) => void,
): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  body.on("data", (chunk: Uint8Array) => {
    try {
      take(chunk);
    } catch (error) {
      reject(error);
      body.destroy();
    }
  });
  // `finished` also calls back if the body has already ended.
  finished(body, { writable: false }, (error) => {
    if (error === undefined || error === null) resolve();
    else reject(storeError({ ...failureOf(error), status: undefined }, context));
  });
  return promise;
}

/** Builds the `BucketUnavailable` error for a body that doesn't have the announced length. */
function brokenBody(context: ErrorContext, got: string): Error {
  return bucketError("BucketUnavailable", context, `the connection ended after ${got}.`, {
    hint: "MetaMaster retries. If this persists, check for a proxy or firewall that closes connections to the store.",
  });
}
