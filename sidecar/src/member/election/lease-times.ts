import { retryPeriodMs, stopAfterMs } from "./deadlines.ts";

/** No member accepts a longer one in its configuration, so a longer promise was edited by hand. */
export const leaseMsMax = 10 * 60_000;

/**
 * The timeout of a call to the API server. It is short enough for several calls before leadership
 * ends.
 */
export function callTimeoutMs(leaseMs: number): number {
  return Math.min(5000, stopAfterMs(leaseMs) / 3);
}

/** The pause before the next try after a call to the API server has failed. */
export function retryDelayMs(leaseMs: number): number {
  return retryPeriodMs(leaseMs) / 2;
}

/**
 * When a request to the bucket is sent again at the latest. An idle primary sends a heartbeat after
 * a third of the lease, and leads for another third without an answer: three requests fit into
 * that.
 */
export function repeatAfterMs(leaseMs: number): number {
  return leaseMs / 9;
}
