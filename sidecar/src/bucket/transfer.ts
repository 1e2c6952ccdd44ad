/** Deadlines of calls, for all stores. */
export interface TransferConfig {
  /** For a small call, and for the first byte of any response, milliseconds. */
  readonly callMs: number;
  /** A slower transfer is aborted and retried. */
  readonly minBytesPerSecond: number;
}

/**
 * Eight transfers may share a link of 256 KiB/s. Otherwise all of them would be repeated forever.
 * `ProgressWatch` ends one that stands still.
 */
export const transferDefaults: TransferConfig = { callMs: 10_000, minBytesPerSecond: 32 * 1024 };

/** Larger objects are uploaded in parts. GCS needs multiples of 256 KiB, S3 at least 5 MiB. */
export const PART_BYTES = 8 << 20;

const dayMs = 86_400_000;

/** The default deadline of a call that transfers `bytes`. */
export function transferMs({ callMs, minBytesPerSecond }: TransferConfig, bytes: number): number {
  return Math.min(dayMs, callMs + (bytes / minBytesPerSecond) * 1000);
}

/** Milliseconds that a store may need to join the parts of an object, or to sync it. */
export function storeWorkMs(bytes: number): number {
  return (bytes / (16 << 20)) * 1000;
}
