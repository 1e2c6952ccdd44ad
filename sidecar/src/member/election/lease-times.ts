import { retryPeriodMs, stopAfterMs } from "./deadlines.ts";

/**
 * The longest lease that a member's configuration accepts. A Lease with a longer duration was
 * edited by hand.
 */
export const leaseMsMax = 10 * 60_000;

/**
 * Returns the timeout of a call to the API server. It is short enough for several calls before
 * leadership ends.
 */
export function callTimeoutMs(leaseMs: number): number {
  return Math.min(5000, stopAfterMs(leaseMs) / 3);
}

/** Returns the pause before the next try after a call to the API server has failed. */
export function retryDelayMs(leaseMs: number): number {
  return retryPeriodMs(leaseMs) / 2;
}

/**
 * Returns the longest wait before an unanswered request to the bucket is sent again. An idle
 * primary sends a heartbeat after a third of the lease, and leads for another third without an
 * answer. The request and two such repeats fit into that second third.
 */
export function repeatAfterMs(leaseMs: number): number {
  return leaseMs / 9;
}
