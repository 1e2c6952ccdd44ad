import type { CloudStore, LargePut } from "../cloud/cloud-store.ts";
import { storeError } from "../store-errors.ts";
import type { GcsApi } from "./gcs-api.ts";

/**
 * Returns the `CloudStore` for Google Cloud Storage, which sends large objects as resumable
 * uploads.
 */
export function gcsStore(api: GcsApi): CloudStore {
  return {
    api,
    putLarge: (put) => putResumable(api, put),
    // Status 412 has other reasons too, such as an organization's policy
    // (cloud.google.com/storage/docs/json_api/v1/status-codes).
    meansKeyExists: (_status, code) => code === "conditionNotMet",
    mayLoseRefusal: false,
    hasBareHeadErrors: false,
    mayLoseCredentials: false,
  };
}

/**
 * Uploads a large object as a resumable upload, one chunk after another. The last chunk completes
 * the object. After a failure, the upload is aborted in the background.
 */
async function putResumable(api: GcsApi, put: LargePut): Promise<void> {
  const session = await put.start((signal) => api.startUpload(put.key, put.size, signal));
  try {
    for (let offset = 0; offset < put.size;) {
      const end = await sendChunk(api, put, session, offset);
      if (end <= offset) {
        const message = "the store accepted no data";
        throw storeError({ status: 503, code: "NoProgress", message }, put.context);
      }
      offset = end;
    }
  } catch (error) {
    put.abandon((signal) => api.abortUpload(session, signal));
    throw error;
  }
}

/**
 * Uploads the chunk at `offset` with retries. Returns how many bytes of the object the store has.
 */
function sendChunk(api: GcsApi, put: LargePut, session: URL, offset: number): Promise<number> {
  const length = Math.min(put.partBytes, put.size - offset);
  return put.sendPart<number>(
    {
      name: `from byte ${offset}`,
      offset,
      length,
      send: async ({ body, isRetry, signal, onProgress }) => {
        // The store may have the chunk although the response was lost.
        const has = isRetry ? await api.uploadedBytes(session, put.size, signal) : offset;
        if (has > offset) return has;
        return await api.sendChunk(session, body, offset, put.size, signal, onProgress);
      },
      isPartial: (end) => end !== offset + length,
    },
    put.signal,
  );
}
