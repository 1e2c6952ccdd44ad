/** Deadlines of calls, for all stores. */
export interface TransferConfig {
  /** The time limit of a small call, and for the first byte of any response, in milliseconds. */
  readonly callMs: number;
  /** The slowest allowed speed. A slower transfer is aborted and retried. */
  readonly minBytesPerSecond: number;
}

/**
 * The default deadlines. They let eight transfers share a link of 256 KiB/s, where shorter
 * deadlines would make all of them repeat forever. `ProgressWatch` aborts a stalled transfer
 * sooner.
 */
export const transferDefaults: TransferConfig = { callMs: 10_000, minBytesPerSecond: 32 * 1024 };

/**
 * The size of one part of a large upload. GCS needs a multiple of 256 KiB, and S3 at least 5 MiB.
 */
export const PART_BYTES = 8 << 20;

/**
 * The largest body of a request: a part, or a log entry of 8 MiB that doesn't compress, with its
 * header. Only the snapshot of hundreds of thousands of files is larger.
 */
export const REQUEST_BYTES_MAX = PART_BYTES + (256 << 10);

const dayMs = 86_400_000;

/**
 * Returns the default deadline in milliseconds of a call that transfers `bytes`, at most one day.
 */
export function transferMs({ callMs, minBytesPerSecond }: TransferConfig, bytes: number): number {
  return Math.min(dayMs, callMs + (bytes / minBytesPerSecond) * 1000);
}

/** Returns how many milliseconds a store may need to join the parts of an object, or to sync it. */
export function storeWorkMs(bytes: number): number {
  return (bytes / (16 << 20)) * 1000;
}
