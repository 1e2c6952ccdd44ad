/** Milliseconds, the same on all members. */
export interface LeaseTimes {
  /** After this time without a renewal another member may take over. Whole seconds. */
  readonly leaseMs: number;
  /** Leadership ends this long after the last successful renewal was sent. */
  readonly renewDeadlineMs: number;
  /** Between renewals, and between a candidate's reads. */
  readonly retryPeriodMs: number;
}

/** No member accepts a longer one in its configuration, so a longer promise was edited by hand. */
export const leaseMsMax = 10 * 60_000;

/**
 * From sending the last renewal to when the master must be dead. The rest of the lease is a margin
 * for the kill and for clocks that run at different speeds.
 */
export function deadAfterMs({ leaseMs, renewDeadlineMs }: LeaseTimes): number {
  return (leaseMs + renewDeadlineMs) / 2;
}

/** Short enough for several calls before leadership ends. */
export function callTimeoutMs({ renewDeadlineMs }: LeaseTimes): number {
  return Math.min(5000, renewDeadlineMs / 3);
}

/**
 * When a request to the bucket is sent again at the latest. An idle primary sends a heartbeat after
 * a third of the lease, and leads for another third without an answer: three requests fit into
 * that.
 */
export function repeatAfterMs(leaseMs: number): number {
  return leaseMs / 9;
}

export function retryDelayMs({ retryPeriodMs }: LeaseTimes): number {
  return retryPeriodMs / 2;
}
