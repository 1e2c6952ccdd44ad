/** The smallest size that is pooled. A smaller array costs less to allocate than to keep. */
const POOLED_BYTES_MIN = 256 * 1024;

/** A buffer that is borrowed from a `BufferPool`. */
export interface PooledBuffer {
  readonly bytes: Uint8Array;
  /**
   * Returns the buffer to the pool. Call it once, after the last read, because the next caller of
   * `take` overwrites the bytes.
   */
  readonly release: () => void;
}

/**
 * Reuses large buffers. V8 notices memory outside its heap late, and then collects the whole heap:
 * shipping 100 MB/s must not produce 100 MB/s of garbage.
 */
export class BufferPool {
  readonly #bytesMax: number;
  readonly #pooledBytesMin: number;
  readonly #free: Uint8Array[] = [];

  /** Creates a pool that serves lengths from `pooledBytesMin` to `bytesMax`. */
  constructor(bytesMax: number, pooledBytesMin: number = POOLED_BYTES_MIN) {
    this.#bytesMax = bytesMax;
    this.#pooledBytesMin = pooledBytesMin;
  }

  /**
   * Borrows a buffer of `length` bytes with arbitrary content. A length outside the pool's range
   * gets a new array. A buffer that is never released is garbage collected.
   */
  take(length: number): PooledBuffer {
    if (length < this.#pooledBytesMin || length > this.#bytesMax) {
      return { bytes: new Uint8Array(length), release: () => undefined };
    }
    const whole = this.#free.pop() ?? new Uint8Array(this.#bytesMax);
    return { bytes: whole.subarray(0, length), release: () => this.#free.push(whole) };
  }
}
