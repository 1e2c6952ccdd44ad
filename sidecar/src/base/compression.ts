/**
 * Compresses and decompresses with zstd. Production code uses the thread pool. The simulator uses
 * the main thread, so that the order of events is fixed.
 */
export interface Compression {
  /** Returns `bytes` as one zstd frame in a new buffer. */
  compress(bytes: Uint8Array): Promise<Uint8Array>;
  /**
   * Writes one frame of all `parts` to the start of `target` and returns its length in bytes.
   * Throws a RangeError if it doesn't fit. `parts` must not be empty.
   */
  compressInto(parts: readonly Uint8Array[], target: Uint8Array): Promise<number>;
  /**
   * Returns the content of one zstd frame, which shares no memory with `bytes`. Throws
   * `CompressionCorrupt` (corrupt) if the frame is damaged or expands to more than `maxBytes`.
   */
  decompress(bytes: Uint8Array, maxBytes: number): Promise<Uint8Array>;
}
