import { Readable } from "node:stream";

/** The most bytes in one write of `slicedBody`. A smaller body needs no slicing. */
export const SLICE_BYTES = 256 * 1024;

/**
 * Returns a stream that delivers a request body in slices, without copying it, and calls
 * `onProgress` whenever the connection has taken a slice. Node reports only the end of a write, so
 * a single large write would show no progress.
 */
export function slicedBody(parts: readonly Uint8Array[], onProgress: () => void): Readable {
  function* slices(): Generator<Uint8Array> {
    for (const part of parts) {
      for (let at = 0; at < part.length; at += SLICE_BYTES) {
        yield part.subarray(at, at + SLICE_BYTES);
        onProgress();
      }
    }
  }
  return Readable.from(slices(), { highWaterMark: 1 });
}
