/**
 * The smallest array that is freed although it covers only a part of its buffer. A smaller one may
 * belong to Node's shared buffer pool.
 */
const PART_BYTES_MIN = 64 * 1024;
/** The smallest array that is freed if it covers its whole buffer. */
const WHOLE_BYTES_MIN = 16 * 1024;

/**
 * Frees the memory of `bytes` at once, without garbage collection. The caller must own the whole
 * buffer, because every view of it is empty afterwards. Small arrays are left alone.
 *
 * V8 notices memory outside its heap late: at 100 MB/s of dropped buffers, hundreds of megabytes
 * pile up between two collections, and the collections cost more than the work on the bytes.
 * Without this function, a backup of 1 GiB takes 12 s of CPU time instead of 6.4 s, and a restore
 * 10.7 s instead of 7.4 s.
 */
export function freeMemory(bytes: Uint8Array): void {
  const { buffer, length } = bytes;
  const isOwn = length >= (length === buffer.byteLength ? WHOLE_BYTES_MIN : PART_BYTES_MIN);
  if (isOwn && buffer instanceof ArrayBuffer) buffer.transfer(0);
}
