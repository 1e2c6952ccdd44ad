import type { CloudStore, LargePut, ObjectApi } from "./cloud-store.ts";

/** S3's multipart upload. Azure Blob Storage has the same calls under other names. */
export interface MultipartApi extends ObjectApi {
  /** Starts a multipart upload, and returns its ID. */
  createUpload(key: string, signal: AbortSignal): Promise<string>;
  /** Uploads the part with the number `part`, counted from 1, and returns its ETag. */
  uploadPart(
    upload: MultipartUpload,
    part: number,
    body: Uint8Array,
    signal: AbortSignal,
    onProgress?: () => void,
  ): Promise<string>;
  /** Joins the uploaded parts into the object. `etags` must be in the order of the parts. */
  completeUpload(
    upload: MultipartUpload,
    etags: readonly string[],
    signal: AbortSignal,
  ): Promise<void>;
  /** Discards an unfinished upload and its parts, if the store has a request for that. */
  abortUpload(upload: MultipartUpload, signal: AbortSignal): Promise<void>;
}

/** Identifies a multipart upload that has been started. */
export interface MultipartUpload {
  readonly key: string;
  readonly id: string;
}

/** The most parts of one upload. S3 allows 10,000. */
const PARTS_MAX = 9_000;

/** Returns the `CloudStore` for S3 or Azure, which uploads large objects in parallel parts. */
export function multipartStore(api: MultipartApi): CloudStore {
  return {
    api,
    putLarge: (put) => putInParts(api, put),
    // Azure and Alibaba OSS use status 409, which they also send for other conflicts.
    meansKeyExists: (status, code) =>
      status === 412 || code === "BlobAlreadyExists" || code === "FileAlreadyExists",
    mayLoseRefusal: true,
    hasBareHeadErrors: true,
    mayLoseCredentials: true,
  };
}

/** Uploads a large object as a multipart upload. After a failure, aborts it in the background. */
async function putInParts(api: MultipartApi, put: LargePut): Promise<void> {
  const { key } = put;
  const upload = { key, id: await put.start((signal) => api.createUpload(key, signal)) };
  try {
    const etags = await sendParts(api, put, upload);
    await put.complete((signal) => api.completeUpload(upload, etags, signal));
  } catch (error) {
    put.abandon((signal) => api.abortUpload(upload, signal));
    throw error;
  }
}

/**
 * Uploads all parts, several at a time, and returns their ETags in order. If one part fails despite
 * its retries, this aborts the others, waits for them and throws.
 */
async function sendParts(
  api: MultipartApi,
  put: LargePut,
  upload: MultipartUpload,
): Promise<string[]> {
  const size = Math.max(put.partBytes, Math.ceil(put.size / PARTS_MAX));
  const count = Math.ceil(put.size / size);
  // Aborts the other parts when one fails for good.
  const stop = new AbortController();
  const either = AbortSignal.any([put.signal, stop.signal]);

  const etags: string[] = [];
  let next = 0;
  const worker = async (): Promise<void> => {
    while (next < count) {
      const index = next++;
      const offset = index * size;
      etags[index] = await put.sendPart(
        {
          name: `part ${index + 1}`,
          offset,
          length: Math.min(size, put.size - offset),
          send: ({ body, signal, onProgress }) =>
            api.uploadPart(upload, index + 1, body, signal, onProgress),
        },
        either,
      );
    }
  };

  const workers = Array.from({ length: Math.min(count, put.parallelParts) }, worker);
  try {
    await Promise.all(workers);
    return etags;
  } catch (error) {
    stop.abort(error);
    await Promise.allSettled(workers);
    throw error;
  }
}
