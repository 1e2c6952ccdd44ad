import { Readable } from "node:stream";

/** A smaller body is sent in one write. */
export const SLICE_BYTES = 256 * 1024;

/**
 * Streams the body of a request without a copy, so that the caller sees the upload's progress. Node
 * reports only the end of a write, so this stream has many. It calls `onProgress` whenever the
 * connection has taken one.
 */
export function slicedBody(parts: readonly Uint8Array[], onProgress: () => void): Readable {
  function* slices(): Generator<Uint8Array> {
    for (const part of parts)
      for (let at = 0; at < part.length; at += SLICE_BYTES) {
        yield part.subarray(at, at + SLICE_BYTES);
        onProgress();
      }
  }
  return Readable.from(slices(), { highWaterMark: 1 });
}
