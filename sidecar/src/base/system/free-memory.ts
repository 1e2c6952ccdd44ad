/** A smaller array may be a part of Node's shared buffer pool, unless it fills its buffer. */
const PART_BYTES_MIN = 64 * 1024;
const WHOLE_BYTES_MIN = 16 * 1024;

/**
 * Frees the memory of `bytes` at once, without garbage collection. V8 notices memory outside its
 * heap late: at 100 MB/s of dropped buffers, hundreds of megabytes pile up between two collections,
 * and the collections cost more than the work on the bytes. The caller must own the whole buffer:
 * every view of it is empty afterwards.
 */
export function freeMemory(bytes: Uint8Array): void {
  const { buffer, length } = bytes;
  const isOwn = length >= (length === buffer.byteLength ? WHOLE_BYTES_MIN : PART_BYTES_MIN);
  if (isOwn && buffer instanceof ArrayBuffer) buffer.transfer(0);
}
