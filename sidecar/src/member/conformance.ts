/**
 * The check that the bucket gives the guarantees that the log needs (bucket/probe.ts). It takes
 * about as long as a small restore, so it runs in the background while the member only reads. Until
 * it has passed, the member claims nothing, and doesn't touch data of which its disk may have the
 * only copy.
 */
export interface BucketConformance {
  /**
   * Waits up to `ms` for the check, and returns whether it has passed. The first call starts the
   * check. Rejects with the signal's reason. If the bucket fails the check, the whole sidecar
   * stops.
   */
  within(ms: number, signal: AbortSignal): Promise<boolean>;
}

/** Waits until the bucket has passed its conformance check, and starts the check if necessary. */
export async function untilConformant(
  conformance: BucketConformance,
  signal: AbortSignal,
): Promise<void> {
  while (!(await conformance.within(WAIT_MS, signal))) signal.throwIfAborted();
}

const WAIT_MS = 60_000;
